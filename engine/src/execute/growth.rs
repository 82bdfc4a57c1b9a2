//! What the entries in a leader's log can do to a key before the next one is applied.

use crate::command::COMMAND_BYTES_MAX;
use crate::command::encoding::{CommandView, Op};
use crate::command::flags::{splice, stream};
use crate::command::tiny_limits::effective;
use crate::store::Kind;

/// A way in which a command changes a key by more than its own length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Leap {
    /// Any other collection, or a long string, takes its place.
    Replaces,
    /// It gets an element of another key. That key is the first of the command.
    Moves,
    /// A consumer group may be new, or get entries again that it has had.
    Rewinds,
    /// A string is padded up to an offset.
    Pads,
}

impl Leap {
    pub(crate) const COUNT: usize = 4;

    /// That of a command without parts, or of the changes of a coordinator as a whole. Those log
    /// each byte that a string gains, so only a look at their parts takes that for a leap.
    #[inline]
    pub(crate) const fn of(step: &CommandView<'_>) -> Option<Self> {
        Some(match step.op {
            Op::RenameInSlot | Op::Apply if step.renames() => Self::Replaces,
            Op::Splice if step.flags & splice::KIND == Kind::String as u8 => Self::Replaces,
            Op::Return => Self::Replaces,
            Op::LMove | Op::Requeue => Self::Moves,
            Op::XGroup if step.flags & (stream::CREATE | stream::SET_ID) != 0 => Self::Rewinds,
            Op::Apply | Op::Splice | Op::Restore | Op::AppendPiece => Self::Rewinds,
            Op::SetRange | Op::BitField | Op::PfAdd => Self::Pads,
            _ => return None,
        })
    }
}

/// The most that the entries before a write add to a key. They may also remove any part of it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Growth {
    /// Bytes of their own.
    pub(crate) bytes: usize,
    /// Their arguments, if they were counted.
    pub(crate) arguments: usize,
    /// See [`Leap::Moves`].
    pub(crate) moved_bytes: usize,
    /// See [`Leap::Pads`].
    pub(crate) padded_len: usize,
    pub(crate) is_replaced: bool,
    pub(crate) is_rewound: bool,
}

impl Growth {
    /// The longest that a string of `len` bytes can become.
    #[inline]
    pub(super) fn string_len(&self, len: usize) -> usize {
        len.max(self.padded_len) + self.bytes
    }

    /// Counts a command that has the key at this position. Their order does not matter.
    pub(crate) fn add(&mut self, step: &CommandView<'_>, position: usize) {
        let leap = Leap::of(step);
        let is_source = leap == Some(Leap::Moves) && position == 0;
        if is_source || (leap.is_none() && !step.adds_memory() && step.op != Op::SMove) {
            return;
        }
        self.bytes += step.bytes().len();
        self.arguments += step.arg_count();
        match leap {
            Some(Leap::Replaces) => self.is_replaced = true,
            Some(Leap::Moves) => self.moved_bytes += effective(COMMAND_BYTES_MAX),
            Some(Leap::Rewinds) => self.is_rewound = true,
            Some(Leap::Pads) => self.padded_len = self.padded_len.max(step.written_end()),
            None => {}
        }
    }
}
