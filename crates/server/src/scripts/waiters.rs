//! The scripts of one core that have waited for keys (`docs/internals/scripts.md`).
//!
//! Their threads may have turned to other work, so `SCRIPT KILL` and the time limit reach them
//! here.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

use coracle_engine::{Core, Job, WaitId};
use coracle_script::Stopped;

use super::running::Kind;
use crate::mutex::lock;

/// How often a waiting thread looks whether it is needed elsewhere.
const POLL_TIME: Duration = Duration::from_millis(2);

/// What `SCRIPT KILL` and `FUNCTION KILL` need of all cores, by [`Kind`].
#[derive(Default)]
pub(super) struct Kills {
    counts: [AtomicU64; 2],
    waiters: [AtomicUsize; 2],
}

impl Kills {
    fn counts(&self) -> [u64; 2] {
        self.counts.each_ref().map(|count| count.load(Ordering::Relaxed))
    }

    /// Stops the waiters of one kind. Returns the kinds of which there are any.
    pub(super) fn kill(&self, kind: Kind) -> impl Iterator<Item = Kind> {
        self.counts[kind as usize].fetch_add(1, Ordering::Relaxed);
        let has_any = |it: &Kind| self.waiters[*it as usize].load(Ordering::Relaxed) > 0;
        [Kind::Script, Kind::Function].into_iter().filter(has_any)
    }
}

/// Takes jobs to a waiting thread, until either side closes it.
pub(crate) struct Handoff {
    state: Mutex<(Option<Box<Job>>, bool)>,
    changed: Condvar,
    /// [`Kills::counts`] when the script began.
    kills: [u64; 2],
}

impl Handoff {
    pub(super) fn new(kills: &Kills) -> Self {
        Self { state: Mutex::default(), changed: Condvar::new(), kills: kills.counts() }
    }

    /// Waits for a job. `None` if none will come, or the thread `must_leave`.
    pub(super) fn take(&self, mut must_leave: impl FnMut() -> bool) -> Option<Box<Job>> {
        let mut state = lock(&self.state);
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
        let mut state = lock(&self.state);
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
    kind: Kind,
    kills: [u64; 2],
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

    pub(super) fn add(&mut self, id: WaitId, kind: Kind, handoff: Arc<Handoff>) {
        let (kills, open) = (handoff.kills, Some((handoff, Instant::now())));
        self.kills.waiters[kind as usize].fetch_add(1, Ordering::Relaxed);
        if let Some(waiter) = self.all.iter_mut().find(|it| it.id == id) {
            self.kills.waiters[waiter.kind as usize].fetch_sub(1, Ordering::Relaxed);
            (waiter.kind, waiter.open) = (kind, open);
        } else {
            self.all.push(Waiter { id, kind, kills, open, waited: Duration::ZERO });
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
        self.all.retain(|Waiter { id, kind, kills, open, waited }| {
            if kills[*kind as usize] != self.kills.counts()[*kind as usize] {
                core.stop_waiting(*id, Stopped::Killed.reply());
            } else if open.as_ref().is_some_and(|it| *waited + it.1.elapsed() > self.time_max) {
                core.stop_waiting(*id, Stopped::Time(self.time_max).reply());
            }
            let is_waiting = core.is_waiting(*id);
            if !is_waiting {
                open.iter().for_each(|(handoff, _)| drop(handoff.put(None)));
                self.kills.waiters[*kind as usize].fetch_sub(1, Ordering::Relaxed);
            }
            is_waiting
        });
    }
}
