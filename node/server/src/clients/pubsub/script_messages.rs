//! The messages of committed scripts. Each is sent with the reply to its command, so that those of
//! a transaction find their places among its `PUBLISH` commands.

use coracle_engine::{Publication, Token};

use super::PubSub;

/// A message that waits for the replies of its turn to be delivered.
pub(super) struct ScriptMessage {
    pub(super) token: Token,
    /// The commands on keys before its script, in a transaction.
    pub(super) step: usize,
    pub(super) publication: Publication,
}

/// How far the messages of a connection's scripts have got. A script's reply does not wait for
/// them, but a change of subscriptions must.
#[derive(Clone, Copy)]
pub(in crate::clients) enum ScriptMessages {
    /// Some were sent since the last such change.
    Sent,
    /// All are before this position of the broadcast.
    Before(u64),
}

impl ScriptMessages {
    pub(super) fn are_delivered(&mut self, pubsub: &PubSub) -> bool {
        if matches!(self, Self::Sent) && !pubsub.outbox.is_empty() {
            return false;
        }
        let open = pubsub.broadcast.unfinished();
        let end = if let Self::Before(end) = *self { end } else { open.end };
        *self = Self::Before(end);
        end <= open.start
    }
}

impl PubSub {
    /// Sends the oldest messages, while `is_due` accepts their command and step.
    #[inline]
    pub(crate) fn send_script_messages(&mut self, is_due: impl Fn(Token, usize) -> bool) {
        while let Some(it) = self.script_messages.pop_front_if(|it| is_due(it.token, it.step)) {
            self.publish(it.publication);
        }
    }
}
