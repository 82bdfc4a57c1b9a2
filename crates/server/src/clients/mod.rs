//! The client connections of one core: accepting, receiving, sending, backpressure and closing.

mod admission;
mod blocking;
mod changes;
mod commands;
mod connection;
mod context;
mod deliveries;
mod input;
mod key_events;
mod key_stats;
mod large;
mod lifecycle;
mod limits;
mod memory;
mod meter;
mod monitor;
mod output;
mod packed;
mod pubsub;
pub(crate) mod state;
mod subscriptions;
mod table;
pub(crate) mod tracking;
mod transaction;
mod transport;

use std::collections::BTreeSet;
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::rc::Rc;

use coracle_engine::{Core, Input, Reply, Token, Via};
use coracle_ring::{Chunk, Ring};
use coracle_tls::Session;

use self::commands::waiting::Waiting;
use self::commands::{client_ids, keyless};
use self::connection::Connection;
use self::input::parsing::take_waiting;
pub(crate) use self::lifecycle::StopsAt;
use self::lifecycle::draining::Draining;
use self::lifecycle::timeouts::{self, Overdue};
use self::lifecycle::{Closing, stale, stopping};
use self::memory::budget::ClientMemory;
use self::memory::gates;
use self::output::large_replies::small_bytes;
use self::state::ClientState;
use self::table::{Orphan, Table};
use self::transport::Transport;
use crate::admin::ClientUse;
use crate::copies::Freshness;
use crate::memory::HeldBytes;
use crate::offload::Offload;
use crate::ring_key::{Kind, key};
use crate::shared::Shared;
use crate::tls::{Channel, send_at_once};

pub(crate) use self::changes::Changes;
pub(crate) use self::context::Context;
pub(crate) use self::key_events::feeds::Feeds;
pub(crate) use self::key_stats::KeyStats;
pub(crate) use self::large::Finished;
pub(crate) use self::meter::Meter;
pub(crate) use self::monitor::Monitors;
pub(crate) use self::output::reply_queue::slot_of;
pub(crate) use self::pubsub::PubSub;

/// All client connections of a core.
pub(crate) struct Clients {
    table: Table,
    ranges: Vec<Range<usize>>,
    /// The buffer into which received bytes are decrypted.
    decrypted: Vec<u8>,
    ticks: usize,
    /// The tick in which a pop last gave a client an element.
    popped_at: Option<usize>,
    draining: Draining,
    /// A connection has buffered commands that the next turn can take.
    has_work: bool,
    /// Connections whose command or output is held back, or that wait for the node's memory.
    due_at_tick: BTreeSet<usize>,
    /// That of the users whose rights the connections have.
    users_generation: u64,
    /// Logins may be provisional, or replies withheld.
    has_doubts: bool,
    memory: ClientMemory,
    /// Memory was short at the end of the last turn.
    was_short: bool,
    meter: Rc<Meter>,
    offload: Rc<Offload<Shared, Finished>>,
    /// All numbers except the memory, which `memory` counts.
    used: ClientUse,
}

impl Clients {
    /// Creates an empty table, whose connections share a budget of `memory_max` bytes.
    pub(crate) fn new(
        memory_max: usize,
        meter: Rc<Meter>,
        offload: Offload<Shared, Finished>,
    ) -> Self {
        Self {
            table: Table::default(),
            ranges: Vec::new(),
            decrypted: Vec::new(),
            ticks: 0,
            popped_at: None,
            draining: Draining::default(),
            has_work: false,
            due_at_tick: BTreeSet::new(),
            users_generation: 0,
            has_doubts: true,
            memory: ClientMemory::new(memory_max),
            was_short: false,
            meter,
            offload: Rc::new(offload),
            used: ClientUse::default(),
        }
    }

    /// Sets this core's part of the node's pool for input and replies.
    pub(crate) fn set_memory_max(&mut self, bytes: usize) {
        self.memory.set_max(bytes);
    }

    /// Number of open connections.
    pub(crate) const fn open(&self) -> usize {
        self.table.open()
    }

    /// How much of that part is in use or reserved.
    pub(crate) const fn budget_used(&self) -> u64 {
        self.memory.used() as u64
    }

    /// The memory that the clients hold.
    pub(crate) const fn held(&self) -> HeldBytes {
        self.memory.held()
    }

    /// Whether the next turn has something to do.
    pub(crate) const fn has_work(&self) -> bool {
        self.has_work
    }

    /// Memory and traffic of the clients.
    pub(crate) fn usage(&self, pubsub: &PubSub) -> ClientUse {
        let bytes = (self.memory.used() + self.memory.claimed()) as u64;
        ClientUse { bytes, pubsub: pubsub.usage(), ..self.used }
    }

    /// Adds an accepted connection, or rejects it at `maxclients`.
    pub(crate) fn accepted(
        &mut self,
        via: Via,
        fd: OwnedFd,
        session: Option<Session>,
        ring: &mut Ring,
        context: &mut Context<'_>,
    ) {
        let (shared, tls) = (context.shared, session.map(Channel::new));
        if !shared.admits_client(context.me.core, self.open()) {
            // Like Redis: say why, then close. The buffer of a new socket takes the line at once.
            let text = b"-ERR max number of clients reached\r\n";
            send_at_once(&fd, &tls.map_or(text.to_vec(), |mut tls| tls.encrypt(text)));
            return;
        }
        let (id, users) = (shared.next_client_id(), shared.users.current());
        let mut state = ClientState::new(id, via, &fd, context.now, &shared.config, &users);
        stale::note_login(&mut state, context);
        let (meter, offload) = (Rc::clone(&self.meter), Rc::clone(&self.offload));
        let (limits, is_encrypted) = (self.memory.limits, tls.is_some());
        let index = self.table.insert(|index, first| {
            let transport = Transport::new(ring.add_socket(key(Kind::Client, index), fd), tls);
            let new = Connection::new(transport, state, index, first, meter, offload, limits);
            context.core.set_pipeline_order(new.client(), new.state.order);
            new
        });
        if is_encrypted {
            self.used.encrypted += 1;
            // Commands may have come with the last message of the handshake.
            self.received(index, &[], context);
        }
        if let Some(connection) = self.table.get_mut(index) {
            self.memory.update_receive(connection, ring);
        }
    }

    /// Frees a file. The connection that has come last would not be admitted now.
    pub(crate) fn close_newest(&mut self, ring: &mut Ring, context: &mut Context<'_>) {
        let rank = |it: &&Connection| (it.replies.is_empty(), it.state.id);
        if let Some(newest) = self.table.iter().max_by_key(rank) {
            let (client, fix) = (&newest.state.peer, coracle_setup::open_files::FIX);
            tracing::warn!(target: "net", client, "client closed: the node needs its file; {fix}");
            self.close(newest.slot(), ring, context);
        }
    }

    /// Closes a connection at once, which drops the commands that have not begun.
    pub(crate) fn close(&mut self, index: usize, ring: &mut Ring, context: &mut Context<'_>) {
        let Some(mut connection) = self.table.remove(index) else { return };
        if let Some(why) = connection.life.closing().filter(|&it| it != Closing::ClientLeft) {
            let (core, client) = (context.me.core.0, &connection.state.peer);
            tracing::debug!(target: "net", core, client, ?why, "client closed");
        }
        if connection.deliveries.are_open() {
            let (deliveries, socket) = connection.deliveries_on(ring, context.core);
            deliveries.end(socket.output.is_sending(), socket);
        }
        tracking::commands::end(&mut connection, context);
        self.memory.release(&mut connection);
        context.pubsub.forget(&mut connection);
        let client = connection.client();
        if let Some((token, publications)) = connection.state.transaction.take_publications() {
            self.table.keep_orphan(Orphan { client, token, publications });
            context.core.open_gate(client, None);
        } else {
            context.core.handle(Input::ClientGone(client));
        }
        self.used.encrypted -= u64::from(connection.transport.is_encrypted());
        connection.transport.close(ring);
    }

    /// Frees the slot of a socket that the ring has released.
    pub(crate) fn closed(&mut self, index: usize) {
        self.table.release(index);
    }

    /// Stops the pipeline behind a failure that the engine is about to deliver.
    pub(crate) fn stop_pipeline(&mut self, token: Token, from: StopsAt) {
        if let Some(connection) = self.table.of_token(token) {
            stopping::stop(connection, Some(token), from);
        }
    }

    /// Delivers a reply of the engine.
    pub(crate) fn reply(&mut self, token: Token, mut reply: Reply, context: &mut Context<'_>) {
        match token {
            changes::TOKEN => return changes::answered(reply, context),
            changes::ABANDON_TOKEN => {
                let abandon = context.changes.abandon.as_mut().expect("it has sent the command");
                return abandon.answered(reply);
            }
            _ => {}
        }
        let index = slot_of(token);
        if let Some(connection) = self.table.of_token(token) {
            let is_blocked = connection.blocking.is_blocked();
            let is_popping = is_blocked || connection.replies.is_popping();
            let has_popped = is_popping && !matches!(reply, Reply::Null | Reply::Error(_));
            // A blocking command is always the last one.
            if is_blocked && context.core.holds_element_of(connection.client(), token) {
                connection.blocking.hold(connection.replies.next_sequence() - 1);
            }
            if is_blocked && has_popped && context.freshness != Freshness::Current {
                connection.state.has_withheld_reply = true;
            }
            client_ids::answered(connection, token, &mut reply, context);
            match connection.state.transaction.has_keyless() || connection.replies.has_unsynced() {
                true => keyless::complete(connection, Some(token), reply, context),
                false => connection.reply(token, reply),
            }
            self.popped_at = has_popped.then_some(self.ticks).or(self.popped_at);
            return self.table.touch(index);
        }
        if let Some(orphan) = self.table.take_orphan(token) {
            if matches!(reply, Reply::Array(_)) {
                orphan.publications.into_iter().for_each(|it| context.pubsub.publish(it));
            }
            context.core.handle(Input::ClientGone(orphan.client));
        }
        if small_bytes(&reply, &self.memory.limits).is_none() {
            self.offload.free(reply);
        }
    }

    /// Takes the large commands and replies that threads have finished.
    pub(crate) fn take_finished(&mut self) {
        while let Some(finished) = self.offload.pop() {
            match finished {
                Finished::Encoded(token, chunks) => {
                    let Some(connection) = self.table.of_token(token) else { continue };
                    connection.encoded(token, chunks);
                    self.table.touch(slot_of(token));
                }
                Finished::Command(index, id, returned) => {
                    self.wake((index, id), |waiting| waiting.take_from_thread(returned));
                }
            }
        }
    }

    /// Closes a connection in place of the reply to its blocking command, once the earlier replies
    /// are sent.
    pub(crate) fn disconnect(&mut self, token: Token) {
        let index = slot_of(token);
        if let Some(connection) = self.table.get_mut(index) {
            connection.abandon(token);
            self.table.touch(index);
        }
    }

    /// Handles a completed send.
    pub(crate) fn sent(
        &mut self,
        index: usize,
        chunks: Vec<Chunk>,
        ring: &mut Ring,
        core: &mut Core,
    ) {
        if let Some(connection) = self.table.get_mut(index) {
            connection.timeouts.end_send();
            let Some(output) = connection.transport.sent(chunks, ring) else { return };
            connection.output.sent(output);
            if connection.deliveries.are_open() {
                let (deliveries, socket) = connection.deliveries_on(ring, core);
                deliveries.note_sent(socket);
            }
            if connection.is_idle() && !self.memory.is_short() {
                return self.memory.recount(connection, core);
            }
            stopping::end_if_over(connection);
            self.table.touch(index);
        }
    }

    /// Closes connections that have timed out. Called at each tick; each connection is checked once
    /// per second.
    pub(crate) fn tick(&mut self, ring: &mut Ring, context: &mut Context<'_>) {
        let config = &context.shared.config;
        let ticks_per_second = (1000 / config.values().raft_tick_ms).max(1) as usize;
        let idle_seconds = context.shared.settings.timeout_seconds();
        self.ticks += 1;
        self.tick_key_events(ring, context);
        self.memory.is_large_running = context.shared.memory.data().is_large_running();
        self.tick_pause(context);
        std::mem::take(&mut self.due_at_tick).into_iter().for_each(|index| self.table.touch(index));
        for (token, reply) in changes::take_finished(context) {
            if let Some(connection) = self.table.of_token(token) {
                stopping::stop_if_failed(connection, Some(token), &reply);
            }
            self.reply(token, reply, context);
        }
        self.tick_doubts(ring, context);
        self.tick_monitors(ring, context);
        self.tick_requests_to_nodes(ring, context);
        while let Some(deadline) = self.draining.next() {
            let client = self.table.get_mut(deadline.index);
            if self.draining.ends(&deadline, client, ring) {
                self.close(deadline.index, ring, context);
            }
        }
        let first = self.ticks % ticks_per_second;
        for index in (first..self.table.slot_count()).step_by(ticks_per_second) {
            let Some(connection) = self.table.get_mut(index) else { continue };
            let unsent_bytes = || connection.transport.unsent_bytes(ring);
            connection.timeouts.check_reading(connection.output.is_sending(), unsent_bytes);
            if connection.is_drained() && !connection.has_input() {
                connection.life.note_all_answered();
            }
            if connection.timeouts.is_silent() {
                connection.release_buffers();
                timeouts::note_silence(connection);
                self.memory.count(connection, context.core);
                self.memory.pass_on(connection);
                self.memory.update_receive(connection, ring);
            }
            // A worker is silent while it runs its job, which would be repeated if it were closed.
            let has_job = context.core.held_elements(connection.client()) > 0;
            let idle_seconds = if has_job { 0 } else { idle_seconds };
            if let Some(why) = timeouts::check(connection, idle_seconds, self.memory.is_short()) {
                let (core, client) = (context.me.core.0, &connection.state.peer);
                if matches!(why, Overdue::Output | Overdue::Turn) {
                    tracing::warn!(target: "net", core, client, %why, "client closed");
                } else {
                    tracing::debug!(target: "net", core, client, %why, "client closed");
                }
                self.close(index, ring, context);
            } else if connection.output.end_wait()
                || connection.input.is_paused()
                || connection.account.has_gate()
                || connection.life.is_closing()
                || connection.large.is_arriving()
                || connection.life.stop().is_some()
            {
                // Memory may not be short any more, or the client may have stopped reading.
                self.table.touch(index);
            }
        }
    }

    /// End of the turn: sends replies, resumes paused connections that have room again, and closes
    /// those that are done.
    pub(crate) fn flush(&mut self, ring: &mut Ring, context: &mut Context<'_>) {
        if context.shared.core_queries.any() {
            self.answer_core_queries(context);
        }
        self.has_work = false;
        if !self.table.touched().is_empty() {
            self.flush_touched(ring, context);
        }
        self.share_memory(ring, context);
    }

    fn flush_touched(&mut self, ring: &mut Ring, context: &mut Context<'_>) {
        let mut touched = self.table.take_touched();
        for index in touched.drain(..) {
            let Some(connection) = self.table.visit(index) else { continue };
            gates::update(connection, &mut self.memory, context.core);
            let may_go_on = take_waiting(connection, &mut self.ranges, &mut self.memory, context);
            self.has_work |= may_go_on;
            let is_waiting = connection.large.is_waiting();
            if is_waiting || connection.holds_command() {
                self.due_at_tick.insert(index);
            }
            if connection.life.is_half_closed() && !connection.input.is_paused() {
                connection.life.close(Closing::ClientLeft);
            }
            stopping::review(connection, ring);
            // The engine may begin its commands in the next turn, which makes room.
            let may_begin = !connection.account.has_gate() && connection.fills_engine(context.core);
            let makes_room = may_go_on || (connection.input.is_paused() && may_begin);
            if context.freshness == Freshness::Current || !stale::withholds(connection) {
                self.used.sent_bytes += connection.send(ring);
            } else if stale::is_given_up(connection, context) {
                self.close(index, ring, context);
                continue;
            } else {
                self.due_at_tick.insert(index);
            }
            self.memory.count(connection, context.core);
            self.memory.update_receive(connection, ring);
            connection.unblock_if_unwatched(context.core);
            let is_done = connection.life.is_closing() && connection.is_drained();
            let may_be_reset =
                || !connection.life.is_half_closed() && connection.transport.unsent_bytes(ring) > 0;
            let is_in_doubt = connection.deliveries.are_in_doubt();
            if connection.output.is_slow_subscriber() {
                self.close_slow_subscriber(index, ring, context);
            } else if is_done && !connection.life.is_draining() && !may_be_reset() && !is_in_doubt {
                self.close(index, ring, context);
            } else if is_done {
                self.draining.begin(index, connection, ring);
            }
            if makes_room {
                self.table.touch(index);
            }
        }
        self.table.reuse(touched);
    }

    /// Tells the waiting command of the client with this slot and id of an event, if it has one.
    fn wake(&mut self, (index, id): (usize, u64), tell: impl FnOnce(&mut Waiting)) {
        let connection = self.table.get_mut(index).filter(|it| it.state.id == id);
        if let Some(waiting) = connection.and_then(|it| it.waiting.as_mut()) {
            tell(waiting);
            self.table.touch(index);
        }
    }
}
