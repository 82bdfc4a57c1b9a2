//! Measures the latency of one core's commands, from parsing to the reply.
//!
//! A command costs no reading of the clock and no allocation unless it is slow: it gets the core's
//! latest reading, and the first bytes of its request are kept unparsed.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coracle_engine::command::{CommandId, Scope, Spec};
use coracle_engine::{CoreId, Reply};

use super::input::buffer::InputBuffer;
use super::key_stats;

use super::state::ClientState;
use crate::admin::{Event, QueuedNames, Timings, Verdict};
use crate::clock::wall;

/// Bytes that are kept of each request.
pub(super) const KEPT_BYTES_MAX: usize = 256;
/// Slow commands that a core may log at once. After that it logs one per millisecond: under a heavy
/// load all commands are slow, and logging them would make them slower.
const BURST_MAX: u32 = 1024;

/// The cached clock of one core, and its handle on the node's [`Timings`].
pub(crate) struct Meter {
    timings: Arc<Timings>,
    core: CoreId,
    started: Instant,
    /// The latest reading, in microseconds since `started`.
    now_us: Cell<u64>,
    /// How many slow commands may still be logged.
    allowance: Cell<u32>,
    /// The longest command since the last tick.
    longest_us: Cell<u64>,
}

impl Meter {
    pub(crate) fn new(timings: Arc<Timings>, core: CoreId) -> Self {
        let (now_us, allowance, longest_us) = (Cell::new(0), Cell::new(BURST_MAX), Cell::new(0));
        Self { timings, core, started: Instant::now(), now_us, allowance, longest_us }
    }

    /// Caches a reading of the clock.
    pub(crate) fn set_time(&self, now: Instant) {
        self.now_us.set(micros(now.duration_since(self.started)));
    }

    /// Refills the slow log's rate limit for a tick of this length.
    pub(crate) fn tick(&self, tick_ms: u32) {
        self.allowance.set(BURST_MAX.min(self.allowance.get() + tick_ms));
        self.longest_us.set(0);
    }

    /// Records the latency of a log write.
    pub(crate) fn log_written(&self, time: Duration) {
        if self.timings.slowlog.is_slow(micros(time)) {
            self.spike(Event::LogWrite, micros(time));
        }
    }

    fn spike(&self, event: Event, usec: u64) {
        self.timings.spikes.add(event, wall().0 / 1000, usec / 1000);
    }

    #[cold]
    fn slow(
        &self,
        spec: &'static Spec,
        usec: u64,
        request: &[u8],
        queued: &QueuedNames,
        state: &ClientState,
    ) {
        // They wait for all cores, and an open console would push all else out of the log.
        if key_stats::Query::is_one(spec) {
            return;
        }
        if usec > self.longest_us.get() {
            self.longest_us.set(usec);
            self.spike(Event::Command, usec);
        }
        let Some(left) = self.allowance.get().checked_sub(1) else { return };
        self.allowance.set(left);
        let has_queued = matches!(spec.id, CommandId::Exec | CommandId::KvOnce);
        self.timings.slowlog.push(|entry| {
            (entry.unix_seconds, entry.usec) = (wall().0 / 1000, usec);
            entry.set_request(spec, request, has_queued.then_some(queued));
            entry.peer.clone_from(&state.peer);
            entry.name.clone_from(&state.name);
        });
    }
}

/// Counts the commands of a transaction that have failed.
pub(super) fn count_errors(timings: &Timings, core: CoreId, reply: &Reply) {
    let Reply::Array(replies) = reply else { return };
    for reply in replies {
        if let Reply::Error(text) = reply {
            timings.errors.count(core, text);
        }
    }
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// One command that is being timed.
#[derive(Clone, Copy, Default)]
pub(super) struct Timing {
    /// `None` for an unknown command.
    spec: Option<&'static Spec>,
    /// When it was taken; once it is answered, how long it took.
    usec: u64,
    /// Bytes of it in [`Calls::requests`].
    kept_bytes: u16,
    verdict: Verdict,
    /// A transaction was open after it.
    is_queued: bool,
}

impl Timing {
    pub(super) const fn spec(&self) -> Option<&'static Spec> {
        self.spec
    }
}

/// The commands of one connection that are being timed.
pub(super) struct Calls {
    meter: Rc<Meter>,
    /// The first bytes of each, in their order.
    requests: InputBuffer,
    /// The one that is being taken.
    current: Timing,
    queued: QueuedNames,
}

impl Calls {
    pub(super) fn new(meter: Rc<Meter>) -> Self {
        Self {
            meter,
            requests: InputBuffer::default(),
            current: Timing::default(),
            queued: QueuedNames::default(),
        }
    }

    /// Starts to time a command; `request` is its raw bytes.
    pub(super) fn begin(&mut self, request: &[u8]) {
        let kept = &request[..request.len().min(KEPT_BYTES_MAX)];
        self.requests.extend(kept);
        debug_assert_eq!(self.current.kept_bytes, 0, "each command gets a reply");
        let (usec, kept_bytes) = (self.meter.now_us.get(), kept.len() as u16);
        self.current = Timing { usec, kept_bytes, ..Timing::default() };
    }

    /// Records which command is being timed.
    pub(super) const fn name(&mut self, spec: &'static Spec) {
        self.current.spec = Some(spec);
    }

    /// Takes the current call, to be kept with its reply.
    pub(super) fn take(&mut self) -> Timing {
        std::mem::take(&mut self.current)
    }

    /// Refreshes the cached clock after slow work.
    pub(super) fn read_clock(&self) {
        self.meter.set_time(Instant::now());
    }

    /// Gives a blocking command no latency: it may have waited for other clients.
    pub(super) fn unblocked(&self, call: &mut Timing) {
        (call.usec, call.verdict) = (self.meter.now_us.get(), Verdict::Untimed);
    }

    /// Records that the command that is being taken was only queued. `EXEC` gets its time.
    pub(super) const fn queued(&mut self) {
        (self.current.verdict, self.current.is_queued) = (Verdict::Untimed, true);
    }

    /// Leaves the time until now out of the latency of the command that is being taken.
    pub(super) fn restart_current(&mut self) {
        self.current.usec = self.meter.now_us.get();
    }

    /// Records the latency and the outcome of a command.
    #[inline(always)]
    pub(super) fn answered(&self, call: &mut Timing, reply: &Reply) {
        if let Some(core) = self.answered_large(call, reply) {
            count_errors(&self.meter.timings, core, reply);
        }
    }

    /// The same in constant time. For a transaction it returns the core for [`count_errors`].
    #[inline]
    pub(super) fn answered_large(&self, call: &mut Timing, reply: &Reply) -> Option<CoreId> {
        call.usec = self.meter.now_us.get().saturating_sub(call.usec);
        if let Reply::Error(text) = reply {
            call.verdict = Verdict::of(reply);
            self.meter.timings.errors.count(self.meter.core, text);
        }
        let is_exec = |it: &Spec| it.scope == Scope::Transaction && it.id == CommandId::Exec;
        call.spec.is_some_and(is_exec).then_some(self.meter.core)
    }

    /// Adds the oldest answered command to the statistics, and to the slow log if it was slow.
    pub(super) fn finish(&mut self, call: Timing, state: &ClientState) {
        let (meter, Timing { spec, usec, kept_bytes, verdict, is_queued }) = (&*self.meter, call);
        if let Some(spec) = spec {
            let request = || &self.requests.rest()[..kept_bytes.into()];
            meter.timings.counters.count(meter.core, spec, verdict, usec);
            let is_new = || meter.allowance.get() > 0 || usec > meter.longest_us.get();
            if meter.timings.slowlog.is_slow(usec) && is_new() && state.user.is_authenticated() {
                meter.slow(spec, usec, request(), &self.queued, state);
            }
            if !is_queued {
                self.queued.clear();
            } else if spec.scope != Scope::Transaction {
                self.queued.push(spec, request());
            }
        }
        self.requests.consume(kept_bytes.into());
    }

    /// Bytes of requests that are kept for the slow log.
    pub(super) const fn bytes(&self) -> usize {
        self.requests.len()
    }

    /// Releases the memory if no command is under way.
    pub(super) fn shrink(&mut self) {
        self.requests.shrink();
        self.queued.shrink();
    }
}
