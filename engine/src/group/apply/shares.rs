//! An entry that concerns several buckets is applied in each of them on its own, because one may
//! wait for a value, or be ahead from a checkpoint.

use smallvec::{SmallVec, smallvec};

use crate::SlotId;
use crate::command::Command;
use crate::command::encoding::{CommandView, Header, Op};
use crate::command::transaction_id::TRANSACTION_ID_BYTES;
use crate::command::two_phase::{RECEIPTS, forget};
use crate::execute::change::sets_long_value;
use crate::planted::{Bug, planted};
use crate::store::Store;

type Shares = SmallVec<[Share; 4]>;

/// What one bucket applies of an entry.
pub(crate) struct Share {
    /// Its index in the store.
    pub(crate) bucket: usize,
    pub(crate) command: Command,
    /// Where its parts begin in the entry, if they follow each other there and one has a value that
    /// is to stay in the log.
    pub(crate) start: Option<usize>,
}

impl Share {
    const fn new(bucket: usize, command: Command) -> Self {
        Self { bucket, command, start: None }
    }
}

/// Splits a coordinator's entry into one command for each bucket. In the `blocked` ones, earlier
/// entries wait.
pub(crate) fn shares(
    store: &Store,
    entry: &Command,
    blocked: impl Iterator<Item = usize>,
) -> Shares {
    let view = entry.view();
    let whole = |bucket| Share::new(bucket, entry.clone());
    match (view.op, view.txn_id()) {
        (Op::Finish | Op::FinishPiece, Some(txn_id)) => {
            let has_it = |&bucket: &usize| {
                let table = store.buckets()[bucket].transactions();
                table.prepared().contains_key(&txn_id) || table.staged().contains_key(&txn_id)
            };
            let mut buckets: SmallVec<[_; 16]> = store.locked_buckets().filter(has_it).collect();
            // The prepare may stand in the line of a bucket.
            buckets.extend(blocked);
            buckets.sort_unstable();
            buckets.dedup();
            let is_single = view.op == Op::FinishPiece && planted(Bug::FinishCountsPerShard);
            buckets.into_iter().take(if is_single { 1 } else { usize::MAX }).map(whole).collect()
        }
        (Op::Forget, _) => {
            let mut decisions: Vec<_> = view.forgotten().collect();
            decisions.sort_by_key(|&(_, slot)| slot);
            let bucket_of = |it: &(_, SlotId)| store.index_of_slot(it.1);
            let shares = decisions.chunk_by(|a, b| bucket_of(a) == bucket_of(b));
            shares
                .filter_map(|it| Some(Share::new(bucket_of(&it[0])?, forget(it, view.flags))))
                .collect()
        }
        _ => split(store, entry),
    }
}

/// The same entry for each bucket, with only the parts on its keys. Only a witness gets the slots
/// of a final prepare.
fn split(store: &Store, entry: &Command) -> Shares {
    let view = entry.view();
    let mut parts = SmallVec::<[_; 16]>::with_capacity(view.arg_count());
    // Each has a bucket above the position of a part: numbers are the fastest to sort.
    let mut order = SmallVec::<[u64; 16]>::with_capacity(view.arg_count());
    let mut has_long_value = false;
    for part in view.parts().filter(|part| part.op != Op::Receipt) {
        has_long_value |= sets_long_value(&part);
        if let Some(bucket) = store.index_of_slot(part.slot) {
            if view.op != Op::Apply {
                store.buckets()[bucket].prefetch_for_transaction();
            }
            order.push((bucket as u64) << u32::BITS | parts.len() as u64);
            parts.push((part.slot, part.bytes()));
        }
    }
    let (bucket_of, part_of) = (|it: &u64| (it >> u32::BITS) as usize, |it| it as u32 as usize);
    let start_of = |share: &[u64]| {
        let (first, last) = (part_of(share[0]), part_of(share[share.len() - 1]));
        let is_run = has_long_value && last - first + 1 == share.len();
        let start = |at: usize| view.start_of(&CommandView::of_stored(parts[at].1));
        let ends_at = || parts[first..last].iter().fold(start(first), |at, it| at + it.1.len() + 4);
        (is_run && ends_at() == start(last)).then(|| start(first))
    };
    // A bucket keeps the bytes of any other share, and they count for its digest.
    if view.op == Op::Apply
        && view.flags & RECEIPTS == 0
        && !view.has_forward_tag()
        && parts.len() + 1 == view.arg_count()
        && order.iter().all(|it| bucket_of(it) == bucket_of(&order[0]))
    {
        let (bucket, start) = (bucket_of(&order[0]), start_of(&order));
        return smallvec![Share { bucket, command: entry.clone(), start }];
    }
    order.sort_unstable();
    let mut shares = Shares::with_capacity(parts.len().min(store.buckets().len()));
    let head_count = if view.op == Op::Stage { 2 } else { 1 };
    let mut args = SmallVec::<[_; 16]>::new();
    view.args().take(head_count).for_each(|arg| args.push(arg));
    let witness = view.is_final_prepare().then(|| (store.index_of_slot(view.slot), view.arg(0)));
    for share in order.chunk_by(|a, b| bucket_of(a) == bucket_of(b)) {
        args.truncate(head_count);
        if let Some((witness, head)) = witness {
            let is_witness = witness == Some(bucket_of(&share[0]));
            args[0] = if is_witness { head } else { &head[..TRANSACTION_ID_BYTES] };
        }
        share.iter().for_each(|&it| args.push(parts[part_of(it)].1));
        let header = Header::new(view.op, parts[part_of(share[0])].0, view.at);
        let command = header.with_flags(view.flags).encode(&args);
        shares.push(Share { bucket: bucket_of(&share[0]), command, start: start_of(share) });
    }
    shares
}
