//! Waking a ring from another thread, through an eventfd.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::{AsRawFd, FromRawFd, RawFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

/// The ring's thread is running; it checks the state before it sleeps.
const AWAKE: u8 = 0;
/// `wake` was called since the ring last checked.
const NOTIFIED: u8 = 1;
/// The ring's thread sleeps or is about to: only now a system call is needed.
const SLEEPING: u8 = 2;

/// Makes its ring return [`crate::Event::Woken`] from the current or the next wait.
///
/// Several calls before the ring checks again are coalesced into one event. What the caller wrote
/// before [`Waker::wake`] (a queue entry, say) is visible to the ring's thread at that event.
#[derive(Clone, Debug)]
pub struct Waker {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    state: AtomicU8,
    /// An eventfd. It is written but never read: both back ends react to each write.
    event: File,
}

impl Waker {
    pub(crate) fn new() -> io::Result<Self> {
        // SAFETY: no memory is involved.
        let raw = unsafe { libc::eventfd(0, libc::EFD_CLOEXEC) };
        if raw < 0 {
            return Err(io::Error::last_os_error());
        }
        // SAFETY: the descriptor was just made and nobody else knows it.
        let event = unsafe { File::from_raw_fd(raw) };
        Ok(Self { shared: Arc::new(Shared { state: AtomicU8::new(AWAKE), event }) })
    }

    /// Wakes the ring. Costs a system call only if the ring sleeps and nobody woke it yet.
    ///
    /// Has no effect after the ring is dropped.
    pub fn wake(&self) {
        if self.shared.state.swap(NOTIFIED, Ordering::AcqRel) == SLEEPING {
            let written = (&self.shared.event).write(&1u64.to_ne_bytes());
            assert!(written.is_ok(), "an eventfd takes 2^64 wakes: {written:?}");
        }
    }

    pub(crate) fn raw_fd(&self) -> RawFd {
        self.shared.event.as_raw_fd()
    }

    /// Announces that the ring will sleep. Returns false if `wake` was called: do not sleep then.
    pub(crate) fn fall_asleep(&self) -> bool {
        let state = &self.shared.state;
        state.compare_exchange(AWAKE, SLEEPING, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }

    /// Marks the ring as awake. Returns whether `wake` was called since the last call.
    pub(crate) fn wake_up(&self) -> bool {
        let state = &self.shared.state;
        state.load(Ordering::Relaxed) != AWAKE && state.swap(AWAKE, Ordering::AcqRel) == NOTIFIED
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn writes(waker: &Waker) -> u64 {
        // A read would block on zero: ask the kernel's description of the descriptor instead.
        let path = format!("/proc/self/fdinfo/{}", waker.raw_fd());
        let text = std::fs::read_to_string(path).expect("the descriptor is open");
        let count = text.lines().find_map(|line| line.strip_prefix("eventfd-count:"));
        u64::from_str_radix(count.expect("it is an eventfd").trim(), 16).expect("hexadecimal")
    }

    #[test]
    fn only_the_first_wake_of_a_sleeping_ring_costs_a_system_call() {
        let waker = Waker::new().expect("eventfd");
        waker.wake();
        waker.wake();
        assert_eq!(writes(&waker), 0, "the ring is awake and will look");
        assert!(!waker.fall_asleep(), "the wake is not slept through");
        assert!(waker.wake_up());
        assert!(!waker.wake_up(), "one event for many wakes");

        assert!(waker.fall_asleep());
        waker.wake();
        waker.wake();
        assert_eq!(writes(&waker), 1);
        assert!(waker.wake_up());
        assert!(waker.fall_asleep());
        assert!(!waker.wake_up(), "woken by something else");
    }
}
