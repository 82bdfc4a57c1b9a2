//! Why the node refuses a command.

use coracle_acl::Denial;
use coracle_engine::Reply;

use crate::access::Refusal;

/// Unlike a [`Refusal`], it can leave its thread.
#[derive(Clone, Debug)]
pub(crate) enum Failure {
    Denied(Denial),
    Answered(Reply),
}

impl From<Refusal<'_>> for Failure {
    fn from(refusal: Refusal<'_>) -> Self {
        match refusal {
            Refusal::Denied(_, denial) => Self::Denied(denial),
            Refusal::NoLogin => Self::Answered(refusal.explain()),
        }
    }
}

impl From<Reply> for Failure {
    fn from(reply: Reply) -> Self {
        Self::Answered(reply)
    }
}
