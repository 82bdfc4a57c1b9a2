//! What commands mean for blocked clients, as far as that is known before they are executed.

use crate::command::encoding::{CommandView, Op};
use crate::command::flags::splice;
use crate::store::Kind;

/// The key that a command adds elements to, its kind, and about how many they are.
pub(crate) fn added_elements<'a>(step: &CommandView<'a>) -> Option<(&'a [u8], Kind, usize)> {
    match step.op {
        Op::LPush => Some((step.key(), Kind::List, step.arg_count() - 1)),
        Op::LMove => Some((step.keys().nth(1)?, Kind::List, 1)),
        Op::ZAdd => Some((step.key(), Kind::SortedSet, step.arg_count() / 2)),
        Op::Splice if step.flags & (splice::GROWS | splice::REPLACES) != 0 => {
            Some((step.key(), Kind::from_code(step.flags & splice::KIND)?, 1))
        }
        _ => None,
    }
}

/// Whether it is the read by which clients wait for each new entry of a stream.
pub(crate) const fn follows_stream(op: Op) -> bool {
    matches!(op, Op::XRead)
}
