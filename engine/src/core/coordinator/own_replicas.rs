//! How a batch that may write reads the replicas of its own core without a round, and latches keys
//! at a leader here (`docs/internals/leader-execution.md`).

use coracle_raft::{BatchSeq, GroupId};

use crate::command::encoding::Op;
use crate::command::{Command, two_phase};
use crate::core::context::Context;
use crate::core::coordinator::attempt::{Attempt, Work};
use crate::core::coordinator::plan::ShardKeys;
use crate::core::coordinator::queued::Queued;
use crate::core::coordinator::reading::Reading;
use crate::core::coordinator::script_notes::Note;
use crate::core::groups::Groups;
use crate::execute::fetch::{Found, Need};
use crate::group::reads::unconfirmed::{Knowledge, Unconfirmed};
use crate::group::time::clocks::Clocks;
use crate::sorted::SortedMap;
use crate::store::LOG_TIME;
use crate::values::cache::Cache;
use crate::{ClusterMap, SlotId};

/// Bytes of strings that an attempt reads this way. Beyond that it fetches, which has limits.
const BYTES_MAX: usize = 1 << 20;

/// Reads keys for an attempt, within one turn.
pub(super) struct OwnReplicas<'a> {
    reading: &'a mut Reading,
    groups: &'a Groups,
    clocks: &'a Clocks,
    map: &'a ClusterMap,
    cache: &'a mut Cache,
    opened: SortedMap<GroupId, Option<Unconfirmed<'a>>>,
    /// No other shard is read.
    only: Option<GroupId>,
    /// The time of the pass that runs, at which every key must live.
    pass_wall: u64,
    /// The newest batch with unsynced entries.
    unsynced: BatchSeq,
}

impl<'a> OwnReplicas<'a> {
    fn new(reading: &'a mut Reading, ctx: &'a mut Context) -> Self {
        let Context { groups, clocks, config, cache, eager, .. } = ctx;
        let (map, opened) = (&*config.map, SortedMap::new());
        Self {
            reading,
            groups,
            clocks,
            map,
            cache,
            opened,
            only: None,
            pass_wall: 0,
            unsynced: eager.newest(),
        }
    }

    /// For a pass that has begun, and may read all shards or `only` one.
    pub(super) fn for_pass(
        reading: &'a mut Reading,
        only: Option<GroupId>,
        ctx: &'a mut Context,
    ) -> Self {
        Self { only, pass_wall: reading.pass_wall, ..Self::new(reading, ctx) }
    }

    /// `None` if the key has to be fetched.
    pub(super) fn read(&mut self, key: &[u8], need: Need) -> Option<Found> {
        self.read_in(SlotId::of_key(key), key, need)
    }

    /// The same for all keys of a shard.
    fn read_all(&mut self, shard: &ShardKeys) -> Option<Vec<Found>> {
        let keys = Vec::from_iter(shard.keys.iter().map(|key| (SlotId::of_key(key), &**key)));
        self.open(shard.group)?.prefetch(&keys);
        let mut found = Vec::with_capacity(keys.len());
        for (at, (slot, key)) in keys.into_iter().enumerate() {
            let need = if at < shard.with_values { shard.need } else { Need::Metadata };
            found.push(self.read_in(slot, key, need)?);
        }
        Some(found)
    }

    #[inline]
    fn read_in(&mut self, slot: SlotId, key: &[u8], need: Need) -> Option<Found> {
        let group = self.map.group_of_slot(slot);
        self.open(group)?;
        let (replica, reading) = (self.opened.get(&group)?.as_ref()?, &mut *self.reading);
        let mut found = replica.read((slot, key), need, self.cache)?;
        let has_ended = (1..LOG_TIME.min(self.pass_wall + 1)).contains(&found.expires_at);
        if has_ended || reading.bytes + found.value.len() > BYTES_MAX {
            return None;
        }
        reading.bytes += found.value.len();
        reading.clock.note(&found);
        if reading.own.unsynced < self.unsynced && self.groups[group].is_unsynced(slot, key) {
            reading.own.unsynced = self.unsynced;
        }
        if found.is_from_follower {
            let wall = reading.own.follower_wall.get_or_insert(found.time.wall);
            (*wall, reading.own.has_follower_keys) = (found.time.wall.min(*wall), true);
        } else {
            let (applied, number) = reading.own.snapshots.get_or_default(group);
            if *number == 0 || *applied != replica.applied() {
                reading.fetches += 1;
                (*applied, *number) = (replica.applied(), reading.fetches);
            }
            found.snapshot = Some(*number);
        }
        Some(found)
    }

    fn open(&mut self, group: GroupId) -> Option<&Unconfirmed<'a>> {
        let Self { reading, groups, clocks, only, .. } = self;
        let open = || {
            let is_meant = reading.own.is_used && only.is_none_or(|only| only == group);
            let here = groups.get(group).filter(|it| it.leads() || reading.own.uses_followers);
            let replica = here.filter(|_| is_meant)?.unconfirmed(clocks)?;
            if replica.knowledge != Knowledge::Follower {
                reading.own.bind(group, replica.knowledge);
                reading.note_wall(replica.now.wall());
            }
            Some(replica)
        };
        self.opened.get_or_insert_with(group, open).as_ref()
    }
}

impl Attempt {
    /// Decides which replicas the attempt may read without a round.
    pub(super) fn choose_own_reads(&mut self, work: &Work<'_>) {
        let needs_round = |it: &Queued| {
            it.needs_round
                || it.conflicts > 0
                || work.shared.notes.has(&it.task.command, Note::NeedsRound, work.ctx)
        };
        let own = &mut self.reading.own;
        // A batch that cannot write needs its round anyway.
        own.is_used = self.batch.iter().any(|it| it.task.command.view().may_write());
        own.takes_previews = own.is_used
            && self.batch.iter().all(|it| it.conflicts == 0 && !it.task.command.needs_leaders());
        // A stale read would count as contention of a shared queue.
        own.uses_followers = !self.is_shared && !self.batch.iter().any(|it| needs_round(it));
    }

    /// A fetch. It takes previews unless the attempt may need stored versions, or has met rivals.
    pub(super) fn fetch_of(&self, flags: u8, shard: &ShardKeys, ctx: &Context) -> Command {
        let may_probe = shard.need >= Need::Rows && !ctx.is_desired(shard.group);
        match self.reading.own.takes_previews && self.holder().is_none() && !may_probe {
            true => two_phase::previewing_fetch(flags, &shard.keys, shard.with_values),
            false => two_phase::fetch(self.holder(), flags, &shard.keys, shard.with_values),
        }
    }

    /// Whether even the declared keys are read only when a script on the core uses them. Libraries
    /// declare many that they do not use.
    pub(super) fn reads_on_first_use(&mut self, ctx: &mut Context) -> bool {
        let are_scripts = self.batch.iter().all(|it| it.task.command.op() == Op::Script);
        let Some(group) = self.only_shard().filter(|_| are_scripts && self.reading.is_short) else {
            return false;
        };
        let mut keys = self.batch.iter().flat_map(|it| it.task.command.keys());
        OwnReplicas::new(&mut self.reading, ctx).open(group).is_some_and(|replica| {
            replica.knowledge != Knowledge::Follower && !keys.any(|key| replica.is_changing(key))
        })
    }

    /// Reads all of these keys, or gives them back to be fetched.
    pub(super) fn read_own_replica(
        &mut self,
        shard: ShardKeys,
        ctx: &mut Context,
    ) -> Result<(), ShardKeys> {
        let bytes = self.reading.bytes;
        let found = OwnReplicas::new(&mut self.reading, ctx).read_all(&shard);
        if let Some(found) = found {
            self.reading.known.reserve(found.len());
            self.reading.known.extend(shard.keys.into_iter().zip(found));
            return Ok(());
        }
        self.reading.bytes = bytes;
        // The fetch waits for the writes on their way, and no others are to follow them.
        if self.reading.own.term(shard.group).is_some() {
            self.latch(&shard.keys, ctx);
        }
        Err(shard)
    }

    /// Begins again, and reads no follower without a round.
    pub(super) fn repeat_with_rounds(&mut self, work: &mut Work<'_>) {
        self.batch.iter_mut().for_each(|command| command.needs_round = true);
        self.give_back(false, work);
    }

    /// The only shard of the batch, if this core leads it.
    pub(super) fn led_shard(&self, ctx: &Context) -> Option<GroupId> {
        self.only_shard().filter(|&group| ctx.groups.are_led(group))
    }

    /// Whether latches take the place of the queue's lock set. They hold back no transaction that
    /// takes locks.
    pub(super) fn latches_suffice(&self, work: &mut Work<'_>) -> bool {
        let (ctx, lock_set) = (&*work.ctx, &work.queues.get(self.queue).lock_set);
        let shard = (!lock_set.is_empty()).then(|| self.led_shard(ctx)).flatten();
        shard.is_some_and(|group| {
            let is_there = |key: &[u8]| ctx.config.map.group_of_key(key) == group;
            !ctx.groups[group].has_locks() && lock_set.keys().all(|key| is_there(key))
        })
    }

    /// Keeps writes from the known keys while a pass runs on a thread, if some have come between
    /// before.
    pub(super) fn latch_if_contended(&mut self, work: &mut Work<'_>) {
        if !work.queues.get(self.queue).lock_set.is_empty()
            || self.batch.iter().any(|command| command.conflicts > 0)
        {
            self.latch(&[], work.ctx);
        }
    }

    /// Latches these keys, and all that are known.
    fn latch(&mut self, keys: &[Box<[u8]>], ctx: &mut Context) {
        if let Some(group) = self.led_shard(ctx) {
            let Reading { known, own, .. } = &mut self.reading;
            let first = std::mem::replace(&mut own.latched_count, known.len());
            let keys = keys.iter().chain(known[first..].keys()).map(|key| &**key);
            let now = ctx.ticks;
            ctx.groups[group].latch(self.id, keys, now);
            self.latched = Some(group);
        }
    }

    /// The entry of the attempt must be proposed in the same step, ahead of the writes that wait.
    pub(super) fn unlatch(&mut self, ctx: &mut Context) {
        if let Some(group) = self.latched.take().filter(|&it| ctx.groups.contains(it)) {
            ctx.groups[group].unlatch(self.id);
            ctx.groups.mark(group);
        }
    }
}
