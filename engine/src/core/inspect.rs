//! Inspection of a core's state, and fault injection, for tests and the simulator.

use crate::core::Core;
use crate::group::Group;
use crate::group::blocked::missing_values::MissingValue;
use crate::store::{Item, Pair, Part, Value, ViewId};
use crate::values::located::Located;
use crate::{ClientId, SlotId};
use coracle_raft::{BatchSeq, GroupId, LogIndex, LogLocation, NodeId, Raft};

/// The queue lengths and the memory of a core; each has a limit in [`crate::CoreConfig`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Levels {
    /// Pending reads.
    pub reads_open: usize,
    /// Bytes of proposed writes that are not resolved yet.
    pub uncommitted_bytes: usize,
    /// Bytes of forwarded commands that are not answered yet.
    pub forwards_bytes: usize,
    /// Commands that wait for a leader.
    pub parked: usize,
    /// Bytes of the commands that wait for a leader.
    pub parked_bytes: usize,
    /// Bytes of keys, values and indexes.
    pub memory_bytes: usize,
}

/// A summary of a replica's state machine at one applied index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Content {
    /// See [`Core::digest`].
    pub digest: u64,
    /// Keys.
    pub keys: u64,
    /// Keys that will expire.
    pub keys_with_expiry: u64,
    /// Bytes of keys and values.
    pub bytes: u64,
    /// Milliseconds of the log clock.
    pub log_clock: u64,
}

/// A value that is stored in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored {
    /// The group of the key.
    pub group: GroupId,
    /// The key.
    pub key: Vec<u8>,
    /// Index of the entry that changed it last.
    pub version: LogIndex,
    /// The location of its record.
    pub location: LogLocation,
    /// A lower bound on the length of the record's payload, in bytes.
    pub payload_len: u64,
    /// Its record may hold values of other keys behind it.
    pub is_one_of_many: bool,
}

/// A point-in-time view of a bucket, which is read in parts.
#[derive(Debug)]
pub struct View(ViewId);

impl Core {
    /// The holds in the tables of the replica of a group, if it is here.
    pub fn stored_holds(&self, group: GroupId) -> usize {
        let buckets = self.ctx.groups.get(group).into_iter().flat_map(|it| it.store.buckets());
        buckets.map(|bucket| bucket.tables().holds.iter().count()).sum()
    }

    /// Whether it would serve a read of a group by a lease when its boot clock shows `boot_ms`.
    pub fn has_lease(&self, group: GroupId, boot_ms: u64) -> bool {
        let group = self.ctx.groups.get(group).filter(|_| self.ctx.config.has_leases);
        group.is_some_and(|group| self.ctx.read_rounds.has_lease(group, boot_ms))
    }

    /// Whether its leader of a group would rely on a promise of `node` then.
    pub fn relies_on(&self, node: NodeId, group: GroupId, boot_ms: u64) -> bool {
        let group = self.ctx.groups.get(group).filter(|group| group.raft.may_use_lease());
        group.is_some_and(|group| self.ctx.read_rounds.has_promise(node, group, boot_ms))
    }

    /// Whether a promise would keep its replica of a group from voting then.
    pub fn is_bound(&self, group: GroupId, boot_ms: u64) -> bool {
        let leader = self.ctx.groups.get(group).and_then(|group| group.seen_leadership().leader);
        let leader = leader.map(|node| self.ctx.replica_at(group, node));
        self.ctx.config.has_leases && self.ctx.promises.bind(group, leader, boot_ms)
    }

    /// The values that the index has in the log, in any order.
    pub fn stored_values(&self) -> impl Iterator<Item = Stored> {
        let buckets = |group: &Group| group.store.buckets().len();
        let all = self.ctx.groups.iter().flat_map(move |group| {
            (0..buckets(group)).flat_map(move |at| {
                group.store.buckets()[at].items().map(move |item| (group.id, item))
            })
        });
        all.filter_map(|(group, item)| {
            let (located, key) = (item.value().located()?, item.key());
            Some(Stored {
                group,
                key: key.to_vec(),
                version: item.version,
                location: located.location,
                payload_len: located.payload_len(key) as u64,
                is_one_of_many: located.arg != Located::MOVED,
            })
        })
    }

    /// The oldest segment with a value of a bucket that is arriving from another replica.
    pub fn oldest_arriving(&self) -> Option<u64> {
        self.ctx.groups.iter().filter_map(|it| it.receiver.oldest_segment()).min()
    }

    /// A value whose bytes are unknown although the entry is applied at which they should be known
    /// again, and that entry.
    pub fn overdue_value(&self) -> Option<(GroupId, &[u8], LogIndex)> {
        self.ctx.groups.iter().find_map(|group| {
            let reached = |at| at <= group.applied();
            let mut lost =
                group.missing().iter().filter(|lost| !group.blocked().holds(lost.bucket));
            let overdue = lost.find(|lost| reached(lost.known_at))?;
            Some((group.id, &*overdue.key, overdue.known_at))
        })
    }

    /// The version of a key whose value this replica has.
    pub fn version_of(&self, group: GroupId, key: &[u8]) -> Option<LogIndex> {
        let group = self.ctx.groups.get(group)?;
        let item = group.store.bucket(SlotId::of_key(key))?.peek(key)?;
        (!item.value().is_missing()).then_some(item.version)
    }

    /// The Raft state of one group; `None` if it has no replica here.
    pub fn raft(&self, group: GroupId) -> Option<&Raft> {
        Some(&self.ctx.groups.get(group)?.raft)
    }

    /// The Raft state of every group here, by ascending id.
    pub fn rafts(&self) -> impl Iterator<Item = (GroupId, &Raft)> {
        self.ctx.groups.iter().map(|group| (group.id, &group.raft))
    }

    /// Commands of a client that have not begun.
    pub fn waiting_commands(&self, client: ClientId) -> usize {
        self.pipelines.waiting_commands(client)
    }

    /// Whether a client has a blocked command without a try under way.
    pub fn is_asleep(&self, client: ClientId) -> bool {
        self.blocking.is_asleep(client)
    }

    /// Groups here that are not quiescent.
    pub fn groups_awake(&self) -> usize {
        self.ctx.groups.iter().filter(|group| self.ctx.groups.is_awake(group.id)).count()
    }

    /// Ticks since the start.
    pub const fn ticks(&self) -> u64 {
        self.ctx.ticks
    }

    /// The current queue lengths and memory.
    pub fn levels(&self) -> Levels {
        Levels {
            reads_open: self.ctx.groups.reads_open(),
            uncommitted_bytes: self.ctx.tally.inflight_bytes,
            forwards_bytes: self.forwards.bytes(),
            parked: self.parked.len(),
            parked_bytes: self.parked.bytes(),
            memory_bytes: self.memory_bytes() as usize,
        }
    }

    /// Whether some bucket here can be recovered only from snapshot records that a leader has sent.
    pub fn needs_received(&self) -> bool {
        self.ctx.groups.iter().any(|group| group.compaction.received_from().is_some())
    }

    /// Changes what this replica holds for a key, as a bug or bad memory would: an item is made
    /// older by one entry, and of another command. Returns whether there was one.
    pub fn corrupt(&mut self, key: &[u8]) -> bool {
        let slot = SlotId::of_key(key);
        let group = self.ctx.config.map.group_of_slot(slot);
        let Some(group) = self.ctx.groups.get_mut(group) else { return false };
        let store = &mut group.store;
        let Some(bucket) = store.index_of_slot(slot) else { return false };
        let older = |item: &mut Item| {
            item.version = LogIndex::new(item.version.get() - 1);
            item.checksum ^= 1;
        };
        store.change(bucket, |bucket| bucket.update(key, older)).is_some()
    }

    /// Points the index at the record that a key's value had earlier, as a stale checkpoint would.
    pub fn misplace(&mut self, Stored { group, key, location, .. }: &Stored) {
        let store = &mut self.ctx.groups[*group].store;
        let bucket = store.index_of_slot(SlotId::of_key(key)).expect("it is of this group");
        let misplace = |item: &mut Item| {
            let located = item.value().located().expect("its value is in the log");
            item.pair.set_value(Value::Log(Located { location: *location, ..located }));
        };
        store.change(bucket, |bucket| bucket.update(key, misplace));
    }

    /// Puts a key into the memory of this replica that no entry of the log has put there, as bad
    /// memory would. Returns its group, if it has a replica here.
    pub fn stray(&mut self, key: &[u8]) -> Option<GroupId> {
        let slot = SlotId::of_key(key);
        let id = self.ctx.config.map.group_of_slot(slot);
        let version = self.ctx.groups.get(id)?.applied();
        let value = Value::Memory(b"stray".to_vec());
        let item = Item { pair: Pair::new(key, value), version, expires_at: 0, checksum: 0 };
        self.ctx.groups.change(id, |group| {
            let bucket = group.store.index_of_slot(slot)?;
            group.store.change(bucket, |bucket| bucket.insert(item))
        });
        Some(id)
    }

    /// Appends any bytes to the log of a group that is led here, as a later version might.
    pub fn propose_bytes(&mut self, group: GroupId, bytes: &[u8]) -> Option<LogIndex> {
        let payload = coracle_raft::Payload::new(bytes, coracle_crc::crc32c(bytes));
        let position = self.ctx.groups.get_mut(group)?.raft.propose(payload).ok()?;
        self.ctx.groups.mark(group);
        Some(position.index)
    }

    /// The last entry that has met a limit when it was applied here.
    pub const fn entry_at_limit(&self) -> Option<(GroupId, LogIndex)> {
        self.ctx.tally.entry_at_limit
    }

    /// Whether a group has log time as far as its replica here has applied the log; true without
    /// one.
    pub fn has_log_time(&self, group: GroupId) -> bool {
        self.ctx.groups.get(group).is_none_or(|group| group.store.clock().ahead.is_some())
    }

    /// The log time in milliseconds that each replica here has applied.
    pub fn log_times(&self) -> impl Iterator<Item = (GroupId, u64)> {
        self.rafts().map(|(id, _)| (id, self.ctx.groups[id].store.clock().log))
    }

    /// As in [`CoreStats`](crate::CoreStats).
    pub const fn outages_measured(&self) -> u64 {
        self.ctx.counters.outages_measured
    }

    /// Whether a group's replica here knows that it has diverged.
    pub fn has_diverged(&self, group: GroupId) -> bool {
        self.ctx.groups.get(group).is_some_and(|group| group.checks.is_diverged())
    }

    /// What a group's replica here holds, and the index of the last entry that is in it. `None`
    /// if there is no replica, or if some of its buckets came from a snapshot and hold more than
    /// is applied, or wait for a value and hold less, or if a crash would undo entries. Looks at
    /// every key, and panics if the digest that is kept up to date is not that of the keys.
    pub fn content(&self, group: GroupId) -> Option<(LogIndex, Content)> {
        let group = self.ctx.groups.get(group)?;
        if group.store.is_ahead_of(group.applied())
            || !group.blocked().is_empty()
            || group.raft.has_unsynced_commits()
        {
            return None;
        }
        let digest = group.store.digest();
        assert_eq!(digest, group.store.digest_of_items(), "the digest is kept up to date");
        let content = Content {
            digest,
            keys: group.store.keys(),
            keys_with_expiry: group.store.keys_with_expiry(),
            bytes: group.store.totals().data as u64,
            log_clock: group.store.clock().digest(),
        };
        Some((group.applied(), content))
    }
}

/// For tests that look at one group, or bring it into a state that is rare.
impl Core {
    /// Whether some buckets of a group here hold more than is applied.
    pub fn is_ahead(&self, group: GroupId) -> bool {
        let group = &self.ctx.groups[group];
        group.store.is_ahead_of(group.applied())
    }

    /// Whether a bucket of a group is arriving from another replica.
    pub fn is_bucket_arriving(&self, group: GroupId) -> bool {
        self.ctx.groups[group].receiver.arriving_bucket().is_some()
    }

    /// Whether a group is sending a snapshot.
    pub fn is_sending_snapshot(&self, group: GroupId) -> bool {
        !self.ctx.groups[group].sender.is_idle()
    }

    /// The batch before which a group's state records are released.
    pub fn state_released(&self, group: GroupId) -> BatchSeq {
        self.ctx.groups[group].compaction.released()
    }

    /// Bytes of values in memory that are to be written out.
    pub const fn dirty_bytes(&self) -> usize {
        self.ctx.groups.totals().dirty
    }

    /// Has a snapshot begin again, as if one of its values could not be read.
    pub fn fail_snapshot(&mut self, group: GroupId, to: NodeId) {
        self.ctx.groups.change(group, |group| group.sender.value_failed(to));
    }

    /// Forgets all keys of a group, as a flush does.
    pub fn flush_group(&mut self, group: GroupId, index: LogIndex) {
        let drops = &mut self.ctx.drops;
        self.ctx.groups.change(group, |group| group.store.flush(index, drops));
    }

    /// Begins to read the first bucket of a group as it is now.
    pub fn begin_view(&mut self, group: GroupId) -> View {
        self.ctx.groups.change(group, |group| {
            let at = group.applied();
            View(group.store.change(0, |bucket| bucket.begin_view(at)))
        })
    }

    /// Continues reading a view. Returns whether nothing is left of what the bucket held.
    pub fn is_view_lost(&mut self, group: GroupId, view: &View) -> bool {
        self.ctx.groups.change(group, |group| {
            let read = group.store.change(0, |bucket| bucket.read_view(&view.0, 100, &mut |_| {}));
            read == Part::Lost
        })
    }

    /// Goes on without the value of a key in the first bucket of a group, as if another replica had
    /// told that the key is gone by now.
    pub fn go_on_without(&mut self, group: GroupId, key: &[u8]) {
        self.ctx.groups.change(group, |group| {
            let (known_at, key) = (group.applied(), Box::from(key));
            let missing =
                MissingValue { bucket: 0, key, known_at, value: None, is_given_up: false };
            group.apply_without_value(missing);
        });
    }

    /// Values of a group whose bytes are unknown here.
    pub fn values_missing(&self, group: GroupId) -> usize {
        self.ctx.groups[group].missing().iter().count()
    }
}
