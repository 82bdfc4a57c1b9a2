//! The change that makes a key equal to a coordinator's copy of it, see
//! [`crate::command::two_phase`].

use crate::SlotId;
use crate::command::Command;
use crate::command::encoding::{CommandView, Header, Op};
use crate::command::flags::splice;
use crate::store::collection::edit_from_nothing;
use crate::store::{Collection, SMALL_VALUE_BYTES};

/// The change of one key.
#[derive(Debug)]
pub(crate) enum Change {
    /// Any but the next.
    Command(Command),
    /// An [`Op::Splice`], which may be cut into several.
    Splice(Header, Box<[u8]>, Rows),
}

/// The content of a splice.
#[derive(Debug)]
pub(crate) enum Rows {
    /// It replaces whatever the key holds.
    Whole(Collection),
    /// With their result, if a replica here may [take that](crate::store::Finished).
    Edits(Vec<u8>, Option<Collection>),
}

impl Change {
    /// Whether it gives a collection another key.
    pub(crate) fn renames(&self) -> bool {
        matches!(self, Self::Command(command) if command.view().renames())
    }

    /// Whether it only has the events of a key.
    pub(super) fn is_note(&self) -> bool {
        matches!(self, Self::Command(command) if command.op() == Op::Note)
    }

    /// Whether it must be applied before the change of its key.
    pub(super) fn precedes(&self) -> bool {
        matches!(self, Self::Command(command) if matches!(command.op(), Op::Note | Op::Hold))
    }

    /// Its bytes in the log, about.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Command(command) => command.payload().len(),
            Self::Splice(_, key, Rows::Whole(rows)) => key.len() + rows.packed_bytes(),
            Self::Splice(_, key, Rows::Edits(edits, _)) => key.len() + edits.len(),
        }
    }

    /// The slot of its first key.
    pub(super) const fn slot(&self) -> SlotId {
        match self {
            Self::Command(command) => command.slot(),
            Self::Splice(header, ..) => header.slot,
        }
    }

    /// The memory of its collection, if no store has that.
    pub(super) fn built_bytes(&self) -> Option<usize> {
        let Self::Splice(.., Rows::Whole(rows)) = self else { return None };
        (!rows.is_shared()).then(|| rows.memory_bytes())
    }

    /// The collection that it logs whole, if any.
    pub(super) fn whole(&self) -> Option<&Collection> {
        if let Self::Splice(.., Rows::Whole(rows)) = self { Some(rows) } else { None }
    }

    /// As one part of an entry, and the collection that this leaves, if it is known.
    pub(crate) fn encode(self) -> (Command, Option<Collection>) {
        match self {
            Self::Command(command) => (command, None),
            Self::Splice(header, key, Rows::Whole(rows)) => {
                let header = header.with_flags(splice::REPLACES);
                let part = header.encode(&[&key, &edit_from_nothing(&rows)]);
                // Two keys of a store never share a tree.
                (part, Some(rows).filter(|it| !it.is_shared() && !it.is_large()))
            }
            Self::Splice(header, key, Rows::Edits(edits, rows)) => {
                (header.encode(&[&key, &edits]), rows)
            }
        }
    }
}

/// Whether a part sets a string that is to stay in the log.
#[inline]
pub(crate) fn sets_long_value(part: &CommandView<'_>) -> bool {
    part.op == Op::Set
        && part.bytes().len() > CommandView::AROUND_PAIR + SMALL_VALUE_BYTES
        && part.arg(1).len() > SMALL_VALUE_BYTES
}
