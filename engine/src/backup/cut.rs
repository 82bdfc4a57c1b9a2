//! The client's side of a cut: two reads of every shard, between which none has committed a write.

use std::collections::{BTreeMap, BTreeSet};

use coracle_raft::GroupId;

use crate::backup::view_head::{ViewHead, decode_ids};
use crate::backup::wire::{Lost, Words, bytes_of, list_of, number_of, words};
use crate::command::transaction_id::TransactionId;
use crate::planted::{Bug, planted};
use crate::{ClusterMap, Reply, SLOT_COUNT, SlotId};

/// The commands of a cut, in four rounds. Each has at most one command for each shard, and begins
/// when all replies to the round before have come.
#[derive(Clone, Debug)]
pub struct Cut {
    /// A slot of each shard.
    slots: Vec<u64>,
    bucket_count: usize,
}

impl Cut {
    /// A cut of all shards.
    pub fn new(map: &ClusterMap) -> Self {
        let slots = (0..map.group_count()).map(|shard| map.slots_of(GroupId::new(shard)));
        let slots = slots.filter(|it| !it.is_empty()).map(|it| it.start.into()).collect();
        Self { slots, bucket_count: map.bucket_count().into() }
    }

    /// Reads that change nothing. If one fails, the marks would pause the other shards in vain.
    pub fn probes(&self) -> Vec<Words> {
        self.slots.iter().map(|&slot| words("KEEP", &[slot, 0, 0])).collect()
    }

    /// The bytes of all keys and values, from the replies to the probes.
    ///
    /// # Errors
    /// If one has failed.
    pub fn size(probes: &[Reply]) -> Result<u64, Lost> {
        probes.iter().try_fold(0, |sum: u64, reply| {
            Ok(sum.saturating_add(number_of(reply).ok_or_else(|| Lost::of(reply))?))
        })
    }

    /// Each pauses the writes of its shard until the seal, but for `pause_ms` at most.
    pub fn marks(&self, pause_ms: u64) -> Vec<Words> {
        self.slots.iter().map(|&slot| words("MARK", &[slot, pause_ms])).collect()
    }

    /// Each ends a pause, and opens a view if the shard is as it was at its mark. If a mark has
    /// failed, they only end the pauses.
    pub fn seals(&self, marks: &[Reply]) -> Vec<Words> {
        let position = |reply| match list_of(reply)? {
            [term, index] => number_of(term).zip(number_of(index)),
            _ => None,
        };
        let positions: Option<Vec<_>> = marks.iter().map(position).collect();
        let seal = |(shard, &slot)| {
            // Nobody leads in term 0.
            let found = positions.as_ref().and_then(|all| all.get(shard).copied());
            let (term, index) = found.unwrap_or_default();
            words("SEAL", &[slot, term, index])
        };
        self.slots.iter().enumerate().map(seal).collect()
    }

    /// The views of all shards. [`Self::settle`] must follow.
    ///
    /// # Errors
    /// If a shard has no view, or the groups have split since the layout was read. The commands end
    /// the views of the others.
    pub fn views(
        &self,
        marks: &[Reply],
        seals: &[Reply],
    ) -> Result<Vec<ViewHead>, (Lost, Vec<Words>)> {
        let parsed: Vec<_> = seals.iter().map(ViewHead::parse).collect();
        let refused = marks.iter().find(|reply| list_of(reply).is_none()).map(Lost::of);
        let bucket_count: usize = parsed.iter().flatten().map(|view| view.buckets.len()).sum();
        let has_split = bucket_count != self.bucket_count;
        let failed = refused.or_else(|| parsed.iter().find_map(|it| it.clone().err()));
        if let Some(lost) = failed.or(has_split.then(|| Lost("the groups have split".to_owned()))) {
            return Err((lost, parsed.iter().flatten().map(ViewHead::end).collect()));
        }
        Ok(parsed.into_iter().flatten().collect())
    }

    /// Asks for the outcomes of the transactions that all witnesses have prepared in the views.
    /// Their clients may have had a reply, or their coordinators may still withdraw them.
    pub fn questions(views: &[ViewHead]) -> Vec<Words> {
        let prepared = all_prepared(views);
        let decides_any = |view: &&ViewHead| view.undecided().any(|it| prepared.contains(&it.0));
        views.iter().filter(decides_any).map(ViewHead::outcomes).collect()
    }

    /// Tells the views which transactions count as committed, by the answers to the questions.
    ///
    /// # Errors
    /// If a question has failed.
    pub fn settle(views: &mut [ViewHead], answers: &[Reply]) -> Result<(), Lost> {
        // A decision is forgotten only after the buckets that it names have committed the outcome.
        let mut decided: BTreeSet<_> = views.iter().flat_map(|it| it.decided.clone()).collect();
        let prepared = all_prepared(views);
        for answer in answers {
            let committed =
                bytes_of(answer).and_then(decode_ids).ok_or_else(|| Lost::of(answer))?;
            decided.extend(committed.into_iter().filter(|id| prepared.contains(id)));
        }
        decided.extend(prepared.iter().filter(|_| planted(Bug::BackupTrustsPrepares)));
        for bucket in views.iter_mut().flat_map(|view| &mut view.buckets) {
            let committed = bucket.prepared.iter().filter(|id| decided.contains(id));
            bucket.committed = committed.copied().collect();
            if planted(Bug::BackupIgnoresPrepares) {
                bucket.committed.clear();
            }
        }
        Ok(())
    }
}

/// The transactions of which the views have all final prepares.
fn all_prepared(views: &[ViewHead]) -> BTreeSet<TransactionId> {
    let mut counts = BTreeMap::new();
    for &(id, _) in views.iter().flat_map(|view| &view.votes) {
        *counts.entry(id).or_insert(0) += 1;
    }
    let undecided = views.iter().flat_map(ViewHead::undecided);
    let has_all = |(id, count): &_| counts[id] == *count && !planted(Bug::BackupSkipsUndecided);
    undecided.filter(has_all).map(|(id, _)| id).collect()
}

/// The first slot of each bucket, in ascending order.
pub fn first_slots(map: &ClusterMap) -> Vec<SlotId> {
    let mut slots: Vec<_> = (0..SLOT_COUNT).filter_map(SlotId::new).collect();
    slots.dedup_by_key(|slot| map.bucket_of(*slot));
    slots
}

/// Opens a view of the bucket of `slot`, without a cut. The reply is for [`ViewHead::parse`].
pub fn open(slot: SlotId) -> Words {
    words("OPEN", &[slot.get().into()])
}
