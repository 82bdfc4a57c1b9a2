//! One core: handles events, gives groups their turns, and hands out effects.
//!
//! [`Context`] has the shared state. A part with state of its own keeps it private, and gets the
//! context with each call. The folders are `requests` (the path of a command), `reads`, `values`,
//! `coordinator` (transactions), `blocking`, `events`, `cluster`, `maintenance` and `repair`.

mod blocking;
mod cluster;
mod context;
mod coordinator;
mod delays;
mod events;
mod groups;
#[cfg(any(test, feature = "testing"))]
pub(crate) mod inspect;
mod lookahead;
pub(crate) mod maintenance;
mod memory_reports;
mod outages;
mod outgoing;
mod overlap;
mod peer_table;
mod reads;
mod removed_jobs;
mod repair;
mod requests;
mod stats;
mod status;
mod tick;
mod values;

pub use self::events::{Barrier, EventBatch};
pub use self::maintenance::disk_space::SpaceGauge;
pub use self::requests::reply_size::ReplySize;

use std::collections::VecDeque;
use std::mem;

use ahash::RandomState;
use coracle_raft::{BatchSeq, Drain, GroupId, NodeId, Raft, Ready, Role};

use crate::api::peer::PeerMessage;
use crate::api::stats::CoreStats;
use crate::command::documents::Document;
use crate::core::blocking::{Blocking, leader};
use crate::core::cluster::controller::Controller;
use crate::core::cluster::failover::Failover;
use crate::core::cluster::gossip::Gossip;
use crate::core::cluster::leadership::Leaderships;
use crate::core::cluster::moves::Moves;
use crate::core::cluster::replica_admission::ReplicaAdmission;
use crate::core::cluster::replicas::Absent;
use crate::core::cluster::time;
use crate::core::context::{Context, Memos};
use crate::core::coordinator::Coordinator;
use crate::core::delays::Delays;
use crate::core::events::{Feeds, Source};
use crate::core::groups::Groups;
use crate::core::lookahead::Lookahead;
use crate::core::maintenance::checkpoint::Checkpoints;
use crate::core::maintenance::gc::Gc;
use crate::core::maintenance::replay::Replay;
use crate::core::maintenance::{disk_space, log_release};
use crate::core::memory_reports::MemoryReports;
use crate::core::outgoing::Outgoing;
use crate::core::overlap::Overlap;
use crate::core::peer_table::PeerTable;
use crate::core::reads::leases::Promises;
use crate::core::reads::read_rounds::ReadRounds;
use crate::core::reads::spanning_reads::SpanningReads;
use crate::core::repair::entry_repair::EntryRepairs;
use crate::core::repair::scrub::Scrub;
use crate::core::repair::value_lending::ValueLending;
use crate::core::repair::value_repair::ValueRepairs;
use crate::core::requests::deposed::RetiredTermEnds;
use crate::core::requests::forward::{Forwards, Parked};
use crate::core::requests::forwarded_batch::ForwardedBatches;
use crate::core::requests::keyspace::Keyspace;
use crate::core::requests::lanes::Pipelines;
use crate::core::requests::tagged_writes::TaggedWrites;
use crate::core::values::pending_reads::PendingReads;
use crate::core::values::value_writer;
use crate::events::EventList;
use crate::group::Group;
use crate::group::clocks::Clocks;
use crate::group::polls::HeldPolls;
use crate::group::turn::{OpenBatch, Tally, Turn, ValueWait};
use crate::recovery::Recovery;
use crate::request::{Origin, Outbox};
use crate::snapshot::pace::SnapshotPace;
use crate::snapshot::state_queue::StateQueue;
use crate::store::{DropQueue, prefetch};
use crate::values::cache::Cache;
use crate::{ClientId, CoreAddr, CoreConfig, DiskSpace, Effects, Input, LogWriter, ShortScripts};

/// Groups whose next entries are prefetched at once: the data must still be in the CPU cache when
/// the last of them applies its own.
const GROUPS_AHEAD: usize = 8;

/// The state machine of one core. See the crate documentation for the contract.
pub struct Core {
    ctx: Context,
    pipelines: Pipelines,
    overlap: Overlap,
    forwarded_batches: ForwardedBatches,
    forwards: Forwards,
    tagged: TaggedWrites,
    retired_term_ends: RetiredTermEnds,
    parked: Parked,
    keyspace: Keyspace,
    spanning_reads: SpanningReads,
    coordinator: Coordinator,
    blocking: Blocking,
    feeds: Feeds,
    event_source: Source,
    leaderships: Leaderships,
    controller: Controller,
    gossip: [Gossip; Document::ALL.len()],
    failover: Failover,
    moves: Moves,
    replica_admission: ReplicaAdmission,
    absent: Absent,
    checkpoints: Checkpoints,
    gc: Gc,
    replay: Replay,
    scrub: Scrub,
    value_repairs: ValueRepairs,
    value_lending: ValueLending,
    entry_repairs: EntryRepairs,
    /// The rate limit of snapshots to followers.
    pace: SnapshotPace,
    /// Batches on their way to the disk and the groups that are in them.
    writing: VecDeque<(BatchSeq, Vec<GroupId>)>,
    scratch: Scratch,
}

/// Buffers that the turns of all groups reuse.
struct Scratch {
    visiting: Vec<GroupId>,
    ready: Ready,
    /// The newest read context.
    read_context: u64,
    values_wanted: Vec<ValueWait>,
    events: EventList,
}

impl Core {
    /// A core in the state that was recovered from its log. Panics if `config` does not pass
    /// [`CoreConfig::validate`].
    pub fn new(config: CoreConfig, mut recovery: Recovery) -> Self {
        if let Err(error) = config.validate() {
            panic!("{error}");
        }
        let damaged = recovery.damaged();
        let (addr, seed, count) = (config.addr, config.seed, config.map.group_count() + 1);
        let hasher = RandomState::with_seeds(seed, 0x5EED, seed.rotate_left(32), 7);
        let (mut groups, mut absent, mut state) =
            (Groups::new(count), Absent::default(), StateQueue::default());
        for id in config.map.groups_for(addr) {
            if let Some(absence) = recovery.absence(id) {
                absent.insert(id, absence);
                continue;
            }
            let (log, found) = recovery.take(id, damaged.contains_key(&id), &hasher);
            state.keep_base(id, log.base, &log.membership);
            groups.insert(Group::new(id, Raft::new(config.raft(id), log), found, hasher.clone()));
        }
        let divergences = groups.iter().filter_map(Group::remembered).collect();
        let (replay, mut delays) = (Replay::new(&groups), Delays::default());
        delays.own.is_replaying = replay.is_long(&groups);
        let ctx = Context {
            ticks: 0,
            clocks: Clocks::new(addr.node, &config.map),
            peers: PeerTable::new(&config, hasher.clone()),
            delays,
            space: DiskSpace::Ample,
            short_of_space_at: None,
            has_stalled: false,
            has_notifications: false,
            protected: Default::default(),
            memory_reports: MemoryReports::default(),
            next_batch: BatchSeq::new(1),
            persisted_batch: BatchSeq::default(),
            newest_segment: recovery.newest_segment(),
            state,
            cache: Cache::new(config.value_cache_bytes_max, hasher.clone()),
            reads: PendingReads::new(hasher.clone()),
            drops: DropQueue::default(),
            out: Outbox::default(),
            outgoing: Outgoing::new(divergences),
            read_rounds: ReadRounds::new(&config.map, config.random("read rounds")),
            polls: HeldPolls::default(),
            promises: Promises::default(),
            memos: Memos::default(),
            counters: CoreStats::default(),
            tally: Tally::default(),
            groups,
            config,
        };
        Self {
            pipelines: Pipelines::new(hasher.clone()),
            forwarded_batches: ForwardedBatches::new(hasher.clone()),
            coordinator: Coordinator::new(hasher.hash_one(addr), addr.node),
            forwards: Forwards::new(ctx.config.random("forwards"), hasher),
            tagged: TaggedWrites::new(&ctx.config),
            retired_term_ends: RetiredTermEnds::default(),
            parked: Parked::default(),
            overlap: Overlap::default(),
            keyspace: Keyspace::new(&ctx.config),
            spanning_reads: SpanningReads::default(),
            blocking: Blocking::default(),
            feeds: Feeds::default(),
            event_source: Source::new(),
            leaderships: Leaderships::new(count),
            controller: Controller::default(),
            gossip: Document::ALL.map(Gossip::new),
            failover: Failover::default(),
            moves: Moves::default(),
            replica_admission: ReplicaAdmission::default(),
            absent,
            checkpoints: Checkpoints::new(&recovery),
            gc: Gc::default(),
            replay,
            scrub: Scrub::new(seed, &ctx.groups),
            value_repairs: ValueRepairs::new(seed.rotate_left(17)),
            value_lending: ValueLending::default(),
            entry_repairs: EntryRepairs::new(seed.rotate_left(23)),
            pace: SnapshotPace::default(),
            writing: VecDeque::new(),
            scratch: Scratch {
                visiting: Vec::new(),
                ready: Ready::default(),
                // A late answer to a read of this core's earlier life must not fit one of this
                // life. Room for counting is left below the numbers that consensus uses itself.
                read_context: seed >> 2,
                values_wanted: Vec::new(),
                events: EventList::recording(),
            },
            ctx,
        }
    }

    /// Takes one event. Its effects come out of the next [`Core::drain`].
    pub fn handle(&mut self, input: Input) {
        match input {
            Input::Boot(boot) => self.ctx.clocks.boot(boot),
            Input::Tick { at } => self.tick(at),
            Input::Request(request) => self.request(request),
            Input::ClientGone(client) => self.client_gone(client),
            Input::Layout(map) => self.replace_layout(map),
            Input::Peer { from, message } => self.peer(from, message),
            Input::PeerVersion { to, version } => {
                self.ctx.peers.note_version(to, version);
                self.ctx.update_signal_readers();
                time::tell_times(&mut self.ctx, Some(to));
                self.controller.linked(&mut self.ctx, to);
                self.gossip.iter().for_each(|gossip| gossip.linked(&mut self.ctx, to));
                self.failover.tell(&mut self.ctx, to);
            }
            Input::PeerStart { node, start } => {
                self.ctx.delays.note_start(node, start);
                self.controller.on_start(node, start);
            }
            Input::PeerLost(addr) => self.peer_lost(addr),
            Input::Persisted(batch) => self.persisted(batch),
            Input::Space(space) => disk_space::space_changed(&mut self.ctx, space),
            Input::ValueRead { id, record } => self.value_read(id, record),
            Input::Scanned { scan, records, next } => {
                self.gc.scanned(&mut self.ctx, scan, records, next);
            }
            Input::Checkpointed { number, result } => {
                self.checkpoints.finished(&mut self.ctx, number, result);
            }
            Input::JobDone(done) => self.job_done(done),
            Input::EntriesLoaded { group, first, entries } => {
                self.entry_repairs.entries_loaded(&mut self.ctx, group, first, entries);
            }
        }
        // A read whose value this disk did not give goes on before those that come later.
        if !self.ctx.out.retries.is_empty() {
            self.retry_all();
        }
    }

    /// Takes the messages of one frame, each as [`Input::Peer`]. That is faster than one by one.
    pub fn handle_messages(&mut self, from: CoreAddr, messages: Vec<PeerMessage>) {
        let mut messages = messages.into_iter();
        let group_at = |rest: &[PeerMessage], at: usize| match rest.get(at) {
            Some(PeerMessage::Raft { group, .. }) => Some(*group),
            _ => None,
        };
        let first = [0, 1].map(|at| group_at(messages.as_slice(), at));
        let mut ahead = Lookahead::new(&self.ctx.groups, first);
        while let Some(message) = messages.next() {
            ahead.advance(&self.ctx.groups, group_at(messages.as_slice(), 1));
            self.handle(Input::Peer { from, message });
        }
    }

    /// Retries the commands that groups have handed back.
    fn retry_all(&mut self) {
        for task in mem::take(&mut self.ctx.out.retries) {
            self.retry(task, None);
        }
    }

    /// Appends records to the log, and hands out what else is to be done. `effects` should be
    /// empty; it is appended to.
    pub fn drain(&mut self, mode: Drain, log: &mut dyn LogWriter, effects: &mut Effects) {
        self.drain_with(mode, log, None, effects);
    }

    /// As [`Core::drain`], and runs short scripts at once instead of handing them out as jobs. Only
    /// a core that has `scripts` sends scripts to their leaders, or runs those of other cores.
    pub fn drain_with(
        &mut self,
        mode: Drain,
        log: &mut dyn LogWriter,
        scripts: Option<&mut dyn ShortScripts>,
        effects: &mut Effects,
    ) {
        self.advance_clients();
        self.send_for_waiters();
        self.send_for_feeds();
        self.begin_batches(scripts);
        self.ctx.drop_flushed();
        if mode == Drain::All {
            value_writer::write_out(&mut self.ctx);
            self.ctx.tally.unbatched_bytes = 0;
        }
        let mut batch = OpenBatch {
            log,
            number: self.ctx.next_batch,
            count: 0,
            newest_segment: self.ctx.newest_segment,
            next_checkpoint: self.checkpoints.newest + 1,
            level: self.ctx.config.map.level(),
            deferred: self.overlap.begin_batch(mode),
        };
        if mode == Drain::All {
            self.absent.write(&mut batch, &mut effects.deleted);
        }
        let mut wrote = Vec::new();
        let mut visiting = mem::take(&mut self.scratch.visiting);
        self.ctx.groups.take_dirty(mode, &mut visiting);
        for &id in visiting.iter().take(GROUPS_AHEAD) {
            self.ctx.groups[id].prefetch_for_turn();
        }
        for (i, &id) in visiting.iter().enumerate() {
            if i % GROUPS_AHEAD == 0 {
                self.look_ahead(&visiting[i..], mode, batch.log);
            }
            if let Some(&later) = visiting.get(i + GROUPS_AHEAD) {
                self.ctx.groups[later].prefetch_for_turn();
            }
            if self.visit(id, mode, &mut batch, effects) {
                wrote.push(id);
            }
        }
        self.overlap.write(&mut batch, &mut self.ctx.groups);
        visiting.clear();
        self.scratch.visiting = visiting;
        if mode == Drain::All && !self.ctx.state.is_empty() {
            self.write_state(&mut batch);
        }
        self.ctx.newest_segment = batch.newest_segment;
        if batch.count > 0 {
            assert!(effects.batch.is_none(), "the effects of the last drain are not executed");
            effects.batch = Some(batch.number);
            self.writing.push_back((batch.number, wrote));
            self.ctx.delays.write_began(self.ctx.clocks.boot_ms());
            self.ctx.next_batch = batch.number.next();
            self.ctx.counters.batches += 1;
        }
        leader::answer_polls(&mut self.ctx);
        self.advance_spanning_reads();
        self.send_outcomes(effects);
        effects.disconnects.append(&mut self.blocking.disconnects);
        self.coordinator.hand_out(effects);
        effects.checkpoint.append(&mut self.checkpoints.work);
        effects.values_from = self.checkpoints.values_from.take().or(effects.values_from);
        effects.scan = self.gc.wanted.take().or(effects.scan);
        effects.configuration = self.controller.take_due().or(effects.configuration.take());
        self.ctx.hand_out(effects);
    }

    /// Whether [`Core::drain`] in this mode would have something to hand out or to do.
    pub fn has_pending(&self, mode: Drain) -> bool {
        self.pipelines.are_ready()
            || self.blocking.has_unsent()
            || self.feeds.are_due()
            || self.ctx.has_effects()
            || self.coordinator.has_pending()
            || !self.checkpoints.work.is_empty()
            || self.checkpoints.values_from.is_some()
            || self.gc.wanted.is_some()
            || self.controller.is_due()
            || (mode == Drain::All && (!self.ctx.state.is_empty() || self.absent.has_unwritten()))
            || self.ctx.groups.need_turns(mode)
    }

    /// Asks the leader of `group`, if it is here, to hand leadership to `to`. Returns whether
    /// the transfer has begun.
    pub fn transfer_leadership(&mut self, group: GroupId, to: NodeId) -> bool {
        let Some(here) = self.ctx.groups.get_mut(group) else { return false };
        let began = here.raft.transfer_leadership(to).is_ok();
        self.ctx.groups.mark(group);
        began
    }

    /// Transfers every leadership here to the most up-to-date follower, because the node is about
    /// to stop. Returns the number of leaderships still here that another replica could take; call
    /// it once per tick until that is 0. Those that no replica can take stay.
    pub fn resign(&mut self) -> usize {
        self.leaderships.resign(&mut self.ctx)
    }

    /// One step of garbage collection: reads about `bytes` more of the oldest segment with values,
    /// if it is before segment `before`, and moves the live ones. Returns whether it did anything:
    /// not while a part is being read, or much is being moved.
    pub fn gc_step(&mut self, before: u64, bytes: usize) -> bool {
        self.gc.step(&mut self.ctx, &self.value_repairs, before, bytes)
    }

    /// Goes on with the checkpoint, or begins one: takes about `bytes_budget` bytes of sections,
    /// some hundred keys more at most, and hands out those that are whole with the next
    /// [`Core::drain`]. Returns about how many bytes it took, with the collections of those
    /// sections: none while what was handed out last is still to be finished, nor while a replica
    /// here has forgotten what it promised and has not been told.
    ///
    /// To be called at the pace at which the log is to be recycled; never needed for safety.
    pub fn checkpoint_step(&mut self, bytes_budget: usize) -> usize {
        // A file without a deleted replica must not be finished before the log says that it is
        // gone.
        if self.absent.has_unwritten() {
            return 0;
        }
        self.checkpoints.step(&mut self.ctx, bytes_budget)
    }

    /// The number of the newest read context.
    #[cfg(test)]
    pub(crate) const fn read_context(&self) -> u64 {
        self.scratch.read_context
    }

    /// Prefetches the groups that are visited next, takes what is committed in them, and looks for
    /// its keys.
    fn look_ahead(&mut self, next: &[GroupId], mode: Drain, log: &dyn LogWriter) {
        let next = &next[..next.len().min(GROUPS_AHEAD)];
        let Context { groups, out, tally, .. } = &mut self.ctx;
        for &id in next {
            groups[id].prefetch_queues();
        }
        if mode == Drain::All && next.iter().any(|&id| groups[id].raft.needs_drain(mode)) {
            log.prefetch(next);
        }
        for &id in next {
            groups[id].prefetch_payloads();
        }
        for &id in next {
            groups[id].take_committed(out, tally);
        }
        prefetch(next.iter().flat_map(|&id| groups[id].coming()));
    }

    /// Visits one group; returns whether it has something in this batch.
    fn visit(
        &mut self,
        id: GroupId,
        mode: Drain,
        batch: &mut OpenBatch<'_>,
        effects: &mut Effects,
    ) -> bool {
        let records_before = batch.count;
        let group = &mut self.ctx.groups[id];
        group.set_dirty(false);
        // Ahead of its turn, in which consensus forgets entries that are applied.
        if let Some((before, leadership)) = group.take_leadership_change() {
            self.ctx.read_rounds.next_epoch();
            leader::release_polls(&mut self.ctx, id);
            self.ctx.groups.change_reads(id, |it| it.give_up_follower_reads(&mut self.ctx.out));
            self.leadership_changed(id, before, leadership, effects);
        }
        let could_stamp = self.ctx.groups[id].can_stamp();
        let Context {
            groups,
            clocks,
            out,
            outgoing,
            tally,
            polls,
            cache,
            state,
            drops,
            config,
            ticks,
            ..
        } = &mut self.ctx;
        let Scratch { ready, read_context, values_wanted, events, .. } = &mut self.scratch;
        let mut turn = Turn {
            mode,
            log: batch,
            clocks,
            ready,
            contexts: read_context,
            effects,
            out,
            signals: outgoing.signals(),
            tally,
            polls,
            cache,
            values_wanted,
            events,
            state,
            drops,
            pace: &mut self.pace,
            map: &config.map,
            tick: *ticks,
        };
        groups.change(id, |group| group.turn(&mut turn));
        let has_time_now = !could_stamp && groups[id].can_stamp();
        if !values_wanted.is_empty() {
            self.ctx.reads.want_all(id, values_wanted);
        }
        self.event_source.after_turn(&mut self.ctx, id);
        if self.ctx.groups[id].has_commands_to_release() {
            self.release_held(id);
        }
        if has_time_now {
            // Those with times to live have waited for it.
            self.retry_parked(id);
        }
        let group = &self.ctx.groups[id];
        if group.has_pieces_to_finish() {
            self.coordinator.note_finishing(id);
        }
        if group.needs_turn(Drain::Urgent) {
            self.ctx.groups.mark(id);
        } else if group.raft.needs_drain(Drain::All) {
            self.ctx.groups.mark_for_batch(id);
        }
        batch.count > records_before
    }

    /// Adds what waits for the next batch beside the entries of groups.
    fn write_state(&mut self, batch: &mut OpenBatch<'_>) {
        let writes = self.ctx.state.has_records() || batch.count > 0;
        // What holds nothing new waits for the batches before it.
        let last = BatchSeq::new(batch.number.get() - 1);
        let number = if writes { batch.number } else { last };
        let relocated = self.ctx.state.flush(number, &mut |record| batch.append(record));
        for (relocation, location) in relocated {
            if let Some(value) = value_writer::relocated(&mut self.ctx, relocation, location) {
                self.value_repairs.relocated(&mut self.ctx, value);
            }
        }
        if !writes && self.writing.is_empty() {
            log_release::state_persisted(&mut self.ctx, last);
        }
    }

    fn persisted(&mut self, batch: BatchSeq) {
        self.ctx.persisted_batch = self.ctx.persisted_batch.max(batch);
        self.checkpoints.settle(&self.ctx);
        self.absent.persisted(batch);
        while let Some((number, groups)) = self.writing.pop_front_if(|(it, _)| *it <= batch) {
            self.ctx.delays.write_ended(self.ctx.clocks.boot_ms());
            let mut coming = groups.iter().copied();
            let first = [coming.next(), coming.next()];
            let mut ahead = Lookahead::new(&self.ctx.groups, first);
            for &id in &groups {
                let Context { groups, outgoing, config, .. } = &mut self.ctx;
                ahead.advance(groups, coming.next());
                let raft = &mut groups[id].raft;
                raft.persisted(number);
                // That is all that a follower has to do, so it needs no turn.
                if raft.role() == Role::Follower {
                    raft.take_messages().for_each(|it| outgoing.send_raft(&config.map, id, it));
                }
                groups.mark_as_needed(id);
            }
        }
        log_release::state_persisted(&mut self.ctx, batch);
    }

    /// Drops what has not begun for this client.
    fn client_gone(&mut self, client: ClientId) {
        self.ctx.out.room.set_gate(client, None);
        self.forget_waiter(client);
        let generation = self.pipelines.forget(client);
        let is_its = |origin| match origin {
            Origin::Client(command) => (command.client, command.generation) == (client, generation),
            _ => false,
        };
        self.parked.forget(is_its);
        self.keyspace.forget(is_its);
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::{addr, map_of};
    use crate::{Core, CoreConfig, Recovery};

    /// A restarted replica numbers its reads again, far from those of its earlier life: a late
    /// answer to one of those must not confirm a read of this life (RB4).
    #[test]
    fn two_lives_of_a_core_number_their_reads_apart() {
        let map = map_of(3, 1, 8, 1);
        let first_context = |seed| {
            let config = CoreConfig { seed, ..CoreConfig::new(addr(1, 0), map.clone()) };
            Core::new(config, Recovery::new(map.clone(), addr(1, 0))).read_context()
        };
        assert_ne!(first_context(11 << 32), first_context(12 << 32));
    }

    /// Otherwise a leader takes the groups in which an earlier life followed it for those of this
    /// one, and counts answers that confirm nothing.
    #[test]
    fn two_lives_of_a_core_number_their_epochs_apart() {
        let map = map_of(3, 1, 8, 1);
        let first_epoch = |seed| {
            let config = CoreConfig { seed, ..CoreConfig::new(addr(1, 0), map.clone()) };
            Core::new(config, Recovery::new(map.clone(), addr(1, 0))).ctx.read_rounds.epoch()
        };
        let mut epochs: Vec<u64> = (0..50).map(first_epoch).collect();
        epochs.sort_unstable();
        assert!(epochs.windows(2).all(|pair| pair[1] - pair[0] > 1 << 32), "{epochs:?}");
    }
}
