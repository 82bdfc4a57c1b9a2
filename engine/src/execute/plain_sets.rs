//! The pass of a batch that has only `SET` and `MSET` without options. Their arguments are their
//! changes, so it needs no copies.

use crate::command::Command;
use crate::command::encoding::{Header, Op};
use crate::command::step::StepLimits;
use crate::command::tiny_limits::effective;
use crate::execute::change::Change;
use crate::execute::passes::{Evaluation, Executed, FULL_BYTES};
use crate::{Reply, SlotId, WallMillis};

/// `None` for any other batch, and for one that might meet a limit.
pub(crate) fn evaluate<'a>(batch: impl Iterator<Item = &'a Command>) -> Option<Evaluation> {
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
        pairs.extend(std::iter::from_fn(|| args.next().zip(args.next())));
        results.push(Executed { reply: Reply::OK, publications: Vec::new() });
    }
    // The last value of a key counts.
    pairs.reverse();
    pairs.sort_by_key(|&(key, _)| key);
    pairs.dedup_by_key(|&mut (key, _)| key);
    let change = |&(key, value): &(&[u8], &[u8])| {
        let header = Header::new(Op::Set, SlotId::of_key(key), WallMillis(0));
        Change::Command(header.encode(&[key, value]))
    };
    Some(Evaluation {
        changes: Ok(pairs.iter().map(change).collect()),
        touched: pairs.iter().map(|&(key, _)| key.into()).collect(),
        needs_memory: true,
        ..Evaluation::of_results(results)
    })
}
