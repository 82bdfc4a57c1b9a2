//! The `Ring` type: setup, submitting and waiting, and dispatch of completions to their operations.

use std::io;
use std::rc::Rc;
use std::time::{Duration, Instant};

use socket2::SockAddr;

use crate::aligned::AlignedBuf;
use crate::buffers::Pool;
use crate::config::RingConfig;
use crate::epoll::Epoll;
use crate::error::{SetupError, explain, in_step};
use crate::event::{Event, Key};
use crate::file_slot::FileSlot;
use crate::listen::{Listener, accepted_fd};
use crate::queue::{Backend, Queue};
use crate::request::{Completion, Direction, Request};
use crate::slab::{Slab, SlotId};
use crate::socket::{Outgoing, Socket, Starving};
use crate::uring::{CANCEL, Uring};
use crate::waker::Waker;

/// How long a dropped ring waits for its operations. After that it leaks what the kernel may use.
const DROP_PATIENCE: Duration = Duration::from_secs(5);

/// The sockets and files of one core, on one [`Backend`]. Stays on the thread that made it.
///
/// Calls queue operations; [`Ring::wait`] submits them and returns the events. Everything an
/// operation needs (buffers, addresses, descriptors) is owned by the ring from the call until the
/// kernel's last completion, also when the socket is closed in between or the ring dropped.
pub struct Ring {
    pub(crate) queue: Queue,
    /// The operations in flight. An entry is removed at its last completion, never before.
    pub(crate) ops: Slab<Op>,
    pub(crate) sockets: Slab<Socket>,
    pub(crate) files: Slab<FileSlot>,
    pub(crate) listeners: Slab<Listener>,
    pub(crate) pool: Rc<Pool>,
    /// Sockets that found no receive buffer.
    pub(crate) starving: Starving,
    /// The earliest moment at which some listener wants to be tried again.
    pub(crate) accept_retry_at: Option<Instant>,
    /// Events that needed no system call, to be returned by the next wait.
    pub(crate) ready: Vec<Event>,
    /// Finished sends, kept to reuse their allocations.
    #[expect(clippy::vec_box, reason = "the kernel knows the address of what is in the box")]
    pub(crate) spare_outgoing: Vec<Box<Outgoing>>,
    /// A send of [`Ring::send_quietly`] was queued since the last wait.
    pub(crate) has_quiet_send: bool,
    /// The events of such sends that this wait has found.
    pub(crate) quiet_count: usize,
    waker: Waker,
    completions: Vec<Completion>,
}

/// An operation in flight, with all memory the kernel may touch on its behalf.
pub(crate) enum Op {
    /// The multishot poll of the waker's eventfd.
    Wake,
    Accept {
        listener: SlotId,
    },
    Receive {
        socket: SlotId,
    },
    Send {
        socket: SlotId,
        outgoing: Box<Outgoing>,
    },
    Connect {
        socket: SlotId,
        _addr: Box<SockAddr>,
    },
    /// Only with io_uring: the threads of the other back end own what they work on.
    File {
        file: SlotId,
        direction: Direction,
        key: Key,
        buf: AlignedBuf,
    },
}

impl Ring {
    /// Sets up a ring on io_uring, or on epoll where that fails. A seccomp filter may also kill the
    /// process for the attempt: under such a filter, use [`Ring::with_backend`].
    ///
    /// # Errors
    /// See [`SetupError`]: each variant says what to do about it.
    pub fn new(config: RingConfig) -> Result<Self, SetupError> {
        Self::with_backend(config, Backend::IoUring)
            .or_else(|_| Self::with_backend(config, Backend::Epoll))
    }

    /// Sets up a ring on this back end, and tries no other.
    ///
    /// # Errors
    /// As [`Ring::new`].
    pub fn with_backend(config: RingConfig, backend: Backend) -> Result<Self, SetupError> {
        config.validate()?;
        let waker = Waker::new().map_err(in_step("eventfd"))?;
        let pool = Pool::new(config.recv_buffer_count, config.recv_buffer_bytes);
        let queue = match backend {
            Backend::Epoll => Queue::Epoll(Epoll::open(Rc::clone(&pool), &waker)?),
            Backend::IoUring => {
                let explained = |step| move |source| explain(step, source, &config);
                let uring = Uring::open(config.entries)
                    .map_err(explained("queues with SINGLE_ISSUER and DEFER_TASKRUN"))?;
                // SAFETY: this ring lets the pool go only after it is unregistered, or leaks it.
                unsafe { uring.register_buffers(&pool) }
                    .map_err(explained("a ring of receive buffers"))?;
                Queue::Uring(uring)
            }
        };
        let mut ring = Self {
            queue,
            ops: Slab::new(),
            sockets: Slab::new(),
            files: Slab::new(),
            listeners: Slab::new(),
            pool,
            starving: Starving::new(),
            accept_retry_at: None,
            ready: Vec::new(),
            spare_outgoing: Vec::new(),
            has_quiet_send: false,
            quiet_count: 0,
            waker,
            completions: Vec::new(),
        };
        ring.watch_waker();
        Ok(ring)
    }

    /// The back end that this ring uses.
    pub const fn backend(&self) -> Backend {
        match self.queue {
            Queue::Uring(_) => Backend::IoUring,
            Queue::Epoll(_) => Backend::Epoll,
        }
    }

    /// A handle that wakes this ring from any thread.
    pub fn waker(&self) -> Waker {
        self.waker.clone()
    }

    /// Submits all queued operations and sleeps until something happens, at most for `timeout`;
    /// appends the events to `events`. With io_uring that is one system call, or two after
    /// [`Ring::send_quietly`].
    ///
    /// May return without events: at the timeout, on a signal, or after a completion that is
    /// internal to the ring. Handles a bounded number of completions; if more are pending, the next
    /// call does not sleep.
    ///
    /// # Errors
    /// Only when the ring is unusable.
    pub fn wait(&mut self, timeout: Option<Duration>, events: &mut Vec<Event>) -> io::Result<()> {
        if !std::mem::take(&mut self.has_quiet_send) || timeout == Some(Duration::ZERO) {
            return self.wait_once(timeout, events);
        }
        let (began, before) = (Instant::now(), events.len());
        self.quiet_count = 0;
        self.wait_once(timeout, events)?;
        if self.quiet_count == 0 || events.len() - before > self.quiet_count {
            return Ok(());
        }
        self.wait_once(timeout.map(|timeout| timeout.saturating_sub(began.elapsed())), events)
    }

    fn wait_once(&mut self, timeout: Option<Duration>, events: &mut Vec<Event>) -> io::Result<()> {
        let timeout = self.prepare(timeout);
        let nothing_ready = self.ready.is_empty();
        if !nothing_ready {
            events.append(&mut self.ready);
        }
        let may_sleep =
            nothing_ready && timeout != Some(Duration::ZERO) && self.waker.fall_asleep();
        let entered = self.queue.enter(if may_sleep { timeout } else { Some(Duration::ZERO) });
        if self.waker.wake_up() {
            events.push(Event::Woken);
        }
        entered?;
        self.complete(events);
        Ok(())
    }

    /// Submits all queued operations and appends the events, without sleeping.
    ///
    /// # Errors
    /// As [`Ring::wait`].
    pub fn poll(&mut self, events: &mut Vec<Event>) -> io::Result<()> {
        self.wait(Some(Duration::ZERO), events)
    }

    /// Number of operations in flight, including the ring's internal ones.
    pub fn in_flight(&self) -> usize {
        match &self.queue {
            Queue::Uring(_) => self.ops.len(),
            Queue::Epoll(epoll) => self.ops.len() + epoll.files.in_flight(),
        }
    }

    /// Resumes paused receives and accepts. Returns the timeout for the next sleep.
    fn prepare(&mut self, timeout: Option<Duration>) -> Option<Duration> {
        if !self.starving.is_empty() {
            self.feed_starving();
        }
        let Some(at) = self.accept_retry_at else { return timeout };
        let now = Instant::now();
        if at <= now {
            self.retry_accepts(now);
        }
        let Some(at) = self.accept_retry_at else { return timeout };
        let until_retry = at.saturating_duration_since(now);
        Some(timeout.map_or(until_retry, |timeout| timeout.min(until_retry)))
    }

    fn complete(&mut self, events: &mut Vec<Event>) {
        let mut completions = std::mem::take(&mut self.completions);
        self.queue.take_completions(&mut completions);
        for &completion in &completions {
            self.dispatch(completion, events);
        }
        completions.clear();
        self.completions = completions;
        if let Queue::Epoll(epoll) = &mut self.queue {
            epoll.files.take_events(events);
        }
    }

    fn dispatch(&mut self, completion: Completion, events: &mut Vec<Event>) {
        let id = SlotId::from_bits(completion.user_data);
        if completion.user_data & CANCEL != 0 {
            // Not found although not complete: it was on its way between two states.
            if completion.result == -libc::ENOENT
                && self.ops.get(id).is_some()
                && let Queue::Uring(uring) = &mut self.queue
            {
                uring.cancel(id);
            }
            return;
        }
        let Some(op) = self.ops.get(id) else {
            panic!("a completion for {id:?}, which is not in flight: {completion:?}");
        };
        match *op {
            Op::Wake => {
                if !completion.has_more {
                    self.ops.remove(id);
                    self.watch_waker();
                }
            }
            Op::Accept { listener } => self.accepted(id, listener, completion, events),
            Op::Receive { socket } => self.received(id, socket, completion, events),
            Op::Send { .. } | Op::Connect { .. } | Op::File { .. } => {
                let op = self.ops.remove(id).expect("it was there a moment ago");
                self.finish(op, id, result_of(completion), events);
            }
        }
    }

    /// An operation with a single completion has had it.
    fn finish(&mut self, op: Op, id: SlotId, result: io::Result<usize>, events: &mut Vec<Event>) {
        match op {
            Op::Send { socket, outgoing } => self.sent(socket, outgoing, result, events),
            Op::Connect { socket, .. } => self.connected(socket, result.map(drop), events),
            Op::File { file, direction, key, buf } => {
                events.push(Event::of_file(direction, key, result, buf));
                self.file_done(file);
            }
            Op::Wake | Op::Accept { .. } | Op::Receive { .. } => {
                unreachable!("{id:?} has many completions")
            }
        }
    }

    fn watch_waker(&mut self) {
        let op = self.ops.insert(Op::Wake);
        // SAFETY: no memory is involved; this ring's waker keeps the descriptor open.
        unsafe { self.queue.push(op, self.waker.raw_fd(), Request::Wake) };
    }
}

impl Drop for Ring {
    /// Cancels what is in flight and waits for it: the kernel must be done with the memory first.
    fn drop(&mut self) {
        let uring = match &mut self.queue {
            Queue::Uring(uring) => uring,
            Queue::Epoll(epoll) => return epoll.files.finish(DROP_PATIENCE),
        };
        let done = reap_all(uring, &mut self.ops, DROP_PATIENCE);
        if uring.unregister_buffers().is_err() || !done {
            // The kernel may still write to these: leak them to avoid a use after free.
            std::mem::forget(std::mem::take(&mut self.ops));
            std::mem::forget(Rc::clone(&self.pool));
        }
    }
}

/// Cancels all operations and waits for them. Returns false if some do not end in time.
fn reap_all(uring: &mut Uring, ops: &mut Slab<Op>, patience: Duration) -> bool {
    let (deadline, mut completions) = (Instant::now() + patience, Vec::new());
    while ops.len() > 0 {
        // Repeated, because a cancellation misses what is between two states.
        uring.cancel_all();
        let entered = uring.enter(Some(Duration::from_millis(20)));
        uring.take_completions(&mut completions);
        completions.drain(..).for_each(|completion| discard(ops, completion));
        if entered.is_err() || Instant::now() > deadline {
            break;
        }
    }
    ops.len() == 0
}

fn discard(ops: &mut Slab<Op>, completion: Completion) {
    let id = SlotId::from_bits(completion.user_data);
    if completion.user_data & CANCEL != 0 {
        return;
    }
    if matches!(ops.get(id), Some(Op::Accept { .. })) {
        drop(accepted_fd(completion));
    }
    if !completion.has_more {
        ops.remove(id);
    }
}

pub(crate) fn result_of(completion: Completion) -> io::Result<usize> {
    usize::try_from(completion.result)
        .map_err(|_| io::Error::from_raw_os_error(completion.result.wrapping_neg()))
}

#[cfg(test)]
mod tests {
    use std::os::fd::OwnedFd;
    use std::os::unix::net::UnixStream;

    use super::*;

    fn small() -> RingConfig {
        RingConfig { entries: 8, recv_buffer_count: 4, recv_buffer_bytes: 64 }
    }

    fn uring(queue: &mut Queue) -> &mut Uring {
        let Queue::Uring(uring) = queue else { panic!("these tests need io_uring") };
        uring
    }

    fn turn(ring: &mut Ring) -> Vec<Event> {
        let mut events = Vec::new();
        for _ in 0..4 {
            ring.poll(&mut events).expect("the ring works");
        }
        events
    }

    #[test]
    fn configurations_out_of_range_are_refused_by_name() {
        let cases = [
            ("entries", RingConfig { entries: 7, ..small() }),
            ("entries", RingConfig { entries: 32769, ..small() }),
            ("recv_buffer_count", RingConfig { recv_buffer_count: 0, ..small() }),
            ("recv_buffer_count", RingConfig { recv_buffer_count: 48, ..small() }),
            ("recv_buffer_bytes", RingConfig { recv_buffer_bytes: 63, ..small() }),
            ("recv_buffer_bytes", RingConfig { recv_buffer_bytes: (1 << 20) + 1, ..small() }),
        ];
        for (want, config) in cases {
            match Ring::new(config) {
                Err(SetupError::Config { field, .. }) => assert_eq!(field, want),
                other => panic!("{want}: {:?}", other.err()),
            }
        }
        assert!(RingConfig::default().validate().is_ok());
        assert!(Ring::new(small()).is_ok());
    }

    /// Reaping ends what would wait for ever, submitted or not, and says so truthfully.
    #[test]
    fn reaping_waits_for_the_kernel() {
        let mut ring = Ring::new(small()).expect("io_uring works here");
        let (ours, _theirs) = UnixStream::pair().expect("a pair");
        let socket = ring.add_socket(1, ours);
        ring.receive(socket);
        let (pipe, _end) = io::pipe().expect("a pipe");
        let file = ring.add_file(std::fs::File::from(OwnedFd::from(pipe)));
        ring.read(file, 2, 0, AlignedBuf::zeroed(4096), 4096);
        assert!(turn(&mut ring).is_empty());
        ring.read(file, 3, 0, AlignedBuf::zeroed(4096), 4096);
        assert_eq!(ring.in_flight(), 4);
        assert!(reap_all(uring(&mut ring.queue), &mut ring.ops, DROP_PATIENCE));
        assert_eq!(ring.in_flight(), 0);
    }

    /// An operation with more completions to come is still the kernel's.
    #[test]
    fn reaping_waits_for_the_last_completion() {
        let mut ring = Ring::new(small()).expect("io_uring works here");
        let (ours, _theirs) = UnixStream::pair().expect("a pair");
        let socket = ring.add_socket(1, ours);
        ring.receive(socket);
        let (op, _) = ring.ops.iter_mut().last().expect("the receive");
        let more = Completion { user_data: op.to_bits(), result: 1, has_more: true, buffer: None };
        discard(&mut ring.ops, more);
        assert_eq!(ring.in_flight(), 2);
        assert!(reap_all(uring(&mut ring.queue), &mut ring.ops, DROP_PATIENCE));
        assert_eq!(ring.in_flight(), 0);
    }

    #[test]
    fn reaping_does_not_wait_for_ever() {
        let mut ring = Ring::new(small()).expect("io_uring works here");
        // Never handed to the kernel, so its completion never comes.
        let op = ring.ops.insert(Op::Wake);
        assert!(!reap_all(uring(&mut ring.queue), &mut ring.ops, Duration::from_millis(1)));
        assert_eq!(ring.in_flight(), 1, "what the kernel has is kept");
        ring.ops.remove(op);
    }

    /// A cancellation that found nothing although its target is in flight is sent again; one
    /// whose target is gone is over.
    #[test]
    fn a_cancellation_that_missed_its_target_is_repeated() {
        let mut ring = Ring::new(small()).expect("io_uring works here");
        let (ours, _theirs) = UnixStream::pair().expect("a pair");
        let socket = ring.add_socket(1, ours);
        ring.receive(socket);
        assert!(turn(&mut ring).is_empty());
        let (target, _) = ring.ops.iter_mut().last().expect("the receive");
        let missed = Completion {
            user_data: target.to_bits() | CANCEL,
            result: -libc::ENOENT,
            has_more: false,
            buffer: None,
        };
        let mut events = Vec::new();
        ring.dispatch(missed, &mut events);
        assert!(uring(&mut ring.queue).has_unsubmitted());
        ring.pause_receive(socket);
        assert!(turn(&mut ring).is_empty());
        assert_eq!(ring.in_flight(), 1, "the receive is gone");
        ring.dispatch(missed, &mut events);
        assert!(!uring(&mut ring.queue).has_unsubmitted() && events.is_empty());
    }
}
