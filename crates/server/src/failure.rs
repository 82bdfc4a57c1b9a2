//! Why the node refuses a command.

use coracle_acl::Denial;
use coracle_engine::Reply;
use coracle_engine::command::DecodeError;

use crate::access::Refusal;

/// Unlike a [`Refusal`], it can leave its thread.
#[derive(Clone, Debug)]
pub(crate) enum Failure {
    Denied(Denial),
    /// An error that Redis also gives, or that concerns no key.
    Answered(Reply),
    /// A limit of Coracle, a missing feature, or an error of `KV.ONCE` itself. No write behind the
    /// command may be executed.
    Limit(Reply),
}

impl From<Refusal<'_>> for Failure {
    fn from(refusal: Refusal<'_>) -> Self {
        match refusal {
            Refusal::Denied(_, denial) => Self::Denied(denial),
            Refusal::NoLogin => Self::Answered(refusal.explain()),
        }
    }
}

impl From<DecodeError> for Failure {
    fn from(error: DecodeError) -> Self {
        if error.is_limit { Self::Limit(error.reply) } else { Self::Answered(error.reply) }
    }
}

impl From<Reply> for Failure {
    fn from(reply: Reply) -> Self {
        Self::Answered(reply)
    }
}
