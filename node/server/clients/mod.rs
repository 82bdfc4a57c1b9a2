//! The client connections of one core: takes commands off their bytes and hands them to the engine,
//! to the transaction of the connection, or to the commands of the node itself.

mod connection;
mod draining;
mod input;
mod keyless;
mod memory;
mod meter;
mod scripts;
mod surveys;
mod timeouts;

use std::ops::Range;
use std::os::fd::OwnedFd;
use std::rc::Rc;

use coracle_engine::command::{self, Command, Scope, Spec};
use coracle_engine::{Core, CoreAddr, Input, ReadMode, Reply, Request, Token, Via, WallMillis};
use coracle_net::resp::Parsed;
use coracle_ring::{Chunk, Ring, SocketId};
use socket2::SockRef;

use self::connection::{Connection, slot_of};
use self::draining::Draining;
use self::memory::ClientMemory;
use self::timeouts::Overdue;
use super::admin::{self, ClientUse, Outcome};
use super::client_state::{ClientState, Step};
use super::peers::Peers;
use super::ring_key::{Kind, key};
use super::scripts::TaskQueue;
use super::shared::Shared;
use super::write_trace::WriteTrace;

pub(crate) use self::meter::Meter;

/// An incomplete command is extended by at least this many bytes before it is parsed again, so that
/// a request that trickles in is not parsed byte by byte.
const TOP_UP_MIN: usize = 64;
/// Commands with at most this many arguments need no allocation for their argument list.
const ARGS_INLINE: usize = 8;

/// A slot of the connection table. The numbering of commands continues when the slot is used again.
struct Slot {
    connection: Option<Connection>,
    next_sequence: u64,
}

/// All client connections of a core.
pub(crate) struct Clients {
    slots: Vec<Slot>,
    free: Vec<usize>,
    /// Connections that have something to send or may resume, each once.
    touched: Vec<usize>,
    ranges: Vec<Range<usize>>,
    open: usize,
    ticks: usize,
    draining: Draining,
    memory: ClientMemory,
    meter: Rc<Meter>,
    /// All numbers except the memory, which `memory` counts.
    used: ClientUse,
}

/// What the commands of clients are executed with.
pub(crate) struct Context<'a> {
    /// The engine of this core.
    pub(crate) core: &'a mut Core,
    /// The core.
    pub(crate) me: CoreAddr,
    /// Its links to other nodes.
    pub(crate) peers: &'a Peers,
    /// What the cores of the node share.
    pub(crate) shared: &'a Shared,
    /// Times some of the writes.
    pub(crate) trace: &'a mut WriteTrace,
    /// Leads to the threads that compile scripts.
    pub(crate) script_tasks: &'a mut TaskQueue,
    /// Wall time of this turn.
    pub(crate) now: WallMillis,
}

impl Clients {
    /// No connections yet; together they may use `memory_max` bytes.
    pub(crate) fn new(memory_max: usize, meter: Rc<Meter>) -> Self {
        Self {
            slots: Vec::new(),
            free: Vec::new(),
            touched: Vec::new(),
            ranges: Vec::new(),
            open: 0,
            ticks: 0,
            draining: Draining::default(),
            memory: ClientMemory::new(memory_max),
            meter,
            used: ClientUse::default(),
        }
    }

    /// How many connections are open.
    pub(crate) const fn open(&self) -> usize {
        self.open
    }

    /// What the clients use.
    pub(crate) const fn usage(&self) -> ClientUse {
        ClientUse { bytes: self.memory.used() as u64, ..self.used }
    }

    /// A connection was accepted on a port of this kind.
    pub(crate) fn accepted(
        &mut self,
        via: Via,
        fd: OwnedFd,
        ring: &mut Ring,
        context: &Context<'_>,
    ) {
        let shared = context.shared;
        if !shared.admits_client(context.me.core, self.open) {
            // Like Redis: say why, then close. The buffer of a new socket takes the line at once.
            let text = b"-ERR max number of clients reached\r\n";
            let _ = SockRef::from(&fd).send_with_flags(text, libc::MSG_DONTWAIT);
            return;
        }
        let index = self.reserve();
        let state =
            ClientState::new(shared.next_client_id(), via, &fd, context.now, shared.config());
        let socket = ring.add_socket(key(Kind::Client, index), fd);
        self.insert(index, socket, state);
        ring.receive(socket);
    }

    /// Reserves a table slot; its number goes into the ring key of the connection's socket.
    fn reserve(&mut self) -> usize {
        self.free.pop().unwrap_or_else(|| {
            self.slots.push(Slot { connection: None, next_sequence: 0 });
            self.slots.len() - 1
        })
    }

    /// Puts a connection into a reserved slot.
    fn insert(&mut self, index: usize, socket: SocketId, state: ClientState) {
        let slot = &mut self.slots[index];
        assert!(slot.connection.is_none(), "connection slot {index} is taken");
        let meter = Rc::clone(&self.meter);
        slot.connection = Some(Connection::new(socket, state, index, slot.next_sequence, meter));
        self.open += 1;
    }

    /// Takes bytes that arrived on a connection.
    pub(crate) fn received(&mut self, index: usize, mut data: &[u8], context: &mut Context<'_>) {
        let Some(connection) = self.slots[index].connection.as_mut() else { return };
        connection.timeouts.active = true;
        self.used.received_bytes += data.len() as u64;
        if connection.closing {
            connection.refused_bytes = connection.refused_bytes.saturating_sub(data.len());
            return;
        }
        let short = self.memory.is_short();
        let mut ranges = std::mem::take(&mut self.ranges);
        while !data.is_empty() {
            if connection.closing {
                break;
            }
            if connection.paused {
                connection.input.extend(data);
                break;
            }
            if connection.input.is_empty() {
                let consumed = take_commands(connection, data, &mut ranges, short, context);
                connection.input.extend(&data[consumed..]);
                break;
            }
            // A command began in earlier bytes: add what is missing, and parse the rest without
            // copying.
            let missing = connection.missing_bytes.max(TOP_UP_MIN).min(data.len());
            connection.input.extend(&data[..missing]);
            data = &data[missing..];
            take_buffered(connection, &mut ranges, short, context);
        }
        self.ranges = ranges;
        self.touch(index);
    }

    /// The client closed its side, or the connection broke. Complete commands are still executed.
    pub(crate) fn ended(&mut self, index: usize) {
        if let Some(connection) = self.slots[index].connection.as_mut() {
            connection.half_closed = true;
            connection.draining = false;
            self.touch(index);
        }
    }

    /// Closes a connection at once.
    pub(crate) fn close(&mut self, index: usize, ring: &mut Ring, core: &mut Core) {
        let slot = &mut self.slots[index];
        let Some(connection) = slot.connection.take() else { return };
        slot.next_sequence = connection.next_sequence();
        self.memory.release(index, &connection);
        core.handle(Input::ClientGone(connection.client()));
        ring.close(connection.socket);
        self.open -= 1;
    }

    /// The ring has released the socket: its slot may be used again.
    pub(crate) fn closed(&mut self, index: usize) {
        self.free.push(index);
    }

    /// Delivers an answer of the engine.
    pub(crate) fn reply(&mut self, token: Token, reply: Reply, context: &Context<'_>) {
        let index = slot_of(token);
        if let Some(connection) = self.slots[index].connection.as_mut() {
            let reply = keyless::complete(&mut connection.state, Some(token), reply, context);
            connection.reply(token, reply);
            self.touch(index);
        }
    }

    /// A send has completed.
    pub(crate) fn sent(&mut self, index: usize, chunks: Vec<Chunk>) {
        if let Some(connection) = self.slots[index].connection.as_mut() {
            let buffer = chunks.into_iter().find_map(|chunk| match chunk {
                Chunk::Owned(buffer) => Some(buffer),
                Chunk::Shared { .. } => None,
            });
            connection.timeouts.active = true;
            connection.sent(buffer.unwrap_or_default());
            self.touch(index);
        }
    }

    /// A tick has passed: closes connections whose time is over. Each is checked once per second.
    pub(crate) fn tick(&mut self, ring: &mut Ring, context: &mut Context<'_>) {
        let config = context.shared.config();
        let ticks_per_second = (1000 / config.raft.tick_ms).max(1) as usize;
        self.ticks += 1;
        while let Some(deadline) = self.draining.next() {
            let client = self.slots[deadline.index].connection.as_mut();
            if self.draining.ends(&deadline, client) {
                self.close(deadline.index, ring, context.core);
            }
        }
        for index in (self.ticks % ticks_per_second..self.slots.len()).step_by(ticks_per_second) {
            let Some(connection) = self.slots[index].connection.as_mut() else { continue };
            if !connection.timeouts.active {
                connection.release_buffers();
                let waits = self.memory.count(index, connection, context.core);
                if waits || self.memory.pass_on(index, connection) {
                    pause_receive(connection, ring);
                }
            }
            if let Some(why) = connection.check_timeouts(config.timeout_seconds) {
                let (core, client) = (context.me.core.0, &connection.state.peer);
                if why == Overdue::Output {
                    tracing::warn!(target: "net", core, client, %why, "client closed");
                } else {
                    tracing::debug!(target: "net", core, client, %why, "client closed");
                }
                self.close(index, ring, context.core);
            } else if connection.paused {
                // Memory may not be short any more.
                self.touch(index);
            }
        }
    }

    /// The node stops: no connection takes another command, each is closed once it has its answers.
    pub(crate) fn finish(&mut self) {
        for index in 0..self.slots.len() {
            if let Some(connection) = self.slots[index].connection.as_mut() {
                connection.closing = true;
                connection.draining = false;
                self.touch(index);
            }
        }
    }

    /// End of the turn: sends replies, resumes paused connections that have room again, and closes
    /// those that are done.
    pub(crate) fn flush(&mut self, ring: &mut Ring, context: &mut Context<'_>) {
        if context.shared.surveys().any() {
            self.answer_surveys(ring, context);
        }
        let mut touched = std::mem::take(&mut self.touched);
        let mut ranges = std::mem::take(&mut self.ranges);
        for index in touched.drain(..) {
            let Some(connection) = self.slots[index].connection.as_mut() else { continue };
            connection.touched = false;
            let short = self.memory.is_short();
            if connection.paused && connection.may_resume(short, context.core) {
                connection.paused = false;
                take_buffered(connection, &mut ranges, short, context);
                if !connection.paused && !connection.memory_paused && !connection.half_closed {
                    resume_receive(connection, ring);
                }
            }
            connection.closing |= connection.half_closed && !connection.paused;
            // The engine may begin its commands in the next turn, which makes room.
            let makes_room =
                connection.paused && context.core.waiting_bytes(connection.client()) > 0;
            if makes_room && !std::mem::replace(&mut connection.touched, true) {
                self.touched.push(index);
            }
            if connection.paused && connection.may_buffer_input(short) {
                resume_receive(connection, ring);
            } else if connection.paused {
                pause_receive(connection, ring);
            }
            if let Some(output) = connection.take_output() {
                self.used.sent_bytes += output.len() as u64;
                ring.send(connection.socket, vec![Chunk::Owned(output)]);
            }
            if self.memory.count(index, connection, context.core) {
                pause_receive(connection, ring);
            }
            let is_done = connection.closing && connection.is_drained();
            if connection.is_overflowing() || (is_done && !connection.draining) {
                self.close(index, ring, context.core);
            } else if is_done {
                self.draining.begin(index, connection, ring);
            }
        }
        touched.append(&mut self.touched);
        self.touched = touched;
        self.ranges = ranges;
        self.share_memory(ring, context);
    }

    /// Resumes connections for which there is memory now, and closes some if the budget is
    /// exceeded.
    fn share_memory(&mut self, ring: &mut Ring, context: &mut Context<'_>) {
        while let Some(index) = self.memory.next() {
            let connection = self.slots[index].connection.as_mut();
            let Some(connection) = connection.filter(|connection| connection.memory_paused) else {
                continue;
            };
            connection.memory_paused = false;
            if !connection.paused {
                resume_receive(connection, ring);
                self.memory.admit(index);
            }
        }
        while self.memory.is_exceeded() {
            let open =
                self.slots.iter().enumerate().filter_map(|(index, slot)| {
                    Some((slot.connection.as_ref()?.counted_bytes, index))
                });
            let Some((bytes, index)) = open.max() else { return };
            if let Some(connection) = &self.slots[index].connection {
                let (core, client) = (context.me.core.0, &connection.state.peer);
                tracing::debug!(target: "net", core, client, bytes, "client closed: out of memory");
            }
            self.used.evicted += 1;
            self.close(index, ring, context.core);
        }
    }

    fn touch(&mut self, index: usize) {
        if let Some(connection) = self.slots[index].connection.as_mut()
            && !std::mem::replace(&mut connection.touched, true)
        {
            self.touched.push(index);
        }
    }
}

fn pause_receive(connection: &mut Connection, ring: &mut Ring) {
    if std::mem::take(&mut connection.receiving) {
        ring.pause_receive(connection.socket);
    }
}

fn resume_receive(connection: &mut Connection, ring: &mut Ring) {
    if !std::mem::replace(&mut connection.receiving, true) {
        ring.resume_receive(connection.socket);
    }
}

/// Takes the commands that `connection.input` holds.
fn take_buffered(
    connection: &mut Connection,
    ranges: &mut Vec<Range<usize>>,
    short: bool,
    context: &mut Context<'_>,
) {
    let mut input = std::mem::take(&mut connection.input);
    let consumed = take_commands(connection, input.rest(), ranges, short, context);
    input.consume(consumed);
    connection.input = input;
}

/// Takes commands off the front of `input` until it ends or the connection is full; returns how
/// many bytes they took.
fn take_commands(
    connection: &mut Connection,
    input: &[u8],
    ranges: &mut Vec<Range<usize>>,
    short: bool,
    context: &mut Context<'_>,
) -> usize {
    let mut taken = 0;
    while taken < input.len() && !connection.closing {
        if connection.is_full(short, context.core) {
            connection.paused = true;
            break;
        }
        let rest = &input[taken..];
        ranges.clear();
        let consumed = match connection.parse(rest, ranges) {
            Ok(Parsed::Complete { consumed }) => {
                connection.calls.begin(&rest[..consumed]);
                with_args(rest, ranges, |args| execute(connection, args, context));
                consumed
            }
            Ok(Parsed::Quoted { consumed, args }) => {
                let args: Vec<&[u8]> = args.iter().map(Vec::as_slice).collect();
                connection.calls.begin(&rest[..consumed]);
                execute(connection, &args, context);
                consumed
            }
            Ok(Parsed::Empty { consumed }) => consumed,
            Ok(Parsed::Incomplete { needed_bytes }) => {
                connection.missing_bytes = needed_bytes;
                break;
            }
            Err(error) => {
                connection.answer(error.reply());
                connection.refuse();
                0
            }
        };
        connection.timeouts.progressed = true;
        taken += consumed;
    }
    taken
}

/// Calls `then` with the arguments as slices.
fn with_args<T>(input: &[u8], ranges: &[Range<usize>], then: impl FnOnce(&[&[u8]]) -> T) -> T {
    let mut inline = [&[][..]; ARGS_INLINE];
    if ranges.len() <= ARGS_INLINE {
        for (slot, range) in inline.iter_mut().zip(ranges) {
            *slot = &input[range.clone()];
        }
        then(&inline[..ranges.len()])
    } else {
        let args: Vec<&[u8]> = ranges.iter().map(|range| &input[range.clone()]).collect();
        then(&args)
    }
}

/// Executes a command, or hands it to the engine.
fn execute(connection: &mut Connection, args: &[&[u8]], context: &mut Context<'_>) {
    let Some(&name) = args.first() else { return };
    let spec = command::lookup(name);
    let ClientState { authenticated, transaction, .. } = &connection.state;
    let is_data = |spec: &&Spec| {
        *authenticated
            && !transaction.takes(spec)
            && !matches!(spec.scope, Scope::Node | Scope::Script)
    };
    let decoded = spec.filter(is_data).map(|spec| command::decode_spec(spec, args, context.now));
    if let Some(spec) = spec {
        connection.state.note(spec.name, context.now);
        connection.calls.name(spec);
    }
    match (decoded, spec) {
        (Some(Ok(command)), _) => submit(connection, command, context),
        (Some(Err(reply)), _) => connection.answer(reply),
        (None, Some(spec)) => execute_here(connection, spec, args, context),
        (None, None) if is_http(name) => {
            let (core, client) = (context.me.core.0, &connection.state.peer);
            tracing::warn!(target: "net", core, client, "client closed: it speaks HTTP");
            connection.closing = true;
        }
        (None, None) => {
            connection.state.transaction.refused();
            connection.answer(command::unknown_command(args));
        }
    }
}

/// Executes a command of transactions or of the node itself.
fn execute_here(
    connection: &mut Connection,
    spec: &'static Spec,
    args: &[&[u8]],
    context: &mut Context<'_>,
) {
    if !connection.state.authenticated && !admin::allowed_before_auth(spec) {
        connection.answer(Reply::error("NOAUTH Authentication required."));
        return;
    }
    if spec.scope == Scope::Script {
        return scripts::execute(connection, spec, args, context);
    }
    if connection.state.authenticated && connection.state.transaction.takes(spec) {
        return take_into_transaction(connection, spec, args, context);
    }
    let outcome = keyless::execute(spec, args, &mut connection.state, context);
    if !spec.has_flag("fast") {
        connection.calls.read_clock();
    }
    connection.update_limits();
    match outcome {
        Outcome::Reply(reply) => connection.answer(reply),
        Outcome::ReplyThenClose(reply) => {
            connection.answer(reply);
            connection.closing = true;
        }
        Outcome::Controller(command) => {
            let (client, token) = (connection.client(), connection.expect(&command, context.core));
            // The controller has no slot that a client could be redirected to.
            let (via, read_mode, at) = (Via::Plain, ReadMode::Leader, context.now);
            let request = Request { client, token, via, read_mode, at, command };
            context.core.handle(Input::Request(request));
        }
        Outcome::Survey(question) => {
            let token = connection.expect_survey();
            if !context.shared.surveys().ask(question, context.me.core, token) {
                let text = "ERR too many CLIENT LIST and KILL commands at once, try again";
                connection.reply(token, Reply::error(text));
            }
        }
    }
}

/// Gives a command to the transaction of the connection.
fn take_into_transaction(
    connection: &mut Connection,
    spec: &'static Spec,
    args: &[&[u8]],
    context: &mut Context<'_>,
) {
    match connection.state.transaction.take(spec, args, context.now) {
        Step::Answer(reply) => {
            let reply = keyless::complete(&mut connection.state, None, reply, context);
            connection.answer(reply);
        }
        Step::Submit(command) => submit(connection, command, context),
    }
}

/// Whether a line is one that every HTTP request has, or one with a body begins with. A web page
/// can make a browser send commands in a body: nothing after such a line may be executed.
fn is_http(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"host:") || name.eq_ignore_ascii_case(b"post")
}

/// Hands a command to the engine.
fn submit(connection: &mut Connection, command: Command, context: &mut Context<'_>) {
    let token = connection.expect(&command, context.core);
    connection.state.transaction.sent(token);
    let (client, ClientState { via, read_mode, .. }) = (connection.client(), &connection.state);
    let request =
        Request { client, token, via: *via, read_mode: *read_mode, at: context.now, command };
    let proposals = context.core.proposals();
    context.core.handle(Input::Request(request));
    if context.core.proposals() > proposals {
        context.trace.proposed(token, slot_of(token));
    }
}
