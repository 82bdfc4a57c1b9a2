//! Replies and outcomes of commands, independent of the RESP version.

use std::any::Any;
use std::fmt;
use std::panic::RefUnwindSafe;
use std::sync::Arc;

use coracle_raft::{NodeId, Payload};

use crate::planted::{Bug, planted};

/// A message that a script has published. Its transaction is committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Publication {
    /// The channel.
    pub channel: Box<[u8]>,
    /// The message.
    pub message: Box<[u8]>,
    /// It is of `SPUBLISH`.
    pub is_sharded: bool,
}

/// A range of a shared payload, by which a stored value leaves the engine without a copy.
#[derive(Clone, PartialEq, Eq)]
pub struct Slice(Content);

#[derive(Clone, PartialEq, Eq)]
enum Content {
    Range { payload: Payload, start: u32, end: u32 },
    Handle(Handle),
}

/// An object that a fetch passes to a core of the same node. It never reaches a client, and is no
/// bytes to another node. As a variant of [`Reply`], it would need an arm in every codec.
#[derive(Clone)]
struct Handle(Arc<dyn Object>);

pub(crate) trait Object: Any + Send + Sync + RefUnwindSafe {}

impl<T: Any + Send + Sync + RefUnwindSafe> Object for T {}

impl PartialEq for Handle {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for Handle {}

impl Slice {
    /// `start..end` of `payload`. Panics if the range is not inside it.
    pub fn new(payload: Payload, start: usize, end: usize) -> Self {
        assert!(start <= end, "range {start}..{end} is reversed");
        assert!(end <= payload.len(), "range end {end} past {} bytes", payload.len());
        let narrow = |n: usize| u32::try_from(n).expect("payloads are far below 4 GiB");
        Self(Content::Range { start: narrow(start), end: narrow(end), payload })
    }

    /// The bytes.
    #[inline]
    pub fn bytes(&self) -> &[u8] {
        match &self.0 {
            Content::Range { payload, start, end } => {
                &payload.bytes()[*start as usize..*end as usize]
            }
            Content::Handle(_) => &[],
        }
    }

    /// A part of it, sharing the same bytes. Panics if `range` is not inside.
    pub fn part(&self, range: std::ops::Range<usize>) -> Self {
        assert!(range.end <= self.bytes().len(), "part {range:?} of {} bytes", self.bytes().len());
        let (payload, start) = self.origin();
        Self::new(payload.clone(), start + range.start, start + range.end)
    }

    /// The payload that it is a part of.
    pub(crate) fn payload(&self) -> &Payload {
        self.origin().0
    }

    /// Makes a [`Handle`].
    pub(crate) fn of_object<T: Object>(object: Arc<T>) -> Self {
        Self(Content::Handle(Handle(object)))
    }

    /// The object of a [`Handle`].
    pub(crate) fn into_object<T: Object>(self) -> Option<Arc<T>> {
        let Content::Handle(Handle(object)) = self.0 else { return None };
        let object: Arc<dyn Any + Send + Sync> = object;
        object.downcast().ok()
    }

    fn origin(&self) -> (&Payload, usize) {
        match &self.0 {
            Content::Range { payload, start, .. } => (payload, *start as usize),
            Content::Handle(_) => unreachable!("only a coordinator gets a handle"),
        }
    }
}

impl fmt::Debug for Slice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Slice({} bytes)", self.bytes().len())
    }
}

/// A reply to a client. The protocol codec (`net::resp`) turns it into RESP2 or RESP3.
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// `+text`. For fixed answers such as `OK` and `PONG`.
    Status(&'static str),
    /// `+text` that a script has made.
    OwnedStatus(String),
    /// `-text`, starting with its code: `ERR …`, `MOVED 1 host:port`, `UNCERTAIN …`.
    Error(String),
    /// A signed number.
    Integer(i64),
    /// Owned bytes.
    Bulk(Vec<u8>),
    /// A stored value.
    Value(Slice),
    /// No value: `$-1` in RESP2, `_` in RESP3.
    Null,
    /// A list.
    Array(Vec<Reply>),
    /// Pairs; a flat list in RESP2.
    Map(Vec<(Reply, Reply)>),
    /// Distinct members; a list in RESP2.
    Set(Vec<Reply>),
    /// A floating-point number; bulk text in RESP2.
    Double(f64),
    /// A truth value; 1 or 0 in RESP2.
    Boolean(bool),
    /// Text with its format (`txt`); bulk text in RESP2.
    Verbatim(String),
}

pub(crate) const STOPPED: &str = "TRYAGAIN not executed, because an earlier write or read of \
                                  this connection has failed; send the commands again in their \
                                  order";

impl Reply {
    /// The refusal of a command that was received behind one that has stopped its pipeline.
    pub fn stopped() -> Self {
        Self::error(STOPPED)
    }

    /// An estimate of the bytes that it takes to send, or to keep.
    #[inline]
    pub fn bytes(&self) -> usize {
        /// What an element costs beside its content.
        const EACH: usize = 16;
        EACH + match self {
            Self::Bulk(bytes) => bytes.len(),
            Self::Status(_)
            | Self::Integer(_)
            | Self::Null
            | Self::Double(_)
            | Self::Boolean(_) => 0,
            _ => self.content_bytes(),
        }
    }

    fn content_bytes(&self) -> usize {
        match self {
            Self::OwnedStatus(text) | Self::Error(text) | Self::Verbatim(text) => text.len(),
            Self::Bulk(bytes) => bytes.len(),
            Self::Value(slice) => slice.bytes().len(),
            Self::Array(items) | Self::Set(items) => items.iter().map(Self::bytes).sum(),
            Self::Map(pairs) => pairs.iter().map(|(key, value)| key.bytes() + value.bytes()).sum(),
            Self::Status(_)
            | Self::Integer(_)
            | Self::Null
            | Self::Double(_)
            | Self::Boolean(_) => 0,
        }
    }

    /// As [`Reply::bytes`], but it stops counting once it has reached `max`.
    #[inline]
    pub(crate) fn bytes_up_to(&self, max: usize) -> usize {
        match self {
            Self::Array(_) | Self::Set(_) | Self::Map(_) => self.elements_up_to(max),
            _ => self.bytes(),
        }
    }

    fn elements_up_to(&self, max: usize) -> usize {
        let mut bytes = Self::Null.bytes();
        let mut fits = |item: &Self| {
            bytes += item.bytes_up_to(max.saturating_sub(bytes));
            bytes < max
        };
        match self {
            Self::Array(items) | Self::Set(items) => items.iter().all(fits),
            Self::Map(pairs) => pairs.iter().all(|(key, value)| fits(key) && fits(value)),
            _ => return self.bytes(),
        };
        bytes
    }

    /// An integer reply with a count.
    pub(crate) fn count(n: usize) -> Self {
        Self::Integer(i64::try_from(n).unwrap_or(i64::MAX))
    }

    /// The content of a bulk string, in either of its forms.
    pub(crate) fn as_bytes(&self) -> Option<&[u8]> {
        match self {
            Self::Bulk(bytes) => Some(bytes),
            Self::Value(slice) => Some(slice.bytes()),
            _ => None,
        }
    }

    /// The command may have been executed, or may be later: it must not be sent again by itself.
    pub(crate) fn uncertain(why: &str) -> Self {
        if planted(Bug::UncertainCalledRetryable) {
            return Self::error(NOT_EXECUTED);
        }
        Self::Error(format!("UNCERTAIN outcome unknown: {why}"))
    }

    /// `+OK`.
    pub const OK: Self = Self::Status("OK");

    /// An error reply. `text` starts with its code.
    pub fn error(text: impl Into<String>) -> Self {
        Self::Error(text.into())
    }
}

pub(crate) const NOT_EXECUTED: &str =
    "TRYAGAIN no leader answered in time, the command was not executed";
pub(crate) const OUT_OF_ORDER: &str =
    "TRYAGAIN the leader changed during the pipeline, the command was not executed";

/// The class of an error that the engine reacts to. An error without a kind is the command's own
/// result, such as `ERR` or whatever a script returns: it is final, and is only passed on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ErrorKind {
    /// Not executed, and likely to succeed soon: the core that has the client retries it.
    Transient,
    /// Not executed, and the engine has stopped trying: `CLUSTERDOWN` and any other `TRYAGAIN`.
    Unavailable,
    /// Not executed, as in Redis, and another attempt may fare better or not: `OOM`, `MOVED`, ….
    Refused,
    /// Not executed, where Redis would have executed it: a size, a full disk, a missing feature.
    Limit,
    /// It may have been executed, and its result is not known: `UNCERTAIN`.
    Uncertain,
    /// Executed as a part of a transaction whose replies are too long together.
    ReplyTooLong,
}

/// The kinds of the errors in the reply of a log entry, which [`Reply`] has no room for.
#[derive(Debug, Default)]
pub(crate) struct ErrorKinds {
    /// The reply itself is an error of this kind.
    pub(crate) whole: Option<ErrorKind>,
    /// The reply is an array with errors at these positions, in ascending order.
    pub(crate) parts: Vec<(usize, ErrorKind)>,
}

/// The result of a forwarded command, as cores send it to each other.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// The command's reply, or the error with which it was refused.
    Done(Reply),
    /// It was certainly not executed. The core that was asked does not lead its group; the node of
    /// the `hint` may.
    NotExecuted {
        /// The leader, as far as that core knows.
        hint: Option<NodeId>,
    },
    /// It was certainly not executed: the commands before it in its pipeline lost their leader, and
    /// it might have overtaken them.
    OutOfOrder,
    /// It may have been executed, or may be later. The text says why that is not known.
    Unknown(String),
}

impl Outcome {
    /// The reply for the client.
    pub fn into_reply(self) -> Reply {
        match self {
            Self::Done(reply) => reply,
            Self::NotExecuted { .. } => Reply::error(NOT_EXECUTED),
            Self::OutOfOrder => Reply::error(OUT_OF_ORDER),
            Self::Unknown(why) => Reply::uncertain(&why),
        }
    }
}

impl From<Reply> for Outcome {
    fn from(reply: Reply) -> Self {
        Self::Done(reply)
    }
}
