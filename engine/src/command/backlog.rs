//! `XREAD` and `XREADGROUP` without `COUNT` return a backlog that is too long in *pages*. A refusal
//! would stop their consumer for good. In a transaction or script they stay whole, because the next
//! command may delete what they are thought to have read.

use crate::command::Command;
use crate::command::encoding::{CommandView, Op};
use crate::command::flags::stream::PAGED;

/// Entries of a page: as many changes as a replica applies in one turn. This is a part of the log
/// format.
pub(crate) const PAGE_ENTRIES: usize = 12_500;

impl Command {
    /// Whether it is a read of streams without `COUNT`.
    #[inline]
    pub(super) fn reads_backlog(&self) -> bool {
        count_position(self.op).is_some_and(|at| self.view().number(at) == i64::MAX)
    }

    /// A paged read with fewer entries of each stream, for a coordinator whose own limits have
    /// refused this one. The fingerprint in a session's tag stays.
    pub(crate) fn with_shorter_page(&self) -> Option<Self> {
        let view = self.view();
        let position = count_position(self.op).filter(|_| view.is_paged())?;
        let count = Some(view.number(position)).filter(|&count| count > 1)?;
        let count = (count / 8).min((PAGE_ENTRIES / view.keys().count()) as i64).max(1);
        let (start, end) = view.range(position);
        Some(Self::concat(self.op, self.slot, view.bytes().len(), |room| {
            room.put(&view.bytes()[..start]);
            room.put(&count.to_le_bytes());
            room.put(&view.bytes()[end..]);
        }))
    }
}

impl CommandView<'_> {
    /// Whether it is a read of streams with the flag [`PAGED`].
    pub(super) const fn is_paged(&self) -> bool {
        count_position(self.op).is_some() && self.flags & PAGED != 0
    }
}

/// The argument with the count, in a read of streams.
const fn count_position(op: Op) -> Option<usize> {
    match op {
        Op::XRead => Some(0),
        Op::XReadGroup => Some(2),
        _ => None,
    }
}
