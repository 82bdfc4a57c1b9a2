//! What became of a forwarded command, as the reply that stands for it between nodes.

use std::borrow::Cow;

use coracle_engine::{Outcome, Reply};
use coracle_raft::NodeId;

/// Before the number of the node that may lead the group; 0 if that is not known.
const NOT_EXECUTED: &str = "REROUTE ";
const UNKNOWN: &str = "UNCERTAIN outcome unknown: ";

/// The reply that [`from_reply`] reads.
pub(super) fn to_reply(outcome: &Outcome) -> Cow<'_, Reply> {
    match outcome {
        Outcome::Done(reply) => Cow::Borrowed(reply),
        Outcome::NotExecuted { hint } => {
            let node = hint.map_or(0, NodeId::get);
            Cow::Owned(Reply::error(format!("{NOT_EXECUTED}{node}")))
        }
        Outcome::OutOfOrder | Outcome::Unknown(_) => Cow::Owned(outcome.clone().into_reply()),
    }
}

/// What another node says has become of a command.
pub(super) fn from_reply(reply: Reply) -> Outcome {
    let Reply::Error(text) = &reply else { return Outcome::Done(reply) };
    if let Some(node) = text.strip_prefix(NOT_EXECUTED) {
        let hint = node.parse().ok().filter(|&node| node != 0).map(NodeId::new);
        return Outcome::NotExecuted { hint };
    }
    match text.strip_prefix(UNKNOWN) {
        Some(why) => Outcome::Unknown(why.to_owned()),
        None => Outcome::Done(reply),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes of 0.5.0 read and write these texts.
    #[test]
    fn each_outcome_has_its_text() {
        let hint = |node| Outcome::NotExecuted { hint: Some(NodeId::new(node)) };
        for (outcome, text) in [
            (Outcome::NotExecuted { hint: None }, "REROUTE 0"),
            (hint(3), "REROUTE 3"),
            (Outcome::Unknown("lost".into()), "UNCERTAIN outcome unknown: lost"),
            (Outcome::Done(Reply::error("ERR no")), "ERR no"),
        ] {
            assert_eq!(*to_reply(&outcome), Reply::error(text));
            assert_eq!(from_reply(Reply::error(text)), outcome);
        }
        assert_eq!(from_reply(Reply::error("REROUTE x")), Outcome::NotExecuted { hint: None });
        // Its sender goes on with other commands, and the client may send this one again.
        let text = to_reply(&Outcome::OutOfOrder).into_owned();
        assert!(matches!(&text, Reply::Error(text) if text.starts_with("TRYAGAIN ")), "{text:?}");
        assert_eq!(from_reply(text.clone()), Outcome::Done(text));
    }
}
