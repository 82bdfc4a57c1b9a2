//! The typed result of a task, and the refusals that the engine makes.
//!
//! Code that reacts to an error looks at its [`ErrorKind`]; the text is only for the client. Each
//! constructor here needs a text from which [`super::wire`] gets the same kind back.

use coracle_raft::NodeId;

use crate::Reply;
use crate::reply::{ErrorKind, ErrorKinds, NOT_EXECUTED, OUT_OF_ORDER, STOPPED};

pub(super) const NOT_CONFIGURED: &str =
    "TRYAGAIN this command works once all nodes have started; see 'coracle ctl status'";
/// The prefix of the refusals of an overloaded core.
pub(super) const OVERLOADED: &str = "TRYAGAIN server is overloaded: ";

pub(super) const DISK_FULL: &str = "OOM command not allowed when the disk is full: ";

/// The result of a task inside one core: an [`Outcome`](crate::Outcome) whose errors have kinds.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum TaskOutcome {
    /// The command's own reply. If that is an error, it is final.
    Done(Reply),
    /// An error that the engine has made, with the text for the client.
    Failed(ErrorKind, Box<str>),
    /// The results of the commands of a batch or a transaction. A client sees an array.
    Parts(Vec<Self>),
    /// See [`crate::Outcome::NotExecuted`].
    NotExecuted { hint: Option<NodeId> },
    /// See [`crate::Outcome::OutOfOrder`].
    OutOfOrder,
    /// Not executed, because a reply of so many bytes finds no room. With 0 its size is not known:
    /// an earlier command of its client lacks room.
    NeedsRoom(usize),
    /// Not executed, because it is more than a step. Its coordinator is to execute it.
    Large,
    /// Not executed, because it has waited for a long transaction. Its sender is to send it again.
    Locked,
    /// See [`crate::Outcome::Unknown`].
    Unknown(String),
}

impl TaskOutcome {
    /// `text` starts with its code.
    pub(crate) fn failed(kind: ErrorKind, text: impl Into<Box<str>>) -> Self {
        Self::Failed(kind, text.into())
    }

    /// The result of an applied log entry.
    #[inline]
    pub(crate) fn applied(reply: Reply, kinds: &ErrorKinds) -> Self {
        match kinds.whole.is_none() && kinds.parts.is_empty() {
            true => Self::Done(reply),
            false => Self::with_kinds(reply, kinds),
        }
    }

    #[cold]
    fn with_kinds(reply: Reply, kinds: &ErrorKinds) -> Self {
        let Reply::Array(replies) = reply else { return Self::with_kind(reply, kinds.whole) };
        let mut kinds = kinds.parts.iter().peekable();
        let part = |(position, reply)| {
            Self::with_kind(reply, kinds.next_if(|it| it.0 == position).map(|it| it.1))
        };
        Self::Parts(replies.into_iter().enumerate().map(part).collect())
    }

    pub(super) fn with_kind(reply: Reply, kind: Option<ErrorKind>) -> Self {
        match (reply, kind) {
            (Reply::Error(text), Some(kind)) => Self::failed(kind, text),
            (reply, _) => Self::Done(reply),
        }
    }

    /// Takes an error without a kind for a limit. For callers that get no error of Redis.
    pub(crate) fn into_limit(self) -> Self {
        match self {
            Self::Done(Reply::Error(text)) => limit(text),
            other => other,
        }
    }

    /// Not executed: its deadline has passed, or no replica can execute it. No other core is asked.
    pub(crate) fn given_up() -> Self {
        Self::failed(ErrorKind::Unavailable, NOT_EXECUTED)
    }

    /// As [`TaskOutcome::Unknown`].
    pub(crate) fn unknown(why: &str) -> Self {
        Self::Unknown(why.to_owned())
    }

    /// `None` for a command's own reply, and for [`TaskOutcome::Parts`].
    #[inline]
    pub(crate) const fn kind(&self) -> Option<ErrorKind> {
        match self {
            Self::Done(_) | Self::Parts(_) => None,
            Self::Failed(kind, _) => Some(*kind),
            Self::NotExecuted { .. } => Some(ErrorKind::Unavailable),
            Self::OutOfOrder | Self::NeedsRoom(_) | Self::Large | Self::Locked => {
                Some(ErrorKind::Transient)
            }
            Self::Unknown(_) => Some(ErrorKind::Uncertain),
        }
    }

    /// Whether the command was certainly not executed, and may succeed soon.
    #[inline]
    pub(crate) const fn is_transient(&self) -> bool {
        matches!(self.kind(), Some(ErrorKind::Transient))
    }

    /// Whether the command may have been executed without that being known.
    pub(crate) const fn is_unknown(&self) -> bool {
        matches!(self.kind(), Some(ErrorKind::Uncertain))
    }

    /// Whether that holds for the command, or for one of its parts.
    pub(crate) fn has_unknown(&self) -> bool {
        match self {
            Self::Parts(parts) => parts.iter().any(Self::is_unknown),
            whole => whole.is_unknown(),
        }
    }

    /// As [`Reply::bytes`] of [`TaskOutcome::into_reply`].
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        if let Self::Done(reply) = self { reply.bytes() } else { self.other_bytes() }
    }

    fn other_bytes(&self) -> usize {
        match self {
            Self::Failed(_, text) => Reply::Null.bytes() + text.len(),
            Self::Parts(parts) => {
                Reply::Null.bytes() + parts.iter().map(Self::bytes).sum::<usize>()
            }
            other => other.clone().into_reply().bytes(),
        }
    }

    /// Parses the command's own reply. `parse` gives back what it does not understand, and errors
    /// keep their kinds.
    pub(crate) fn parse<T>(self, parse: impl FnOnce(Reply) -> Result<T, Reply>) -> Result<T, Self> {
        match self {
            Self::Done(reply) => parse(reply).map_err(Self::Done),
            other => Err(other),
        }
    }

    /// The reply for the client.
    #[inline]
    pub(crate) fn into_reply(self) -> Reply {
        match self {
            Self::Done(reply) => reply,
            other => other.into_wire().into_reply(),
        }
    }
}

impl From<Reply> for TaskOutcome {
    fn from(reply: Reply) -> Self {
        Self::Done(reply)
    }
}

/// Backpressure: the command was not appended, because a queue of this core is at its limit.
pub(crate) fn overloaded(what: &str, limit: usize) -> TaskOutcome {
    TaskOutcome::failed(ErrorKind::Transient, format!("{OVERLOADED}{what} reached {limit}"))
}

/// The command needs the first configuration, which a new cluster is about to have.
pub(crate) fn not_configured() -> TaskOutcome {
    TaskOutcome::failed(ErrorKind::Transient, NOT_CONFIGURED)
}

/// A write has reached its leader after `CLIENT PAUSE` had stopped waiting for it.
pub(crate) fn frozen() -> TaskOutcome {
    let text = "TRYAGAIN clients were paused meanwhile, the command was not executed";
    TaskOutcome::failed(ErrorKind::Unavailable, text)
}

/// A command of a batch was not executed, but later ones were.
pub(crate) fn skipped() -> TaskOutcome {
    TaskOutcome::failed(ErrorKind::Transient, OUT_OF_ORDER)
}

/// The command was not executed, because an earlier one has stopped its pipeline.
pub(crate) fn stopped() -> TaskOutcome {
    TaskOutcome::failed(ErrorKind::Unavailable, STOPPED)
}

/// A read was executed with writes, and its result is not known. To read again now could show the
/// writes that were sent after it.
pub(crate) fn read_lost() -> TaskOutcome {
    let text = "TRYAGAIN the result of the read was lost, send it again";
    TaskOutcome::failed(ErrorKind::Unavailable, text)
}

/// The command needs a higher feature level.
pub(crate) fn not_upgraded() -> TaskOutcome {
    let text = "TRYAGAIN this command works once all nodes have started with this version; see \
                'coracle ctl status'";
    TaskOutcome::failed(ErrorKind::Unavailable, text)
}

/// The command was not appended: the slot's group has no leader.
pub(crate) fn not_served() -> TaskOutcome {
    TaskOutcome::failed(ErrorKind::Unavailable, "CLUSTERDOWN Hash slot not served")
}

/// The command was not appended: its deadline passed while it waited for locks.
pub(crate) fn contended() -> TaskOutcome {
    let text = "TRYAGAIN other transactions kept its keys locked for too long, the command was not \
                executed";
    TaskOutcome::failed(ErrorKind::Unavailable, text)
}

/// A refusal whose code is none of `ERR`, `TRYAGAIN`, `CLUSTERDOWN` and `UNCERTAIN`.
pub(crate) fn refused(text: impl Into<Box<str>>) -> TaskOutcome {
    TaskOutcome::failed(ErrorKind::Refused, text)
}

/// A refusal that Redis would not give.
pub(crate) fn limit(text: impl Into<Box<str>>) -> TaskOutcome {
    TaskOutcome::failed(ErrorKind::Limit, text)
}

pub(crate) fn cross_slot() -> TaskOutcome {
    limit("CROSSSLOT Keys in request don't hash to the same slot")
}

/// A value that the command needs cannot be read from the local disk. Nothing was executed.
pub(crate) fn unreadable(why: &str) -> TaskOutcome {
    limit(format!("UNREADABLE this replica cannot read the value: {why}"))
}

/// The command was not appended: the memory of a node with a replica is used up.
pub(crate) fn out_of_memory(node: NodeId) -> TaskOutcome {
    refused(format!(
        "OOM command not allowed when used memory > 'maxmemory', of which node {} has no more for \
         data: delete something, or raise it there",
        node.get()
    ))
}

/// The command was not appended: the memory that a node has left is for the workers of queues.
pub(crate) fn queue_too_long(node: NodeId) -> TaskOutcome {
    refused(format!(
        "OOM command not allowed when used memory is near 'maxmemory': node {} keeps the rest for \
         the workers of long lists; let them drain the list, or raise it there",
        node.get()
    ))
}

/// The command was not appended: the disks have no space for it. Clients know the code: it is
/// definite, and the same command may succeed later.
pub(crate) fn disk_full(adds_data: bool) -> TaskOutcome {
    let advice = if adds_data {
        "delete something, or add space"
    } else {
        "no write is taken until there is space"
    };
    limit([DISK_FULL, advice].concat())
}
