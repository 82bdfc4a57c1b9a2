//! An entry that concerns several buckets is applied in each of them on its own, because one may
//! wait for a value, or be ahead from a checkpoint.

use crate::command::Command;
use crate::command::encoding::{CommandView, Header, Op};
use crate::command::transaction_id::TransactionId;
use crate::planted::{Bug, planted};
use crate::sorted::SortedSet;
use crate::store::Store;

/// Splits a coordinator's entry into one command for each bucket, by its index in the store.
pub(crate) fn shares(
    store: &Store,
    entry: &Command,
    is_blocked: impl Fn(usize) -> bool,
) -> Vec<(usize, Command)> {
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
        _ => split(store, &view),
    }
}

/// The same entry for each bucket, with only the parts on its keys.
fn split(store: &Store, view: &CommandView<'_>) -> Vec<(usize, Command)> {
    let mut parts = Vec::with_capacity(view.arg_count());
    for part in view.parts().filter(|part| part.op != Op::Receipt) {
        let slot = part.slot;
        if let Some(bucket) = store.index_of_slot(slot) {
            store.buckets()[bucket].prefetch_for_transaction();
            parts.push((bucket, slot, part.bytes()));
        }
    }
    parts.sort_by_key(|&(bucket, ..)| bucket);
    let mut shares = Vec::with_capacity(parts.len().min(store.buckets().len()));
    let head_count = if view.op == Op::Stage { 2 } else { 1 };
    let mut args: Vec<_> = view.args().take(head_count).collect();
    for share in parts.chunk_by(|a, b| a.0 == b.0) {
        let (bucket, slot, _) = share[0];
        args.truncate(head_count);
        args.extend(share.iter().map(|&(.., bytes)| bytes));
        let header = Header::new(view.op, slot, view.at).with_flags(view.flags);
        shares.push((bucket, header.encode(&args)));
    }
    shares
}
