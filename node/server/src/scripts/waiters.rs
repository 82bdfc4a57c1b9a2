//! The scripts of one core that have waited for keys (`docs/internals/scripts.md`).
//!
//! Their threads may have turned to other work, so `SCRIPT KILL` and the time limit reach them
//! here.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

use coracle_engine::{Core, Job, WaitId};
use coracle_script::Stopped;

/// How often a waiting thread looks whether it is needed elsewhere.
const POLL_TIME: Duration = Duration::from_millis(2);

/// What `SCRIPT KILL` needs of all cores.
#[derive(Default)]
pub(super) struct Kills {
    count: AtomicU64,
    waiters: AtomicUsize,
}

impl Kills {
    pub(super) fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    /// Returns whether there is a script to stop.
    pub(super) fn kill(&self) -> bool {
        self.count.fetch_add(1, Ordering::Relaxed);
        self.waiters.load(Ordering::Relaxed) > 0
    }
}

/// Takes jobs to a waiting thread, until either side closes it.
pub(crate) struct Handoff {
    state: Mutex<(Option<Box<Job>>, bool)>,
    changed: Condvar,
    /// [`Kills::count`] when the script began.
    kills: u64,
}

impl Handoff {
    pub(super) fn new(kills: &Kills) -> Self {
        Self { state: Mutex::default(), changed: Condvar::new(), kills: kills.count() }
    }

    /// Waits for a job. `None` if none will come, or the thread `must_leave`.
    pub(super) fn take(&self, mut must_leave: impl FnMut() -> bool) -> Option<Box<Job>> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        loop {
            let (job, is_closed) = &mut *state;
            *is_closed = job.is_none() && (*is_closed || must_leave());
            if job.is_some() || *is_closed {
                return job.take();
            }
            let woken = self.changed.wait_timeout(state, POLL_TIME);
            state = woken.unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    /// Closes it with `None`. Returns the job if it is closed.
    pub(super) fn put(&self, job: Option<Box<Job>>) -> Option<Box<Job>> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if state.1 {
            return job;
        }
        let is_closed = job.is_none();
        *state = (job, is_closed);
        drop(state);
        self.changed.notify_one();
        None
    }
}

struct Waiter {
    id: WaitId,
    kills: u64,
    /// The wait that is not answered yet, and its start.
    open: Option<(Arc<Handoff>, Instant)>,
    /// The time of those that are.
    waited: Duration,
}

/// Each belongs to an attempt of the engine, which bounds their number.
pub(super) struct Waiters {
    all: Vec<Waiter>,
    kills: Arc<Kills>,
    time_max: Duration,
}

impl Waiters {
    pub(super) const fn new(kills: Arc<Kills>, time_max: Duration) -> Self {
        Self { all: Vec::new(), kills, time_max }
    }

    pub(super) fn add(&mut self, id: WaitId, handoff: Arc<Handoff>) {
        let (kills, open) = (handoff.kills, Some((handoff, Instant::now())));
        if let Some(waiter) = self.all.iter_mut().find(|it| it.id == id) {
            waiter.open = open;
        } else {
            self.kills.waiters.fetch_add(1, Ordering::Relaxed);
            self.all.push(Waiter { id, kills, open, waited: Duration::ZERO });
        }
    }

    /// Returns the job unless a thread waits for it.
    pub(super) fn hand_over(&mut self, job: Box<Job>) -> Option<Box<Job>> {
        let Some(waiter) = self.all.iter_mut().find(|it| job.answers(it.id)) else {
            return Some(job);
        };
        let Some((handoff, since)) = waiter.open.take() else { return Some(job) };
        waiter.waited += since.elapsed();
        handoff.put(Some(job))
    }

    /// Stops the scripts that are killed or out of time, and forgets those that wait no more.
    pub(super) fn check(&mut self, core: &mut Core) {
        self.all.retain(|Waiter { id, kills, open, waited }| {
            if *kills != self.kills.count() {
                core.stop_waiting(*id, Stopped::Killed.reply());
            } else if open.as_ref().is_some_and(|it| *waited + it.1.elapsed() > self.time_max) {
                core.stop_waiting(*id, Stopped::Time(self.time_max).reply());
            }
            let is_waiting = core.is_waiting(*id);
            if !is_waiting {
                open.iter().for_each(|(handoff, _)| drop(handoff.put(None)));
                self.kills.waiters.fetch_sub(1, Ordering::Relaxed);
            }
            is_waiting
        });
    }
}
