//! The salvage of one shard: chooses a snapshot of each bucket, applies the log, and gives out the
//! keys.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use coracle_raft::{GroupId, HardState, LogIndex, LogPosition};
use coracle_rdb::Record;

use super::history::{Coverage, History};
use super::logs::{Logs, ReadRecord, Replica};
use super::replay::Replay;
use super::report::{self, Doubt, KEYS_MAX};
use super::split::Parent;
use crate::command::hold_tag::Fate;
use crate::command::transaction_id::TransactionId;
use crate::execute::collections::hash_holds::to_hashes;
use crate::execute::collections::pieces::piece;
use crate::recovery::Recovery;
use crate::store::{Bucket, DropQueue, Item, Pair, Value};
use crate::{BucketId, ClusterMap, Database, SlotId, Standing};

/// Bytes of one piece of a collection.
const PIECE_BYTES: usize = 256 << 10;

/// Takes the next record.
pub type TakeRecord<'a, E> = dyn FnMut(Record) -> Result<(), E> + 'a;

/// How far the snapshots of a replica are trusted, most first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Trust {
    Intact,
    /// The replica was damaged, removed or being filled, and may have forgotten a divergence.
    Remains,
    Undecided,
    Diverged,
}

/// The directory of a recovery, and whether its core would start whole.
#[derive(Clone, Copy)]
pub(super) struct Origin {
    pub(super) directory: usize,
    pub(super) is_whole: bool,
}

/// What the directories hold of a shard.
#[derive(Default)]
pub(super) struct Candidates {
    replicas: Vec<Replica>,
    /// The newest snapshot of each bucket for each degree of trust, with its directory.
    buckets: BTreeMap<BucketId, BTreeMap<Trust, (usize, Bucket)>>,
    /// Those with a snapshot of this group, and not only of the one that it has split from.
    own_buckets: BTreeSet<BucketId>,
    committed: BTreeSet<LogPosition>,
    damaged: BTreeMap<usize, String>,
    diverged: Vec<usize>,
}

impl Candidates {
    /// Takes the replica out of a recovery, whether or not a node would use it.
    pub(super) fn add(&mut self, id: GroupId, origin: Origin, recovery: &mut Recovery) {
        let Some((replica, damage, trust)) = judge(id, origin, recovery) else { return };
        let directory = origin.directory;
        if let Some(why) = damage {
            self.damaged.entry(directory).or_insert(why);
        }
        self.diverged.extend((trust >= Trust::Undecided).then_some(directory));
        let found = recovery.groups.remove(&id).map(|log| log.buckets).unwrap_or_default();
        for (id, found) in found {
            self.own_buckets.insert(id);
            self.add_bucket(trust, directory, found.bucket);
        }
        self.replicas.push(replica);
    }

    pub(super) fn add_bucket(&mut self, trust: Trust, directory: usize, bucket: Bucket) {
        let kept = self.buckets.entry(bucket.id).or_default();
        self.committed.insert(bucket.base);
        if kept.get(&trust).is_none_or(|(_, other)| other.base < bucket.base) {
            kept.insert(trust, (directory, bucket));
        }
    }

    /// Adds the log from before the split, unless all `bucket_count` buckets have snapshots from
    /// after it.
    pub(super) fn add_parent(
        &mut self,
        parent: &mut Parent,
        bucket_count: usize,
        read: &mut ReadRecord<'_>,
    ) {
        if self.own_buckets.len() == bucket_count {
            return;
        }
        for mut replica in parent.logs(!self.replicas.is_empty(), read) {
            // What a directory has acknowledged since is in its own replica.
            replica.is_intact &= self.replicas.iter().all(|it| it.directory != replica.directory);
            self.replicas.push(replica);
        }
    }
}

/// The log of a directory's replica, its damage, and how far its snapshots are trusted.
pub(super) fn judge(
    id: GroupId,
    Origin { directory, is_whole }: Origin,
    recovery: &Recovery,
) -> Option<(Replica, Option<String>, Trust)> {
    let log = recovery.groups.get(&id)?;
    let is_filled = log.hard_state.vote != HardState::FORGOTTEN.vote;
    let contradiction = || recovery.contradiction(id, log, is_whole);
    let damage =
        recovery.damaged.get(&id).cloned().or_else(|| contradiction().filter(|_| is_filled));
    let is_sound = is_filled && damage.is_none() && log.hard_state != HardState::default();
    let trust = match log.consistency.standing {
        Standing::Agreed if is_sound => Trust::Intact,
        Standing::Agreed => Trust::Remains,
        Standing::Undecided => Trust::Undecided,
        Standing::Diverged => Trust::Diverged,
    };
    let replica = Replica {
        group: id,
        directory,
        node: recovery.addr.node,
        is_sound,
        is_intact: is_sound && !recovery.is_old_copy,
        log: log.up_to(log.last),
        used_to: LogIndex::ZERO,
    };
    Some((replica, damage, trust))
}

/// A shard whose keys have been given out, except for those that are locked or unreadable.
pub(super) struct Shard {
    id: GroupId,
    /// Kept while unreadable values are looked for.
    logs: Option<Logs>,
    /// The prepared transactions, and their keys with the values in memory.
    locked: Replay,
    unreadable: BTreeMap<Box<[u8]>, Item>,
    pub(super) coverage: Coverage,
    report: report::Shard,
}

impl Shard {
    pub(super) fn extract<E>(
        (id, map): (GroupId, &ClusterMap),
        candidates: Candidates,
        history: &mut History,
        read: &mut ReadRecord<'_>,
        take: &mut TakeRecord<'_, E>,
    ) -> Result<Self, E> {
        let Candidates { replicas, buckets, committed, damaged, diverged, .. } = candidates;
        let mut shard = Self {
            id,
            logs: None,
            locked: Replay::new(id, map, 0),
            unreadable: BTreeMap::new(),
            coverage: Coverage::default(),
            report: report::Shard { diverged, ..report::Shard::default() },
        };
        if buckets.is_empty() && replicas.iter().all(|it| it.log.last == LogIndex::ZERO) {
            shard.report.doubts.push(Doubt::Missing);
            return Ok(shard);
        }
        let logs = Logs::join(replicas, committed);
        let doubts = &mut shard.report.doubts;
        doubts.extend(logs.unheard.clone().map(Doubt::Unheard));
        if !logs.has_sound_replica() {
            doubts.extend(damaged.is_empty().then_some(Doubt::Remains));
            doubts.extend(damaged.into_iter().map(|(at, why)| Doubt::Damaged(at, why)));
        }
        let (mut replay, mut suspect) = (Replay::new(id, map, logs.directory()), 0);
        for (trust, directory, bucket) in buckets.into_values().filter_map(|it| choose(it, &logs)) {
            suspect += usize::from(trust >= Trust::Undecided);
            replay.install(directory, bucket);
        }
        doubts.extend((suspect > 0).then_some(Doubt::Diverged { buckets: suspect }));
        let start = replay.run(&logs, history, read);
        shard.describe(&logs, &replay, start);
        if !shard.coverage.is_complete {
            replay.doubt_staged(|_| true);
        }
        replay.partial.iter().for_each(|&txn_id| history.note_partial(id, txn_id));
        shard.locked.partial.clone_from(&replay.partial);
        shard.locked.store.set_clock(replay.clock());
        for (at, bucket) in replay.store.buckets().iter().enumerate() {
            for (&txn_id, it) in bucket.transactions().prepared().iter() {
                let command = it.command.clone();
                shard.locked.store.change(at, |bucket| {
                    bucket.change_tables(|all| all.transactions.prepare(txn_id, it.index, command));
                });
            }
            for item in bucket.transactions().staged_items() {
                shard.locked.store.change(at, |bucket| {
                    bucket.change_tables(|all| all.transactions.restore_staged(&item))
                });
            }
            // Locked keys do not expire: their transaction may give them more time.
            let is_locked = |item: &Item| bucket.transactions().lock(item.key()).is_some();
            // Their holders are dead.
            let holds = to_hashes(bucket, Fate::lasts, logs.end.index);
            let items =
                bucket.items().filter(|it| !holds.contains_key(it.key())).chain(holds.values());
            for item in items.filter(|it| !it.is_expired(replay.clock()) || is_locked(it)) {
                match replay.value(item, read) {
                    Some(value) => shard.keep_or_give(item, value, take)?,
                    None => drop(shard.unreadable.insert(item.key().into(), item.clone())),
                }
            }
        }
        shard.logs = (!shard.unreadable.is_empty()).then_some(logs);
        Ok(shard)
    }

    fn describe(&mut self, logs: &Logs, replay: &Replay, start: LogIndex) {
        let report = &mut self.report;
        let mut others: BTreeSet<_> = replay.used.iter().chain(&replay.sources).copied().collect();
        others.remove(&logs.directory());
        report.directories = [logs.directory()].into_iter().chain(others).collect();
        (report.end, report.time_ms) = (logs.end, replay.time_ms);
        report.unconfirmed_entries = logs.end.index.since(logs.commit);
        report.doubts.extend(replay.unknown.map(Doubt::UnknownEntry));
        if let Some((count, first, last)) = replay.lost {
            let buckets = replay.store.buckets().iter().filter(|it| it.base.index < last).count();
            report.doubts.push(Doubt::LostEntries { count, first, buckets });
        }
        self.coverage = Coverage {
            is_complete: logs.unheard.is_none() && replay.lost.is_none(),
            is_compacted: start > LogIndex::ZERO,
            has_gaps: replay.has_gaps,
            commit: logs.commit,
        };
    }

    pub(super) fn lacks_values(&self) -> bool {
        !self.unreadable.is_empty()
    }

    /// Applies the log again, to the snapshots of one directory, for the values that were
    /// unreadable.
    pub(super) fn repair<E>(
        &mut self,
        (directory, map): (usize, &ClusterMap),
        recovery: &mut Recovery,
        read: &mut ReadRecord<'_>,
        take: &mut TakeRecord<'_, E>,
    ) -> Result<(), E> {
        let Some((logs, found)) = self.logs.as_ref().zip(recovery.groups.remove(&self.id)) else {
            return Ok(());
        };
        let mut replay = Replay::new(self.id, map, directory);
        found.buckets.into_iter().for_each(|(_, it)| replay.install(directory, it.bucket));
        replay.run(logs, &mut History::default(), read);
        let is_sound = found.consistency.standing == Standing::Agreed && replay.lost.is_none();
        for (key, item) in mem::take(&mut self.unreadable) {
            let other = replay.store.bucket(SlotId::of_key(&key)).and_then(|it| it.peek(&key));
            // Without the bytes, the effect of `PFADD` on length and version was a guess.
            let is_better = is_sound && item.value().is_missing();
            let is_same = |it: &Item| (it.version, it.checksum) == (item.version, item.checksum);
            let other = other.filter(|it| is_better || is_same(it));
            let Some(value) = other.and_then(|it| replay.value(it, read)) else {
                self.unreadable.insert(key, item);
                continue;
            };
            if !self.report.directories.contains(&directory) {
                self.report.directories.push(directory);
            }
            self.keep_or_give(&item, value, take)?;
        }
        self.logs.take_if(|_| self.unreadable.is_empty());
        Ok(())
    }

    /// The transactions that hold locks at the end of the log.
    pub(super) fn open(&self) -> BTreeSet<TransactionId> {
        let tables = self.locked.store.buckets().iter().map(Bucket::transactions);
        tables.flat_map(|it| it.prepared().keys().chain(it.staged().keys())).copied().collect()
    }

    /// Ends those transactions, and gives out their keys.
    pub(super) fn finish<E>(
        mut self,
        (history, map): (&History, &ClusterMap),
        take: &mut TakeRecord<'_, E>,
    ) -> Result<report::Shard, E> {
        let index = self.report.end.index.next();
        for txn_id in self.open() {
            self.locked.finish(index, txn_id, history.is_committed(txn_id, map));
        }
        let (clock, buckets) = (self.locked.clock(), self.locked.store.buckets().iter());
        let items: Vec<_> = buckets.flat_map(Bucket::items).cloned().collect();
        for mut item in items {
            // A transaction may have replaced an unreadable value.
            self.unreadable.remove(item.key());
            if !item.is_expired(clock) {
                let value = item.pair.take_value();
                self.keep_or_give(&item, value, take)?;
            }
        }
        if self.lacks_values() {
            let keys = self.unreadable.keys().take(KEYS_MAX).map(|key| key.to_vec()).collect();
            self.report.doubts.push(Doubt::LostValues { count: self.unreadable.len(), keys });
        }
        Ok(self.report)
    }

    fn keep_or_give<E>(
        &mut self,
        item: &Item,
        value: Value,
        take: &mut TakeRecord<'_, E>,
    ) -> Result<(), E> {
        let (store, key) = (&mut self.locked.store, item.key());
        if let Some(at) = store.lock(key).and_then(|_| store.index_of_slot(SlotId::of_key(key))) {
            let item = Item { pair: Pair::new(key, value), ..*item };
            store.change(at, |bucket| bucket.insert(item));
            return Ok(());
        }
        self.report.keys += 1;
        let (database, name) = Database::split(key);
        let expires_at_ms = (item.expires_at != 0).then(|| store.clock().unix(item.expires_at));
        let mut give = |value, is_first, is_last| {
            let (database, key) = (database.get().into(), name.to_vec());
            take(Record { database, key, expires_at_ms, value, is_first, is_last })
        };
        let collection = match value {
            Value::Memory(bytes) => {
                return give(coracle_rdb::Value::String(bytes), true, true);
            }
            Value::Collection(collection) => collection,
            Value::Log(_) | Value::Missing(_) => unreachable!("the value was loaded"),
        };
        let (mut from, mut is_first) = (Some(0), true);
        while let Some((value, next)) = from.map(|from| piece(&collection, from, PIECE_BYTES)) {
            give(value, mem::take(&mut is_first), next.is_none())?;
            from = next;
        }
        Ok(())
    }
}

impl Replay {
    fn install(&mut self, directory: usize, bucket: Bucket) {
        if let Some(at) = self.store.index_of(bucket.id) {
            self.sources[at] = directory;
            self.store.replace_bucket(bucket, &mut DropQueue::default());
        }
    }
}

/// The most trusted snapshot from which the log leads to the newest one. `None` if the whole log is
/// there, and better than any snapshot.
fn choose(
    snapshots: BTreeMap<Trust, (usize, Bucket)>,
    logs: &Logs,
) -> Option<(Trust, usize, Bucket)> {
    let reach = logs.reach(snapshots.values().map(|(_, it)| it.base.index).max()?);
    let (trust, (directory, bucket)) =
        snapshots.into_iter().find(|(_, (_, it))| it.base.index >= reach)?;
    (trust == Trust::Intact || reach > LogIndex::ZERO).then_some((trust, directory, bucket))
}
