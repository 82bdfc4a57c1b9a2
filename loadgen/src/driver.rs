//! The event loop of a load: one thread, one ring, all connections.
//!
//! A turn generates the requests that are due, gives them to connections, submits and waits, and
//! handles the completions. Replies are timestamped at the end of the wait, so their own handling
//! is not counted.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context;
use coracle_dial::Dialer;
use coracle_ring::{Backend, Event, Ring, RingConfig, SocketId};
use indicatif::ProgressBar;

use crate::address::Address;
use crate::client::Unreachable;
use crate::fleet::{Conn, Fleet, State};
use crate::history::History;
use crate::host::ThreadTime;
use crate::layout::{self, Refresher};
use crate::ledger::Ledger;
use crate::meter::Meter;
use crate::options::Options;
use crate::progress::Progress;
use crate::replies::NOT_NOW;
use crate::request::{Encoder, Op, Request};
use crate::session::{self, Session};
use crate::source::{Load, Source};

/// Period of the checks of connections and timeouts.
const CHORES_NS: u64 = 20_000_000;

/// Requests due within this time of each other leave together: at 200,000 a second a wait per
/// request would cost more than the request.
const COALESCE_NS: u64 = 50_000;

/// How long the first connections may take.
const CONNECT_NS_MAX: u64 = 3_000_000_000;

/// Longest wait for outstanding answers after a run is stopped.
const STOPPED_DRAIN_NS: u64 = 1_000_000_000;

/// Minimum time between two refreshes of the cluster layout.
const REFRESH_NS: u64 = 200_000_000;

const SECOND_NS: u64 = 1_000_000_000;

/// State of a running load.
pub(crate) struct Driver<'a> {
    pub(crate) options: &'a Options,
    dialer: &'a Dialer,
    stop: &'a AtomicBool,
    ring: Ring,
    events: Vec<Event>,
    /// The buffer for what TLS has decrypted.
    plain: Vec<u8>,
    origin: Instant,
    pub(crate) fleet: Fleet,
    pub(crate) encoder: Encoder,
    pub(crate) meter: Meter,
    pub(crate) ledger: Option<Ledger>,
    pub(crate) history: Option<History>,
    refresher: Option<Refresher>,
    refreshed_at_ns: u64,
    /// Whether something hinted that the layout has changed.
    pub(crate) refresh_wanted: bool,
    /// Requests that wait for a retry, with their due times, so that redirections do not loop at
    /// full speed. All wait equally long, so the queue is in order.
    pub(crate) delayed: std::collections::VecDeque<(u64, Request)>,
    chores_at_ns: u64,
    second_at_ns: u64,
    /// Deadline for outstanding requests at the end of a run.
    drain_until_ns: u64,
    first_sequence: u64,
    connect_error: Option<String>,
    pub(crate) warnings: Vec<String>,
}

/// The generator's CPU time in the measured window.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct OwnTime {
    before: Option<ThreadTime>,
    pub(crate) spent: ThreadTime,
}

impl<'a> Driver<'a> {
    /// Opens the connections. Fails if no endpoint answers.
    pub(crate) fn connect(
        options: &'a Options,
        dialer: &'a Dialer,
        stop: &'a AtomicBool,
        first_sequence: u64,
    ) -> anyhow::Result<Self> {
        // The variable of the nodes' setting `io`: some seccomp filters kill for a call of
        // io_uring.
        let mut ring = match std::env::var("CORACLE_IO").as_deref() {
            Ok("epoll") => Ring::with_backend(RingConfig::default(), Backend::Epoll),
            Ok("uring") => Ring::with_backend(RingConfig::default(), Backend::IoUring),
            _ => Ring::new(RingConfig::default()),
        }
        .context("cannot set up I/O")?;
        let (fleet, refresher) = if options.cluster {
            let ranges = layout::ask(&options.endpoints, dialer)?;
            let refresher =
                Refresher::start(ring.waker(), dialer.clone()).context("cannot start a thread")?;
            (Fleet::cluster(options, &ranges), Some(refresher))
        } else {
            let addrs = options.endpoints.iter().map(|endpoint| Address::resolve(endpoint));
            (Fleet::plain(options, addrs.collect::<Result<_, _>>().map_err(Unreachable)?), None)
        };
        // The kernel's queues exist before the first connection is counted as slow.
        ring.poll(&mut Vec::new()).context("cannot wait for I/O")?;
        let mut driver = Self {
            options,
            dialer,
            stop,
            ring,
            events: Vec::new(),
            plain: Vec::new(),
            origin: Instant::now(),
            fleet,
            encoder: Encoder::new(options),
            meter: Meter::new(u64::MAX..u64::MAX),
            ledger: None,
            history: None,
            refresher,
            refreshed_at_ns: 0,
            refresh_wanted: false,
            delayed: std::collections::VecDeque::new(),
            chores_at_ns: 0,
            second_at_ns: u64::MAX,
            drain_until_ns: u64::MAX,
            first_sequence,
            connect_error: None,
            warnings: Vec::new(),
        };
        driver.wait_for_connections()?;
        Ok(driver)
    }

    /// Writes every key once, or every element of every key.
    pub(crate) fn preload(&mut self, bar: &ProgressBar) -> anyhow::Result<()> {
        let mut source = Source::sweep(self.options, self.first_sequence);
        let writes = source.writes_left();
        bar.set_length(writes);
        self.first_sequence += writes;
        self.meter = Meter::new(0..u64::MAX);
        self.second_at_ns = u64::MAX;
        loop {
            let now_ns = self.now_ns();
            if self.is_stopped(now_ns) {
                source.end_ns = now_ns;
            }
            let done = source.is_finished(now_ns) && self.outstanding() == 0;
            // The load, which then ends at once, gives up what is still open.
            if done || now_ns >= self.drain_until_ns {
                break;
            }
            self.turn(&mut source, now_ns, None)?;
            bar.set_position(writes - source.writes_left());
        }
        let failed = self.meter.error_count();
        if failed > 0 {
            let first = self.meter.errors.iter().next().map_or("", |(kind, _)| kind);
            let what = if writes == self.options.keys { "keys" } else { "parts of collections" };
            self.warnings.push(format!(
                "{failed} of {writes} {what} could not be written before the load ({first})."
            ));
        }
        Ok(())
    }

    /// Runs the load. The meter holds the result; returns the thread's CPU time.
    pub(crate) fn load(&mut self, progress: &mut Progress) -> anyhow::Result<OwnTime> {
        let start_ns = self.now_ns();
        let nanos = |seconds: f64| (seconds * 1e9) as u64;
        let from_ns = start_ns + nanos(self.options.warmup);
        let end_ns = match self.options.seconds {
            0.0 => u64::MAX,
            seconds => from_ns + nanos(seconds),
        };
        let failures = self.meter.failures;
        self.meter = Meter::new(from_ns..end_ns);
        self.meter.failures = failures;
        self.second_at_ns = start_ns + SECOND_NS;
        let mut source = Source::load(self.options, start_ns, end_ns, self.first_sequence);
        let mut own = OwnTime::default();
        loop {
            let now_ns = self.now_ns();
            own.update(&self.meter, now_ns);
            if self.is_stopped(now_ns) && now_ns < source.end_ns {
                self.meter.window.start = from_ns.min(now_ns);
                self.meter.window.end = now_ns;
                source.end_ns = now_ns;
                own.update(&self.meter, now_ns);
            }
            if now_ns >= self.second_at_ns {
                self.end_second(start_ns, progress, &source)?;
            }
            let finished = source.is_finished(now_ns);
            if finished {
                self.drain_until_ns = self.drain_until_ns.min(now_ns + self.timeout_ns());
            }
            let waiting = self.outstanding() + source.keyless_count();
            if (finished && waiting == 0) || now_ns >= self.drain_until_ns {
                break;
            }
            let wake_at_ns = source.next_due_ns();
            self.turn(&mut source, now_ns, wake_at_ns)?;
        }
        self.abandon_rest(&mut source);
        Ok(own)
    }

    pub(crate) fn now_ns(&self) -> u64 {
        self.origin.elapsed().as_nanos() as u64
    }

    /// Schedules a refresh of the cluster layout; the load continues meanwhile.
    pub(crate) fn wish_refresh(&mut self) {
        if !self.refresh_wanted {
            self.refresh_wanted = true;
            self.chores_at_ns = 0;
        }
    }

    /// Closes a connection and fails the requests that were in flight on it.
    pub(crate) fn lose(&mut self, index: usize, kind: &str, text: &str, now_ns: u64) {
        if self.fleet.conns[index].state == State::Open {
            self.meter.connections_lost += 1;
        } else {
            self.meter.connects_failed += 1;
            self.connect_error = Some(text.to_owned());
        }
        for request in self.fleet.lose(index, &mut self.ring, now_ns) {
            self.fail(request, kind, text, false);
        }
        self.wish_refresh();
    }

    /// Counts a failed request. `refused` means that it was not and will not be executed.
    pub(crate) fn fail(&mut self, request: Request, kind: &str, text: &str, refused: bool) {
        self.meter.failed(kind, text, request.intended_ns);
        match (&mut self.ledger, request.op) {
            (Some(ledger), Op::Write) if refused => ledger.refused(request.key),
            (Some(ledger), Op::Write) => ledger.unknown(request.key, request.sequence),
            (Some(_), Op::Read) | (None, _) => {}
        }
        if let Some(history) = &mut self.history
            && !refused
        {
            history.unknown(&request);
        }
    }

    /// Whether `stop` is set. From then on no phase waits long for answers.
    fn is_stopped(&mut self, now_ns: u64) -> bool {
        let stopped = self.stop.load(Ordering::Relaxed);
        if stopped {
            self.drain_until_ns = self.drain_until_ns.min(now_ns + STOPPED_DRAIN_NS);
        }
        stopped
    }

    const fn timeout_ns(&self) -> u64 {
        self.options.timeout_ms * 1_000_000
    }

    fn outstanding(&self) -> usize {
        self.fleet.in_flight + self.fleet.backlog + self.delayed.len()
    }

    fn wait_for_connections(&mut self) -> Result<(), anyhow::Error> {
        loop {
            let now_ns = self.now_ns();
            self.chores(now_ns);
            let open = self.fleet.open;
            // A cluster that has just started opens no sessions yet.
            let not_yet = self.connect_error.as_ref().is_some_and(|why| why.contains(NOT_NOW));
            let undecided = not_yet
                || self
                    .fleet
                    .conns
                    .iter()
                    .any(|conn| matches!(conn.state, State::Connecting { .. }));
            let late = now_ns >= CONNECT_NS_MAX;
            if open == self.fleet.conns.len() || (open > 0 && (late || !undecided)) {
                return Ok(());
            }
            if open == 0 && (late || (!undecided && self.meter.connects_failed > 0)) {
                let why = self.connect_error.take().unwrap_or_else(|| "no answer".to_owned());
                let endpoints = self.options.endpoints.join(", ");
                return Err(Unreachable(format!("{endpoints}: {why}")).into());
            }
            self.wait(CHORES_NS)?;
        }
    }

    fn turn(
        &mut self,
        source: &mut Source,
        now_ns: u64,
        wake_at_ns: Option<u64>,
    ) -> anyhow::Result<()> {
        if now_ns >= self.chores_at_ns {
            self.chores(now_ns);
            let before_ns = now_ns.saturating_sub(self.timeout_ns());
            self.expire_keyless(source, before_ns, "not sent in time");
        }
        while let Some(&(due_ns, request)) = self.delayed.front()
            && due_ns <= now_ns
        {
            self.delayed.pop_front();
            self.fleet.enqueue(request, &mut self.encoder);
        }
        let load = Load {
            in_flight: self.fleet.in_flight,
            backlog: self.fleet.backlog + self.delayed.len(),
            room: self.fleet.room(),
        };
        let (fleet, encoder) = (&mut self.fleet, &mut self.encoder);
        source.make(now_ns, load, &mut self.ledger, &mut self.meter, |request| {
            fleet.enqueue(request, encoder);
        });
        self.fleet.dispatch(&mut self.ring, &mut self.encoder, &mut self.meter, now_ns);

        let mut wake_at_ns = wake_at_ns.map_or(u64::MAX, |due| due.max(now_ns + COALESCE_NS));
        if let Some((due_ns, _)) = self.delayed.front() {
            wake_at_ns = wake_at_ns.min(*due_ns);
        }
        wake_at_ns = wake_at_ns.min(self.chores_at_ns).min(self.second_at_ns);
        self.wait(wake_at_ns.saturating_sub(self.now_ns()))
    }

    fn wait(&mut self, nanos: u64) -> anyhow::Result<()> {
        let mut events = std::mem::take(&mut self.events);
        self.ring
            .wait(Some(Duration::from_nanos(nanos)), &mut events)
            .context("cannot wait for I/O")?;
        let now_ns = self.now_ns();
        for event in events.drain(..) {
            self.handle(event, now_ns);
        }
        self.events = events;
        Ok(())
    }

    fn handle(&mut self, event: Event, now_ns: u64) {
        match event {
            Event::Received { socket, key, data } => {
                let Some(index) = self.current(key, Some(socket)) else { return };
                let Some(tls) = &mut self.fleet.conns[index].tls else {
                    return self.take(index, socket, &data, now_ns);
                };
                let mut plain = std::mem::take(&mut self.plain);
                plain.clear();
                match tls.decrypt(&data, &mut plain) {
                    // After the notice that nothing follows, the socket reports its end.
                    Ok(_) => self.take(index, socket, &plain, now_ns),
                    Err(error) => self.lose(index, CONNECTION_LOST, &error.to_string(), now_ns),
                }
                self.plain = plain;
            }
            Event::Sent { socket, key, chunks, .. } => {
                if let Some(index) = self.current(key, Some(socket)) {
                    self.fleet.sent(index, chunks);
                    // The end of a handshake may have waited for this send.
                    self.fleet.introduce(index, Vec::new(), &mut self.ring);
                }
            }
            Event::Connected { key, result: Ok(socket) } => match self.current(key, Some(socket)) {
                Some(index) => {
                    self.ring.receive(socket);
                    self.introduce(index, socket, now_ns);
                }
                None => self.ring.close(socket),
            },
            Event::Connected { key, result: Err(error) } => {
                if let Some(index) = self.current(key, None)
                    && matches!(self.fleet.conns[index].state, State::Connecting { .. })
                {
                    self.fleet.conns[index].socket = None;
                    // It may be one that the cluster has named, and not one of the given endpoints.
                    let address = self.fleet.address(index).expect("it has dialled one");
                    self.lose(index, "", &format!("cannot connect to {address}: {error}"), now_ns);
                }
            }
            Event::ReceiveClosed { socket, key, result } => {
                if let Some(index) = self.current(key, Some(socket)) {
                    let text = match result {
                        Ok(()) => "the server closed the connection".to_owned(),
                        Err(error) => error.to_string(),
                    };
                    self.lose(index, CONNECTION_LOST, &text, now_ns);
                }
            }
            Event::SendFailed { socket, key, error, .. } => {
                if let Some(index) = self.current(key, Some(socket)) {
                    self.lose(index, CONNECTION_LOST, &error.to_string(), now_ns);
                }
            }
            Event::Woken => self.chores_at_ns = 0,
            Event::Closed { .. }
            | Event::Accepted { .. }
            | Event::AcceptFailed { .. }
            | Event::Written { .. }
            | Event::Read { .. } => {}
        }
    }

    /// Handles plain text that a connection has received.
    fn take(&mut self, index: usize, socket: SocketId, data: &[u8], now_ns: u64) {
        if self.fleet.conns[index].state != State::Open {
            self.fleet.introduce(index, Vec::new(), &mut self.ring);
            return self.introduced(index, socket, data, now_ns);
        }
        self.meter.received(data.len(), now_ns);
        if let Err(error) = self.received(index, data, now_ns) {
            self.lose(index, "broken protocol (outcome unknown)", &error.to_string(), now_ns);
        }
    }

    /// Begins TLS, logs in and requests a session, where those are needed.
    fn introduce(&mut self, index: usize, socket: SocketId, now_ns: u64) {
        let address = self.fleet.address(index).expect("it has connected there");
        self.fleet.conns[index].tls = match self.dialer.session(&address.host) {
            Ok(tls) => tls,
            Err(error) => return self.lose(index, "", &error.to_string(), now_ns),
        };
        self.fleet.introduce(index, self.introduction(index).concat(), &mut self.ring);
        self.introduced(index, socket, &[], now_ns);
    }

    /// The requests with which a connection begins.
    fn introduction(&self, index: usize) -> Vec<Vec<u8>> {
        let mut requests = vec![self.dialer.login_request()];
        if let database @ 1.. = self.options.database() {
            let number = database.to_string();
            requests
                .push(format!("*2\r\n$6\r\nSELECT\r\n${}\r\n{number}\r\n", number.len()).into());
        }
        requests.extend(self.lacks_session(index).then(|| session::REQUEST.into()));
        requests.retain(|request| !request.is_empty());
        requests
    }

    /// Handles bytes of the replies to `introduce`, which are one line each.
    fn introduced(&mut self, index: usize, socket: SocketId, data: &[u8], now_ns: u64) {
        let awaited = self.introduction(index).len();
        let Conn { partial, tls, .. } = &mut self.fleet.conns[index];
        partial.extend_from_slice(data);
        let is_handshaking = tls.as_ref().is_some_and(coracle_tls::Session::is_handshaking);
        // A server may close the connection after an error, whose text would then be lost.
        let is_refused = partial.starts_with(b"-") && partial.ends_with(b"\n");
        let lines = partial.iter().filter(|&&byte| byte == b'\n').count();
        if is_handshaking || (lines < awaited && !is_refused) {
            return;
        }
        for line in String::from_utf8_lossy(&std::mem::take(partial)).lines() {
            match Session::from_reply(line) {
                Some(session) if self.lacks_session(index) => {
                    self.fleet.conns[index].session = Some(session);
                }
                None if line == "+OK" => {}
                _ => return self.lose(index, "", line, now_ns),
            }
        }
        if !self.lacks_session(index) {
            self.fleet.opened(index, socket);
        }
    }

    fn lacks_session(&self, index: usize) -> bool {
        self.options.sessions && self.fleet.conns[index].session.is_none()
    }

    /// The connection an event is about, unless it has another socket by now.
    fn current(&self, key: u64, socket: Option<SocketId>) -> Option<usize> {
        let index = usize::try_from(key).ok()?;
        let conn = self.fleet.conns.get(index)?;
        (socket.is_none() || conn.socket == socket).then_some(index)
    }

    /// Periodic work: timeouts, layout refreshes and reconnecting.
    fn chores(&mut self, now_ns: u64) {
        self.chores_at_ns = now_ns + CHORES_NS;
        let timeout_ns = self.timeout_ns();
        for index in 0..self.fleet.conns.len() {
            let conn = &self.fleet.conns[index];
            let oldest_ns = match conn.state {
                State::Down { .. } => continue,
                State::Connecting { since_ns } => Some(since_ns),
                State::Open => conn.window.front().map(|request| request.sent_ns),
            };
            if oldest_ns.is_some_and(|oldest_ns| oldest_ns + timeout_ns < now_ns) {
                let text = format!("no answer for {} ms", self.options.timeout_ms);
                self.lose(index, "timeout (outcome unknown)", &text, now_ns);
            }
        }
        for request in self.fleet.expire(now_ns.saturating_sub(timeout_ns)) {
            let text = format!("waited {} ms for a connection", self.options.timeout_ms);
            self.fail(request, "not sent in time", &text, true);
        }
        self.refresh(now_ns);
        self.fleet.finish_moves(&mut self.ring, now_ns);
        self.fleet.connect_due(&mut self.ring, now_ns);
    }

    /// Fails the requests that were due before `before_ns` and still wait for a free key.
    fn expire_keyless(&mut self, source: &mut Source, before_ns: u64, kind: &str) {
        for intended_ns in source.expire(before_ns) {
            self.meter.failed(kind, "every key tried had a write in flight", intended_ns);
        }
    }

    fn refresh(&mut self, now_ns: u64) {
        let Some(refresher) = &mut self.refresher else { return };
        match refresher.answer() {
            Some(Ok(ranges)) => self.fleet.relocate(&ranges, &mut self.encoder, now_ns),
            Some(Err(_)) => self.refresh_wanted = true,
            None => {}
        }
        let due = now_ns >= self.refreshed_at_ns + REFRESH_NS || self.refreshed_at_ns == 0;
        if self.refresh_wanted && due {
            let known = self.fleet.addresses().map(|addr| addr.to_string());
            let endpoints = || self.options.endpoints.iter().cloned().chain(known).collect();
            if refresher.ask(endpoints) {
                self.refresh_wanted = false;
                self.refreshed_at_ns = now_ns;
            }
        }
    }

    fn end_second(
        &mut self,
        start_ns: u64,
        progress: &mut Progress,
        source: &Source,
    ) -> anyhow::Result<()> {
        let in_flight = self.fleet.in_flight as u64;
        let backlog = (self.fleet.backlog + self.delayed.len() + source.keyless_count()) as u64;
        let second = self.meter.end_second(start_ns, self.second_at_ns, in_flight, backlog);
        self.second_at_ns += SECOND_NS;
        progress.second(&second);
        if let Some(ledger) = &mut self.ledger {
            ledger.flush().context("cannot record acknowledged writes")?;
        }
        if let Some(history) = &mut self.history {
            history.flush()?;
        }
        Ok(())
    }

    /// Fails all requests that are outstanding at the end of the load.
    fn abandon_rest(&mut self, source: &mut Source) {
        let now_ns = self.now_ns();
        for index in 0..self.fleet.conns.len() {
            for request in self.fleet.lose(index, &mut self.ring, now_ns) {
                let kind = "unanswered at the end (outcome unknown)";
                self.fail(request, kind, "the load ended", false);
            }
        }
        let mut waiting = self.fleet.take_pending();
        waiting.extend(self.delayed.drain(..).map(|(_, request)| request));
        for request in waiting {
            self.fail(request, NOT_SENT, "the load ended", true);
        }
        self.expire_keyless(source, u64::MAX, NOT_SENT);
    }
}

const CONNECTION_LOST: &str = "connection lost (outcome unknown)";
const NOT_SENT: &str = "not sent before the end";

impl OwnTime {
    fn update(&mut self, meter: &Meter, now_ns: u64) {
        if self.before.is_none() && now_ns >= meter.window.start {
            self.before = ThreadTime::now();
        }
        if now_ns >= meter.window.end
            && self.spent == ThreadTime::default()
            && let (Some(before), Some(now)) = (self.before, ThreadTime::now())
        {
            self.spent = now.since(before);
        }
    }
}
