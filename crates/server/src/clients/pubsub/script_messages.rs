//! The messages of committed scripts. Each is sent with the reply to its command, so that those of
//! a transaction find their places among its `PUBLISH` commands.

use std::cell::Cell;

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
#[derive(Default)]
pub(in crate::clients) struct ScriptMessages {
    /// Some were sent since `end` was looked up.
    has_new: Cell<bool>,
    /// The others are before this position of the broadcast.
    end: Cell<u64>,
}

impl ScriptMessages {
    pub(super) fn note_sent(&mut self) {
        self.has_new.set(true);
    }

    pub(super) fn are_delivered(&self, pubsub: &PubSub) -> bool {
        let open = pubsub.broadcast.unfinished();
        if pubsub.outbox.is_empty() && self.has_new.take() {
            self.end.set(open.end);
        }
        !self.has_new.get() && self.end.get() <= open.start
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
