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
    // Each has a bucket above the position of a part: numbers are the fastest to sort.
    let mut order = SmallVec::<[u64; 16]>::with_capacity(view.arg_count());
    for part in view.parts().filter(|part| part.op != Op::Receipt) {
        if let Some(bucket) = store.index_of_slot(part.slot) {
            if view.op != Op::Apply {
                store.buckets()[bucket].prefetch_for_transaction();
            }
            order.push((bucket as u64) << u32::BITS | parts.len() as u64);
            parts.push((part.slot, part.bytes()));
        }
    }
    let (bucket_of, part_of) = (|it: &u64| (it >> u32::BITS) as usize, |it| it as u32 as usize);
    // A bucket keeps the bytes of any other share, and they count for its digest.
    if view.op == Op::Apply
        && view.flags & RECEIPTS == 0
        && !view.has_forward_tag()
        && parts.len() + 1 == view.arg_count()
        && order.iter().all(|it| bucket_of(it) == bucket_of(&order[0]))
    {
        return smallvec![(bucket_of(&order[0]), entry.clone())];
    }
    order.sort_unstable();
    let mut shares = Shares::with_capacity(parts.len().min(store.buckets().len()));
    let head_count = if view.op == Op::Stage { 2 } else { 1 };
    let mut args = SmallVec::<[_; 16]>::new();
    view.args().take(head_count).for_each(|arg| args.push(arg));
    for share in order.chunk_by(|a, b| bucket_of(a) == bucket_of(b)) {
        args.truncate(head_count);
        share.iter().for_each(|&it| args.push(parts[part_of(it)].1));
        let header = Header::new(view.op, parts[part_of(share[0])].0, view.at);
        shares.push((bucket_of(&share[0]), header.with_flags(view.flags).encode(&args)));
    }
    shares
}
