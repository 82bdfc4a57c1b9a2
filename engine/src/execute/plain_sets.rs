//! The pass of a batch that has only `SET` and `MSET` without options. Their arguments are their
//! changes, so it needs no copies.

use std::cmp::Reverse;

use crate::command::Command;
use crate::command::encoding::{Header, Op};
use crate::command::step::StepLimits;
use crate::command::tiny_limits::effective;
use crate::execute::change::Change;
use crate::execute::passes::{Evaluation, Executed, FULL_BYTES};
use crate::{Reply, WallMillis};

/// `None` for any other batch, and for one that might meet a limit. Nothing was read, so only an
/// attempt that `has_locks` needs to know the touched keys.
pub(crate) fn evaluate<'a>(
    batch: impl Iterator<Item = &'a Command>,
    has_locks: bool,
) -> Option<Evaluation> {
    let (mut pairs, mut results, mut bytes) = (Vec::new(), Vec::new(), 0);
    for command in batch {
        let view = command.view();
        bytes += command.payload().len();
        if !matches!((view.op, view.flags), (Op::Set | Op::MSet, 0))
            || command.is_tracked()
            || !view.is_blind()
            || bytes > effective(FULL_BYTES)
            || pairs.len() + view.arg_count() / 2 > StepLimits::current().keys / 2
        {
            return None;
        }
        let mut args = view.args();
        while let (Some(key), Some(value)) = (args.next(), args.next()) {
            pairs.push((view.slot_of(key), pairs.len(), key, value));
        }
        results.push(Executed { reply: Reply::OK, publications: Vec::new() });
    }
    // The last value of a key counts. Slots are faster to compare than keys with a common prefix.
    pairs.sort_unstable_by_key(|&(slot, position, ..)| (slot, Reverse(position)));
    let (mut changes, mut touched) = (Vec::with_capacity(pairs.len()), Vec::new());
    for in_slot in pairs.chunk_by_mut(|a, b| a.0 == b.0) {
        in_slot.sort_by_key(|&(_, _, key, _)| key);
        for same in in_slot.chunk_by(|a, b| a.2 == b.2) {
            let (slot, _, key, value) = same[0];
            let header = Header::new(Op::Set, slot, WallMillis(0));
            changes.push(Change::Command(header.encode(&[key, value])));
            touched.extend(has_locks.then(|| Box::from(key)));
        }
    }
    Some(Evaluation {
        changes: Ok(changes),
        touched,
        needs_memory: true,
        ..Evaluation::of_results(results)
    })
}
