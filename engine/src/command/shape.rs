//! The differences between a command's reply in RESP3 and in RESP2 that a [`Reply`] cannot express.
//!
//! The engine, its sessions and the links between nodes know only the form of RESP3. Whoever
//! answers a client or a script in RESP2 converts it.

use crate::Reply;
use crate::command::row::Mark;
use crate::command::{CommandId, Spec, lookup};

/// How the reply of one call differs in RESP2.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplyShape {
    /// Only as [`Reply`] says.
    Plain,
    /// A list of pairs is flat.
    FlatPairs,
    /// Each null stands for a list.
    NullList,
    /// A null at the end of the reply stands for a list.
    LastNullList,
    /// A map is a list of pairs, and each null stands for a list.
    StreamList,
    /// The reply of `EXEC`, with the shapes of its first commands.
    Transaction(Box<[Self]>),
}

impl ReplyShape {
    /// The shape of a call, whose name is `args[0]`. That of `EXEC` is not known from its call.
    #[inline(always)]
    pub fn of(spec: &Spec, args: &[impl AsRef<[u8]>]) -> Self {
        /// Arguments of `KV.ONCE` before its command.
        const ONCE_ARGS: usize = 5;
        if spec.id != CommandId::KvOnce {
            return Self::of_row(spec, args.len());
        }
        let inner = args.get(ONCE_ARGS).and_then(|name| lookup(name.as_ref()));
        inner.map_or(Self::Plain, |inner| Self::of_row(inner, args.len() - ONCE_ARGS))
    }

    /// Gives a reply the nesting that it has in RESP2.
    pub fn flatten(&self, reply: Reply) -> Reply {
        match (self, reply) {
            (Self::FlatPairs, Reply::Array(items)) => {
                let mut flat = Vec::with_capacity(2 * items.len());
                for item in items {
                    match item {
                        Reply::Array(pair) => flat.extend(pair),
                        single => flat.push(single),
                    }
                }
                Reply::Array(flat)
            }
            (Self::StreamList, Reply::Map(pairs)) => Reply::Array(
                pairs.into_iter().map(|pair| Reply::Array(<[_; 2]>::from(pair).into())).collect(),
            ),
            (Self::Transaction(shapes), Reply::Array(mut replies)) => {
                for (shape, reply) in shapes.iter().zip(&mut replies) {
                    *reply = shape.flatten(std::mem::replace(reply, Reply::Null));
                }
                Reply::Array(replies)
            }
            (_, reply) => reply,
        }
    }

    /// Whether a reply that is null stands for a list.
    pub const fn has_null_list(&self) -> bool {
        matches!(self, Self::NullList | Self::StreamList | Self::Transaction(_))
    }

    /// The shape of an element in a flattened reply of `len` elements.
    pub fn of_element(&self, position: usize, len: usize) -> &Self {
        match self {
            Self::Transaction(shapes) => shapes.get(position).unwrap_or(&Self::Plain),
            Self::NullList | Self::StreamList => &Self::NullList,
            Self::LastNullList if position + 1 == len => &Self::NullList,
            Self::Plain | Self::FlatPairs | Self::LastNullList => &Self::Plain,
        }
    }

    #[inline]
    fn of_row(spec: &Spec, arg_count: usize) -> Self {
        let marks = spec.row().marks;
        let has_options = arg_count > spec.arity.unsigned_abs() as usize;
        match () {
            () if marks.has(Mark::FlatPairs) => Self::FlatPairs,
            () if marks.has(Mark::NullList) => Self::NullList,
            () if marks.has(Mark::NullListIfOptions) && has_options => Self::NullList,
            () if marks.has(Mark::LastNullList) => Self::LastNullList,
            () if marks.has(Mark::StreamList) => Self::StreamList,
            () => Self::Plain,
        }
    }
}
