//! An entry that concerns several buckets is applied in each of them on its own, because one may
//! wait for a value, or be ahead from a checkpoint.

use smallvec::{SmallVec, smallvec};

use crate::command::Command;
use crate::command::encoding::{Header, Op};
use crate::command::transaction_id::TransactionId;
use crate::command::two_phase::RECEIPTS;
use crate::planted::{Bug, planted};
use crate::sorted::SortedSet;
use crate::store::Store;

type Shares = SmallVec<[(usize, Command); 4]>;

/// Splits a coordinator's entry into one command for each bucket, by its index in the store.
pub(crate) fn shares(store: &Store, entry: &Command, is_blocked: impl Fn(usize) -> bool) -> Shares {
    let view = entry.view();
    let whole = |bucket| (bucket, entry.clone());
    match (view.op, view.txn_id()) {
        (Op::Finish | Op::FinishPiece, Some(txn_id)) => {
            let buckets = store.buckets();
            let has_it = |&bucket: &usize| {
                let table = buckets[bucket].transactions();
                // The prepare may stand in its line.
                is_blocked(bucket)
                    || table.prepared().contains_key(&txn_id)
                    || table.staged().contains_key(&txn_id)
            };
            let is_single = view.op == Op::FinishPiece && planted(Bug::FinishCountsPerShard);
            let count = if is_single { 1 } else { usize::MAX };
            (0..buckets.len()).filter(has_it).take(count).map(whole).collect()
        }
        (Op::Forget, _) => {
            let txn_ids = view.args().filter_map(TransactionId::decode);
            let buckets = txn_ids.filter_map(|txn_id| store.index_of_slot(txn_id.decider));
            buckets.collect::<SortedSet<_>>().iter().copied().map(whole).collect()
        }
        _ => split(store, entry),
    }
}

/// The same entry for each bucket, with only the parts on its keys.
fn split(store: &Store, entry: &Command) -> Shares {
    let view = entry.view();
    let mut parts = SmallVec::<[_; 16]>::with_capacity(view.arg_count());
    for part in view.parts().filter(|part| part.op != Op::Receipt) {
        if let Some(bucket) = store.index_of_slot(part.slot) {
            if view.op != Op::Apply {
                store.buckets()[bucket].prefetch_for_transaction();
            }
            parts.push((bucket, part.slot, part.bytes()));
        }
    }
    // A bucket keeps the bytes of any other share, and they count for its digest.
    if view.op == Op::Apply
        && view.flags & RECEIPTS == 0
        && !view.has_forward_tag()
        && parts.len() + 1 == view.arg_count()
        && parts.iter().all(|part| part.0 == parts[0].0)
    {
        return smallvec![(parts[0].0, entry.clone())];
    }
    parts.sort_by_key(|&(bucket, ..)| bucket);
    let mut shares = Shares::new();
    let head_count = if view.op == Op::Stage { 2 } else { 1 };
    let mut args = SmallVec::<[_; 16]>::new();
    view.args().take(head_count).for_each(|arg| args.push(arg));
    for share in parts.chunk_by(|a, b| a.0 == b.0) {
        let (bucket, slot, _) = share[0];
        args.truncate(head_count);
        share.iter().for_each(|&(.., bytes)| args.push(bytes));
        let header = Header::new(view.op, slot, view.at).with_flags(view.flags);
        shares.push((bucket, header.encode(&args)));
    }
    shares
}
