//! One core: handles events, gives groups their turns, and hands out effects.
//!
//! [`Context`] has the shared state. A part with state of its own keeps it private, and gets the
//! context with each call. Modules import only those on lower floors, which `ARCHITECTURE.md`
//! lists. Only a method of [`Core`] joins parts, wherever it stands.

mod admission;
mod blocking;
mod cluster;
mod context;
mod control;
mod coordinator;
mod delays;
mod drain;
mod eager;
mod events;
mod groups;
mod guards;
mod holds;
#[cfg(any(test, feature = "testing"))]
pub(crate) mod inspect;
mod leaders;
mod lookahead;
pub(crate) mod maintenance;
mod memory_reports;
mod outages;
mod outgoing;
mod peer_table;
mod pending_reads;
mod proposal;
mod reads;
mod removed_jobs;
mod repair;
mod reply_size;
mod requests;
mod rounds;
pub(crate) mod space;
mod stalls;
mod start;
mod stats;
mod status;
mod tick;
mod upgrade;
mod values;

pub use self::events::Barrier;
pub use self::space::disk_space::SpaceGauge;

pub use self::reply_size::ReplySize;
pub use self::stalls::Stall;

use std::collections::VecDeque;
use std::mem;

use ahash::RandomState;
use coracle_raft::{BatchSeq, GroupId, NodeId, Ready};

use crate::api::peer::PeerMessage;
use crate::api::stats::CoreStats;
use crate::command::documents::Document;
use crate::core::blocking::Blocking;
use crate::core::cluster::controller::Controller;
use crate::core::cluster::failover::Failover;
use crate::core::cluster::gossip::Gossip;
use crate::core::cluster::moves::Moves;
use crate::core::cluster::replica_admission::ReplicaAdmission;
use crate::core::cluster::replicas::Absent;
use crate::core::cluster::split::state::Split;
use crate::core::context::{Context, Memos};
use crate::core::coordinator::Coordinator;
use crate::core::delays::Delays;
use crate::core::eager::state::Eager;
use crate::core::eager::withheld::Withheld;
use crate::core::events::{Feeds, Source};
use crate::core::holds::Holds;
use crate::core::leaders::leadership::Leaderships;
use crate::core::leaders::time;
use crate::core::lookahead::Lookahead;
use crate::core::maintenance::checkpoint::Checkpoints;
use crate::core::maintenance::gc::Gc;
use crate::core::maintenance::replay::Replay;
use crate::core::memory_reports::MemoryReports;
use crate::core::outgoing::Outgoing;
use crate::core::peer_table::PeerTable;
use crate::core::pending_reads::PendingReads;
use crate::core::reads::open_shares::OpenShares;
use crate::core::reads::spanning_reads::SpanningReads;
use crate::core::repair::entry_repair::EntryRepairs;
use crate::core::repair::scrub::Scrub;
use crate::core::repair::value_lending::ValueLending;
use crate::core::repair::value_repair::ValueRepairs;
use crate::core::requests::deposed::RetiredTermEnds;
use crate::core::requests::forward::{Forwards, Parked};
use crate::core::requests::forwarded_batch::ForwardedBatches;
use crate::core::requests::keyspace::Keyspace;
use crate::core::requests::pipeline::Pipelines;
use crate::core::requests::tagged_writes::TaggedWrites;
use crate::core::rounds::lease::Promises;
use crate::core::rounds::read_rounds::ReadRounds;
use crate::core::space::disk_space;
use crate::core::stalls::Stalls;
use crate::core::start::Replicas;
use crate::events::EventList;
use crate::group::Group;
use crate::group::polls::HeldPolls;
use crate::group::time::clocks::Clocks;
use crate::group::turn::{Tally, ValueWait};
use crate::recovery::Recovery;
use crate::request::{Origin, Outbox};
use crate::snapshot::pace::SnapshotPace;
use crate::store::DropQueue;
use crate::values::cache::Cache;
use crate::{ClientId, CoreAddr, CoreConfig, DiskRoom, DiskSpace, Input};

/// The state machine of one core. See the crate documentation for the contract.
pub struct Core {
    ctx: Context,
    pipelines: Pipelines,
    withheld: Withheld,
    forwarded_batches: ForwardedBatches,
    forwards: Forwards,
    tagged: TaggedWrites,
    retired_term_ends: RetiredTermEnds,
    parked: Parked,
    keyspace: Keyspace,
    spanning_reads: SpanningReads,
    shares: OpenShares,
    coordinator: Coordinator,
    blocking: Blocking,
    holds: Holds,
    feeds: Feeds,
    event_source: Source,
    leaderships: Leaderships,
    controller: Controller,
    gossip: [Gossip; Document::ALL.len()],
    failover: Failover,
    stalls: Stalls,
    moves: Moves,
    commit_marks: leaders::voters::CommitMarks,
    replica_admission: ReplicaAdmission,
    absent: Absent,
    split: Split,
    checkpoints: Checkpoints,
    gc: Gc,
    rebuild: maintenance::rebuild::Rebuild,
    replay: Replay,
    scrub: Scrub,
    value_repairs: ValueRepairs,
    value_lending: ValueLending,
    entry_repairs: EntryRepairs,
    /// The rate limit of snapshots to followers.
    pace: SnapshotPace,
    /// Batches on their way to the disk and the groups that are in them.
    writing: VecDeque<(BatchSeq, Vec<GroupId>)>,
    /// The work on collections at the end of the last drain.
    work_at_drain: u64,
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
    pub fn new(mut config: CoreConfig, mut recovery: Recovery) -> Self {
        if let Err(error) = config.validate() {
            panic!("{error}");
        }
        let (addr, seed, count) = (config.addr, config.seed, config.map.shard_count() + 1);
        let hasher = RandomState::with_seeds(seed, 0x5EED, seed.rotate_left(32), 7);
        let Replicas { groups, absent, state, split, checkpoints_owed } =
            Replicas::new(&mut config, &mut recovery, &hasher);
        let divergences = groups.iter().filter_map(Group::remembered).collect();
        let (replay, mut delays) = (Replay::new(&groups), Delays::default());
        delays.own.is_replaying = replay.is_long(&groups);
        let buckets = groups.iter().flat_map(|group| group.store.buckets());
        let highest_tag = buckets.map(|bucket| bucket.highest_tag()).max().unwrap_or(0);
        let mut ctx = Context {
            ticks: 0,
            clocks: Clocks::new(addr.node, &config.map),
            peers: PeerTable::new(&config, hasher.clone()),
            delays,
            space: DiskSpace::Ample,
            room: DiskRoom::AMPLE,
            short_of_space_at: None,
            is_disk_nearly_full: false,
            is_frozen: false,
            split_pause: None,
            split_due_until: None,
            writes: [0; 2],
            fallen_behind: Default::default(),
            consent: Default::default(),
            has_stalled: false,
            has_notifications: false,
            hold_policy: Default::default(),
            memory_reports: MemoryReports::default(),
            next_batch: BatchSeq::new(1),
            eager: Eager::default(),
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
            tally: Tally { highest_tag, ..Tally::default() },
            groups,
            config,
        };
        ctx.groups.are_eager = ctx.eager.review(&ctx.config.map, addr);
        ctx.update_hold_policy();
        ctx.update_signal_readers();
        Self {
            pipelines: Pipelines::default(),
            forwarded_batches: ForwardedBatches::new(hasher.clone()),
            coordinator: Coordinator::new(hasher.hash_one(addr), addr.node),
            forwards: Forwards::new(ctx.config.random("forwards"), hasher),
            tagged: TaggedWrites::new(&ctx.config),
            retired_term_ends: RetiredTermEnds::default(),
            parked: Parked::default(),
            withheld: Withheld::default(),
            keyspace: Keyspace::new(&ctx.config),
            spanning_reads: SpanningReads::default(),
            shares: OpenShares::default(),
            blocking: Blocking::default(),
            holds: Holds::new(&ctx.config),
            feeds: Feeds::default(),
            event_source: Source::new(),
            leaderships: Leaderships::new(count),
            controller: Controller::default(),
            gossip: Document::ALL.map(Gossip::new),
            failover: Failover::default(),
            stalls: Stalls::default(),
            moves: Moves::default(),
            commit_marks: Default::default(),
            replica_admission: ReplicaAdmission::default(),
            absent,
            split,
            checkpoints: Checkpoints::new(&recovery, checkpoints_owed),
            gc: Gc::default(),
            rebuild: Default::default(),
            replay,
            scrub: Scrub::new(seed, &ctx.groups),
            value_repairs: ValueRepairs::new(seed.rotate_left(17)),
            value_lending: ValueLending::default(),
            entry_repairs: EntryRepairs::new(seed.rotate_left(23)),
            pace: SnapshotPace::default(),
            writing: VecDeque::new(),
            work_at_drain: 0,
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
            Input::Tick { at } => self.tick(at),
            Input::Request(request) => self.request(request),
            Input::ClientGone(client) => self.client_gone(client),
            Input::Layout(map) => self.replace_layout(map),
            Input::Peer { from, message } => self.peer(from, message),
            Input::PeerLinked { to, level } => {
                self.ctx.peers.note_level(to, level);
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
        let oldest = self.oldest_value().filter(|&oldest| oldest < before);
        oldest.is_some_and(|oldest| self.gc_step_in(oldest, bytes))
    }

    /// Says that no more records go to the segments before this one. Otherwise the core learns
    /// that only from its next record, which a full disk may not allow.
    pub fn note_active_segment(&mut self, segment: u64) {
        self.ctx.newest_segment = segment.max(self.ctx.newest_segment);
    }

    /// As [`Core::gc_step`], in any segment that is complete.
    pub fn gc_step_in(&mut self, segment: u64, bytes: usize) -> bool {
        self.gc.step(&mut self.ctx, &self.value_repairs, segment, bytes)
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
        if self.absent.has_unwritten() || self.split.is_repeated {
            return 0;
        }
        self.checkpoints.step(&mut self.ctx, bytes_budget)
    }

    /// Whether checkpoints should be written soon: until two hold the groups of a split, a start
    /// has to repeat that, and the whole group cannot leave this core.
    pub const fn owes_checkpoint(&self) -> bool {
        self.checkpoints.owed > 0
    }

    /// Drops what has not begun for this client.
    fn client_gone(&mut self, client: ClientId) {
        self.ctx.out.room.set_gate(client, None);
        self.forget_waiter(client);
        self.forget_holds(client);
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
            Core::new(config, Recovery::new(map.clone(), addr(1, 0))).scratch.read_context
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
