//! The event loop of a member: completions, messages and calls in, one turn of Raft, I/O operations
//! out. The application's code runs on this thread only during startup.

mod applier;
mod changes;
mod commands;
mod commits;
mod conflicts;
mod context;
mod first_start;
mod reads;
mod steps;
mod transfers;

use std::collections::BTreeSet;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use coracle_driver::Loaded;
use coracle_engine::PeerMessage;
use coracle_raft::{Body, Drain, HardState, Message, NodeId, Ready};
use coracle_ring::{Backend, Event, Ring, RingConfig, Waker};

use self::applier::Applier;
use self::changes::Changes;
use self::commands::Commands;
use self::commits::Commits;
use self::conflicts::Conflicts;
use self::context::Context;
use self::first_start::FirstStart;
use self::reads::Reads;
use self::steps::Steps;
use self::transfers::Transfers;
use crate::error::{Error, Failure};
use crate::machine::StateMachine;
use crate::network::Network;
use crate::options::{Options, TICK};
use crate::protocol::{Content, Note};
use crate::request::Request;
use crate::status::{MemberStatus, Role, Status};
use crate::store::directory::{Directory, LOG, SNAPSHOT};
use crate::store::log::Log;
use crate::store::recovery;
use crate::store::state::State;

const REQUESTS_PER_TURN: usize = 4096;
/// How long a member that stops waits for its last writes.
const SETTLE_PATIENCE: Duration = Duration::from_secs(5);

pub(crate) struct Member<S: StateMachine> {
    ring: Ring,
    reads: Reads,
    commands: Commands<S::Output>,
    changes: Changes,
    steps: Steps,
    commits: Commits,
    conflicts: Conflicts,
    first_start: FirstStart,
    context: Context,
    log: Log,
    applier: Applier<S>,
    transfers: Transfers,
    tick_at: Instant,
    heartbeat_at: Instant,
    /// The leader at the last tick.
    leader: Option<NodeId>,
    stop_by: Option<Instant>,
    has_handed_over: bool,
    /// Dropped last: the lock outlasts all threads that write.
    directory: Directory,
}

impl<S: StateMachine> Member<S> {
    pub(crate) fn open(options: Options, state: Arc<State<S>>) -> Result<Self, Failure> {
        let sizes = RingConfig { entries: 256, ..RingConfig::default() };
        let ring = if options.tries_io_uring {
            Ring::new(sizes)
        } else {
            Ring::with_backend(sizes, Backend::Epoll)
        };
        let mut ring = ring.map_err(|error| Failure::system("set up I/O", error))?;
        tracing::info!("I/O goes through {}", ring.backend());
        let directory = Directory::lock(&options)?;
        directory.check_not_forked()?;
        let found = recovery::inspect(&directory, &options, &state)?;
        let mut network = Network::listen(&options, &mut ring)?;
        network.learn(&found.addresses);
        network.learn(&options.members);
        let log = Log::new(recovery::open_log(&directory, &options)?, ring.waker())?;
        let mut context = Context::new(options, found.recovered, found.founding, network);
        Ok(Self {
            reads: Reads::default(),
            commands: Commands::new(),
            changes: Changes::default(),
            steps: Steps::default(),
            commits: Commits::restore(log.wal().trailer(), &mut context.raft),
            conflicts: Conflicts::default(),
            first_start: FirstStart::new(context.now),
            applier: Applier::new(state, found.snapshot_bytes, &directory, &context, ring.waker())?,
            transfers: Transfers::new(directory.path(SNAPSHOT), ring.waker())?,
            tick_at: context.now,
            heartbeat_at: context.now,
            leader: None,
            stop_by: None,
            has_handed_over: false,
            ring,
            context,
            log,
            directory,
        })
    }

    pub(crate) fn waker(&self) -> Waker {
        self.ring.waker()
    }

    pub(crate) fn run(mut self, inbox: mpsc::Receiver<Request<S::Output>>) -> Result<(), Failure> {
        let served = self.serve(&inbox);
        inbox.try_iter().take(REQUESTS_PER_TURN).for_each(refuse);
        drop(inbox);
        let result = served.and_then(|()| self.settle());
        self.commands.stop();
        self.changes.stop(&self.context);
        result
    }

    fn serve(&mut self, inbox: &mpsc::Receiver<Request<S::Output>>) -> Result<(), Failure> {
        let mut events = Vec::new();
        while !self.may_stop() {
            self.wait(self.idle_time(), &mut events)?;
            events.drain(..).try_for_each(|event| self.handle_event(event))?;
            if self.context.raft.removed_in().is_some() {
                return Err(Failure::Removed);
            }
            self.conflicts.check(&self.context.raft, &self.directory)?;
            let requests = inbox.try_iter().take(REQUESTS_PER_TURN);
            requests.for_each(|request| self.handle_request(request));
            if self.context.now >= self.tick_at {
                self.tick()?;
            }
            if self.context.founding.is_some() {
                self.turn()?;
                let trailer = self.commits.trailer(&self.context.raft);
                self.log.set_trailer(trailer, self.stop_by.is_some());
            }
            self.log.submit(&mut self.ring)?;
            self.context.network.flush(&mut self.ring);
        }
        Ok(())
    }

    fn may_stop(&mut self) -> bool {
        let Some(deadline) = self.stop_by else { return false };
        if self.context.now >= deadline {
            return true;
        }
        if !self.commands.is_empty() {
            return false;
        }
        if self.steps.hand_over(&mut self.context) {
            self.has_handed_over = true;
            return false;
        }
        let Context { raft, network, .. } = &self.context;
        // A new leader has yet to hear which followers are able to vote.
        let has_followers = raft.progress().any(|(id, _)| network.is_connected(id));
        // The next leader may need this member's vote.
        !has_followers && (!self.has_handed_over || raft.leader().is_some())
    }

    fn settle(&mut self) -> Result<(), Failure> {
        let (deadline, mut events) = (self.context.now + SETTLE_PATIENCE, Vec::new());
        while self.log.settle() && self.context.now < deadline {
            self.log.submit(&mut self.ring)?;
            self.wait(TICK, &mut events)?;
            events.drain(..).try_for_each(|event| self.handle_event(event))?;
        }
        Ok(())
    }

    fn idle_time(&self) -> Duration {
        let raft = &self.context.raft;
        if raft.needs_drain(Drain::Urgent) {
            return Duration::ZERO;
        }
        let batch_in = self.log.next_batch_in(raft).filter(|_| raft.needs_drain(Drain::All));
        self.tick_at.saturating_duration_since(Instant::now()).min(batch_in.unwrap_or(TICK))
    }

    fn wait(&mut self, timeout: Duration, events: &mut Vec<Event>) -> Result<(), Failure> {
        let waited = self.ring.wait(Some(timeout), events);
        self.context.now = Instant::now();
        waited.map_err(|error| Failure::system("wait for I/O", error))
    }

    fn handle_event(&mut self, event: Event) -> Result<(), Failure> {
        match event {
            Event::Written { key, result, buf } => {
                if let Some(batch) = self.log.written(key, result, buf)? {
                    self.first_start.persisted(&mut self.context, &self.directory)?;
                    self.context.raft.persisted(batch);
                }
            }
            Event::Read { key, result, buf } => match self.log.read_done(key, result, buf) {
                Some(loaded) => self.handle_loaded(loaded)?,
                // A further read must start before the next event can release its segment.
                None => self.log.submit(&mut self.ring)?,
            },
            event => {
                for (from, message) in self.context.network.handle(event, &mut self.ring) {
                    match message {
                        PeerMessage::Raft { group, message }
                            if self.context.is_group(group) && message.from == from =>
                        {
                            self.handle_message(message);
                        }
                        PeerMessage::Control(payload) => self.handle_note(from, payload.bytes()),
                        _ => {}
                    }
                }
            }
        }
        Ok(())
    }

    fn handle_loaded(&mut self, Loaded { first, entries, .. }: Loaded) -> Result<(), Failure> {
        let raft = &mut self.context.raft;
        if let Err(reason) = &entries
            && raft.waits_for(first)
            && first > raft.base().index
        {
            return Err(Failure::damaged(&self.directory.path(LOG), reason));
        }
        self.applier.apply(raft.entries_loaded(first, entries), &self.context);
        Ok(())
    }

    fn handle_message(&mut self, mut message: Message) {
        if let Body::Append { round, .. } = message.body
            && !self.applier.has_room(&self.context)
        {
            // To the leader the entries are lost, and it sends them again later.
            message.body = Body::Heartbeat { commit: self.context.raft.commit(), round };
        }
        let (from, raft) = (message.from, &mut self.context.raft);
        let is_heartbeat = matches!(message.body, Body::Heartbeat { .. });
        raft.step(message);
        // A new member asks only once a leader counts it, or it would hear that it is none.
        if is_heartbeat && !raft.remembers() && raft.leader().is_none() {
            raft.ask_membership(from);
        }
    }

    fn handle_note(&mut self, from: NodeId, bytes: &[u8]) {
        let Some(note) = Note::decode(bytes) else { return };
        let context = &mut self.context;
        match note {
            Note::IsNew { start, members } => {
                self.first_start.handle_question(from, start, &members, context);
            }
            Note::New { asker_start, start } if asker_start == context.start => {
                self.first_start.handle_new(from, start, context);
            }
            Note::Founded(founding) if context.founding.is_none() => {
                self.first_start.decide(founding, HardState::FORGOTTEN, &mut self.log);
            }
            Note::Fit => self.steps.handle_fit(from, context),
            Note::Propose { group, term, payload } if context.is_group(group) => {
                let has_room = self.applier.has_room(context);
                self.commands.handle_proposal(from, term, payload, has_room, context);
            }
            Note::Declined { call, term } if call.start == context.start => {
                self.commands.handle_declined(call.number, term);
            }
            Note::Change { call, group, member, goal } if context.is_group(group) => {
                let step = self.steps.take(member, &goal, context);
                context.tell(from, &Note::Changed { call, step });
            }
            Note::Changed { call, step } if call.start == context.start => {
                self.changes.handle_step(call.number, step, context);
            }
            _ => {}
        }
    }

    fn handle_request(&mut self, request: Request<S::Output>) {
        let context = &mut self.context;
        match request {
            request if self.stop_by.is_some() => refuse(request),
            Request::Replicate(command, caller) => self.commands.push(&command, caller, context),
            Request::Read(caller) => self.reads.push(caller, context),
            Request::Change(id, goal, caller) => self.changes.push(id, goal, caller, context),
            Request::Status(reply) => drop(reply.send(self.status())),
            Request::Stop => self.stop_by = Some(context.now + context.options.election_timeout),
        }
    }

    fn tick(&mut self) -> Result<(), Failure> {
        // Ticks missed during a stall are skipped: catching up would start an election.
        self.tick_at = (self.tick_at + TICK).max(self.context.now + TICK / 2);
        if self.context.now >= self.heartbeat_at {
            self.heartbeat();
        }
        let context = &mut self.context;
        if context.founding.is_some() {
            context.raft.tick();
        }
        let (raft, leader) = (&context.raft, context.raft.leader());
        if std::mem::replace(&mut self.leader, leader) != leader {
            tracing::info!(leader = leader.map(NodeId::get), "the leader has changed");
        }
        // An uncommitted membership may be undone, and the list may be newer than the log.
        let mut needed = BTreeSet::from_iter(raft.membership().members());
        needed.extend(raft.membership_at(raft.commit()).members());
        if leader.is_none() || !raft.remembers() {
            needed.extend(context.network.peers());
        }
        context.network.tick(&needed, context.now, &mut self.ring);
        self.commands.expire(context);
        self.reads.tick(context);
        self.changes.tick(&self.steps, context);
        let wal = self.log.wal();
        self.transfers.compact(
            self.applier.newest,
            wal.bytes_from(wal.log_start().number()),
            context,
        );
        self.log.tick();
        Ok(())
    }

    /// Periodic work, once per heartbeat period.
    fn heartbeat(&mut self) {
        let context = &mut self.context;
        self.heartbeat_at = context.now + context.options.heartbeat_period;
        self.commands.resume();
        let raft = &mut context.raft;
        match raft.leader() {
            None if context.founding.is_none() => self.first_start.tick(context, &mut self.log),
            None if raft.membership().voters == [raft.node()]
                && raft.role() == coracle_raft::Role::Follower
                && raft.remembers() =>
            {
                raft.campaign();
            }
            // No leader talks to a member that was removed.
            None if raft.term().get() > 0 => {
                context.network.peers().into_iter().for_each(|peer| raft.ask_membership(peer));
            }
            Some(leader) if raft.remembers() => context.tell(leader, &Note::Fit),
            _ => {}
        }
    }

    fn turn(&mut self) -> Result<(), Failure> {
        let context = &mut self.context;
        self.applier.unsaved_bytes += self.log.take_overhead();
        self.applier.advance(&mut self.commands, context)?;
        if self.applier.has_room(context) && !self.applier.is_receiving() {
            self.commands.offer(context);
        }
        self.reads.ask(self.commands.take_commit_news(context), context);
        let ready = self.drain()?;
        let context = &mut self.context;
        let group = context.group();
        for message in ready.messages {
            for message in self.commits.probes(&message) {
                context.network.send(message.to, PeerMessage::Raft { group, message });
            }
            context.network.send(message.to, PeerMessage::Raft { group, message });
        }
        ready.reads.into_iter().for_each(|state| self.reads.handle_index(state));
        self.reads.serve(context.raft.applied_index());
        for piece in ready.snapshot_pieces {
            self.applier.handle_piece(piece, context);
        }
        ready.snapshot_acks.into_iter().for_each(|ack| self.transfers.handle_ack(ack, context));
        self.applier.is_snapshot_wanted |= self.transfers.advance(self.applier.newest, context)?;
        for range in ready.loads {
            if let Some(loaded) = self.log.load(range) {
                self.handle_loaded(loaded)?;
            }
        }
        Ok(())
    }

    /// Drains Raft's `Ready` and appends its records to the log, if that can take a batch. Returns
    /// the rest.
    fn drain(&mut self) -> Result<Ready, Failure> {
        let (raft, mut ready) = (&mut self.context.raft, Ready::default());
        let batch = self.log.begin_batch();
        if self.log.next_batch_in(raft) != Some(Duration::ZERO) {
            raft.drain(Drain::Urgent, batch, &mut ready);
            return Ok(ready);
        }
        raft.drain(Drain::All, batch, &mut ready);
        if let Some(hard_state) = ready.hard_state {
            self.log.save_hard_state(hard_state);
        }
        // Before the entries, since it may discard a log that disagrees with a snapshot.
        self.log.purge(raft.base());
        for entry in ready.entries.drain(..) {
            // Like a membership, addresses count before they are committed.
            if let Some(Content::Addresses(addresses)) = Content::of(&entry) {
                self.context.network.learn(&addresses);
            }
            self.applier.logged(&entry);
            self.log.append(entry)?;
        }
        Ok(ready)
    }

    fn status(&self) -> Status {
        let Context { raft, network, .. } = &self.context;
        let (membership, mut addresses) = (raft.membership(), network.addresses());
        let describe = |id: NodeId| MemberStatus {
            id: id.get(),
            address: addresses.remove(&id.get()).unwrap_or_default(),
            is_voter: membership.is_voter(id),
            problem: conflicts::problem(raft, id)
                .or_else(|| network.problem(id))
                .or_else(|| self.first_start.problem(id, &self.context)),
        };
        let role = match raft.role() {
            coracle_raft::Role::Leader => Role::Leader,
            _ if !raft.remembers() || !membership.is_voter(raft.node()) => Role::Joining,
            coracle_raft::Role::Follower => Role::Follower,
            _ => Role::Candidate,
        };
        Status {
            id: raft.node().get(),
            role,
            leader: raft.leader().map(NodeId::get),
            term: raft.term().get(),
            commit_index: raft.commit().get(),
            applied_index: raft.applied_index().get(),
            snapshot_index: self.applier.newest.index.get(),
            log_bytes: self.log.wal().disk_bytes(),
            members: membership.members().into_iter().map(describe).collect(),
        }
    }
}

fn refuse<T>(request: Request<T>) {
    match request {
        Request::Replicate(_, caller) => caller.answer(Err(Error::Stopped)),
        Request::Read(caller) | Request::Change(.., caller) => caller.answer(Err(Error::Stopped)),
        Request::Status(_) | Request::Stop => {}
    }
}
