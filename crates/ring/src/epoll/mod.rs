//! The epoll back end: turns the readiness of sockets into the completions that io_uring would
//! give.
//!
//! A socket is registered once, edge-triggered. So its readiness is remembered here until a call
//! finds it exhausted, also while nobody wants its bytes. An event only updates that memory: no
//! event is kept that could reach a later socket with the same descriptor.
//!
//! Not here: ownership, closing and back-pressure (`socket`, `listen`), files (`file_threads`).

mod calls;

use std::collections::VecDeque;
use std::io;
use std::os::fd::RawFd;
use std::rc::Rc;
use std::time::Duration;

use libc::{EAGAIN, EPOLLERR, EPOLLHUP, EPOLLIN, EPOLLOUT, EPOLLPRI, EPOLLRDHUP};

use self::calls::Poller;
use crate::buffers::Pool;
use crate::error::{SetupError, in_step};
use crate::file_threads::FileThreads;
use crate::planted::{Bug, planted};
use crate::request::{Completion, Request};
use crate::slab::SlotId;
use crate::waker::Waker;

/// Connections that are accepted before other sockets get their turns.
const ACCEPTS_MAX: usize = 64;
/// The end of a stream, an error and urgent data each make a receive short although the next one
/// has something to report.
const INTERRUPTIONS: i32 = EPOLLRDHUP | EPOLLHUP | EPOLLERR | EPOLLPRI;

pub(crate) struct Epoll {
    poller: Poller,
    /// By descriptor.
    watches: Vec<Option<Box<Watch>>>,
    due: Due,
    pool: Rc<Pool>,
    /// Receive buffers that were filled, modulo 2^16.
    filled: u16,
    /// Bounded by the operations, the receive buffers and [`ACCEPTS_MAX`].
    completions: Vec<Completion>,
    pub(crate) files: FileThreads,
    /// The threads have a waker of their own, because the ring's causes an event.
    files_waker: Waker,
}

/// A registered socket.
#[derive(Default)]
struct Watch {
    receive: Slot,
    /// An accept, a send or a connect.
    other: Slot,
    /// It has had one of the [`INTERRUPTIONS`].
    is_interrupted: bool,
}

/// The place for one operation.
#[derive(Default)]
struct Slot {
    op: Option<(SlotId, Request)>,
    /// A call would fail with `EAGAIN`, unless an event has come since.
    is_exhausted: bool,
}

/// The sockets with an operation whose slot is not exhausted, each once, in the order of their
/// turns.
#[derive(Default)]
struct Due {
    /// These wait while there is no receive buffer.
    receives: VecDeque<RawFd>,
    others: VecDeque<RawFd>,
}

impl Epoll {
    pub(crate) fn open(pool: Rc<Pool>, waker: &Waker) -> Result<Self, SetupError> {
        let poller = Poller::new().map_err(in_step("epoll"))?;
        let files_waker = Waker::new().map_err(in_step("eventfd"))?;
        for waker in [waker, &files_waker] {
            poller.add(waker.raw_fd(), EPOLLIN).map_err(in_step("epoll"))?;
        }
        let files =
            FileThreads::start(&files_waker).map_err(|source| SetupError::NoThread { source })?;
        let (watches, due, completions) = Default::default();
        Ok(Self { poller, watches, due, pool, filled: 0, completions, files, files_waker })
    }

    /// # Safety
    /// `fd` and all memory that `request` refers to stay valid until its last completion.
    #[inline]
    pub(crate) unsafe fn push(&mut self, op: SlotId, fd: RawFd, request: Request) {
        match request {
            // The waker is registered for good.
            Request::Wake => return,
            Request::Accept => calls::set_nonblocking(fd, true),
            // Before it is registered: an unconnected socket counts as writable and hung up.
            Request::Connect { addr, len } => {
                // SAFETY: the caller's promise.
                let result = unsafe { calls::connect(fd, addr, len) };
                if result != -libc::EINPROGRESS {
                    return self.completions.push(last(op, result));
                }
            }
            Request::Receive { .. } | Request::Send { .. } => {}
        }
        if watch_of(&mut self.watches, fd).is_none()
            && let Err(error) = self.register(fd)
        {
            return self.completions.push(last(op, calls::negated(&error)));
        }
        let watch = watch_of(&mut self.watches, fd).expect("it is registered");
        let (slot, due) = match request {
            Request::Receive { .. } => (&mut watch.receive, &mut self.due.receives),
            _ => (&mut watch.other, &mut self.due.others),
        };
        assert!(slot.op.is_none(), "{request:?} on socket {fd} beside {:?}", slot.op);
        slot.op = Some((op, request));
        slot.is_exhausted |= matches!(request, Request::Connect { .. });
        if !slot.is_exhausted {
            due.push_back(fd);
        }
    }

    pub(crate) fn cancel(&mut self, op: SlotId, fd: RawFd) {
        let Some(Watch { receive, other, .. }) = watch_of(&mut self.watches, fd) else { return };
        for (slot, due) in [(receive, &mut self.due.receives), (other, &mut self.due.others)] {
            if slot.op.take_if(|(own, _)| *own == op).is_some() {
                if !slot.is_exhausted {
                    due.retain(|&waiting| waiting != fd);
                }
                slot.is_exhausted |= planted(Bug::ReadinessForgotten);
                self.completions.push(last(op, -libc::ECANCELED));
            }
        }
    }

    pub(crate) fn forget(&mut self, fd: RawFd) {
        let watch = self.watches.get_mut(fd as usize).filter(|_| !planted(Bug::DescriptorReused));
        if watch.and_then(Option::take).is_some() {
            self.poller.remove(fd);
        }
    }

    /// Makes the calls that would not block. If there are none, it waits for at most `timeout`.
    pub(crate) fn enter(&mut self, timeout: Option<Duration>) -> io::Result<()> {
        let can_receive =
            !self.due.receives.is_empty() && self.pool.next_free(self.filled).is_some();
        if !self.due.others.is_empty() {
            self.run_others();
        }
        let sleeps = self.completions.is_empty()
            && !can_receive
            && timeout != Some(Duration::ZERO)
            && self.files_waker.fall_asleep();
        let events = self.poller.wait(if sleeps { timeout } else { Some(Duration::ZERO) });
        self.files_waker.wake_up();
        for (fd, flags) in events? {
            if let Some(watch) = watch_of(&mut self.watches, fd) {
                watch.note(fd, flags, &mut self.due);
            }
        }
        if !self.due.others.is_empty() {
            self.run_others();
        }
        if !self.due.receives.is_empty() {
            self.run_receives();
        }
        Ok(())
    }

    pub(crate) fn take_completions(&mut self, taken: &mut Vec<Completion>) {
        std::mem::swap(taken, &mut self.completions);
    }

    #[cold]
    fn register(&mut self, fd: RawFd) -> io::Result<()> {
        self.poller.add(fd, EPOLLIN | EPOLLOUT | INTERRUPTIONS)?;
        self.watches.resize_with(self.watches.len().max(fd as usize + 1), || None);
        self.watches[fd as usize] = Some(Box::default());
        Ok(())
    }

    fn run_others(&mut self) {
        let mut accepted = 0;
        let mut turns = self.due.others.len();
        while turns > 0
            && let Some(fd) = self.due.others.pop_front()
        {
            turns -= 1;
            let slot = &mut watch_of(&mut self.watches, fd).expect("it is due").other;
            let (op, request) = slot.op.expect("it is due");
            let result = match request {
                Request::Accept => calls::accept(fd),
                Request::Connect { .. } => calls::connect_result(fd),
                // SAFETY: the promise of whoever has pushed it.
                Request::Send { header } => unsafe { calls::send(fd, header) },
                Request::Wake | Request::Receive { .. } => unreachable!("{request:?} is not here"),
            };
            if result == -EAGAIN {
                slot.is_exhausted = true;
            } else if result >= 0 && matches!(request, Request::Accept) {
                self.completions.push(Completion { has_more: true, ..last(op, result) });
                self.due.others.push_back(fd);
                accepted += 1;
                turns += usize::from(accepted < ACCEPTS_MAX);
            } else {
                slot.op = None;
                self.completions.push(last(op, result));
            }
        }
    }

    /// Readable sockets take turns, one buffer each.
    fn run_receives(&mut self) {
        while let Some((buffer, memory)) = self.pool.next_free(self.filled)
            && let Some(fd) = self.due.receives.pop_front()
        {
            let watch = watch_of(&mut self.watches, fd).expect("it is due");
            let Some((op, Request::Receive { limit_bytes })) = watch.receive.op else {
                unreachable!("socket {fd} is due without a receive");
            };
            let len = limit_bytes.map_or(memory.len(), |limit| memory.len().min(limit as usize));
            // SAFETY: the buffer is free, so nothing else refers to it.
            let result = unsafe { calls::receive(fd, memory.cast(), len) };
            // Taking a short receive as the last one saves a call for each request (epoll(7)).
            let is_short = (1..len as i32).contains(&result) && !watch.is_interrupted;
            watch.receive.is_exhausted = is_short || result == -EAGAIN;
            if result == -EAGAIN {
                continue;
            }
            let has_more = result > 0 && limit_bytes.is_none();
            if !has_more {
                watch.receive.op = None;
            } else if !is_short {
                self.due.receives.push_back(fd);
            }
            let buffer = (result > 0).then_some(buffer);
            self.filled = self.filled.wrapping_add(buffer.is_some().into());
            self.completions.push(Completion { has_more, buffer, ..last(op, result) });
        }
    }
}

impl Watch {
    /// Records an event.
    fn note(&mut self, fd: RawFd, flags: i32, due: &mut Due) {
        self.is_interrupted |= flags & INTERRUPTIONS != 0;
        let is_listener = matches!(self.other.op, Some((_, Request::Accept)));
        let for_other = if is_listener { EPOLLIN } else { EPOLLOUT } | EPOLLHUP | EPOLLERR;
        for (slot, wanted, due) in [
            (&mut self.receive, EPOLLIN | INTERRUPTIONS, &mut due.receives),
            (&mut self.other, for_other, &mut due.others),
        ] {
            if flags & wanted != 0 && std::mem::take(&mut slot.is_exhausted) && slot.op.is_some() {
                due.push_back(fd);
            }
        }
    }
}

fn watch_of(watches: &mut [Option<Box<Watch>>], fd: RawFd) -> Option<&mut Watch> {
    watches.get_mut(fd as usize)?.as_deref_mut()
}

/// The last completion of an operation.
const fn last(op: SlotId, result: i32) -> Completion {
    Completion { user_data: op.to_bits(), result, has_more: false, buffer: None }
}

#[cfg(test)]
mod tests;
