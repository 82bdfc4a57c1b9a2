//! Reads and durable writes without io_uring, by threads that block.
//!
//! A thread owns the buffer and shares the file while it works, so nothing can be freed under it.
//! The queues are bounded by the buffers that the caller has.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rustix::thread::{sched_getaffinity, sched_setaffinity};

use crate::aligned::AlignedBuf;
use crate::event::{Event, Key};
use crate::planted::{Bug, planted};
use crate::request::Direction;
use crate::waker::Waker;

/// Threads that read. Only one writes: of two concurrent syncs on a descriptor, only one may see an
/// error.
const READERS: usize = 4;

/// A read into the first `len` bytes of `buf`, or a write of them.
pub(crate) struct Job {
    pub(crate) direction: Direction,
    pub(crate) key: Key,
    pub(crate) offset: u64,
    pub(crate) buf: AlignedBuf,
    pub(crate) len: usize,
}

type Done = (Job, io::Result<usize>);
type Jobs = VecDeque<(Arc<File>, Job)>;

/// The threads of one ring. They end after it is dropped.
pub(crate) struct FileThreads {
    reads: Arc<JobQueue>,
    writes: Arc<JobQueue>,
    done: Receiver<Done>,
    in_flight: usize,
}

/// Unlike a channel, it has several receivers and none of them spins.
#[derive(Default)]
struct JobQueue {
    state: Mutex<Waiting>,
    changed: Condvar,
}

#[derive(Default)]
struct Waiting {
    jobs: Jobs,
    is_closed: bool,
}

impl FileThreads {
    /// Starts the threads, which wake `waker` after their work. Not on first use, because a read
    /// that fails for lack of a thread would look like a damaged disk.
    pub(crate) fn start(waker: &Waker) -> io::Result<Self> {
        let (results, done) = channel();
        let threads = Self { reads: Arc::default(), writes: Arc::default(), done, in_flight: 0 };
        for _ in 0..READERS {
            let (queue, results, waker) = (threads.reads.clone(), results.clone(), waker.clone());
            spawn("file-reader", move || {
                let mut jobs = Jobs::new();
                while queue.take(1, &mut jobs) {
                    report(jobs.drain(..).map(|(file, job)| job.run(&file)), &results, &waker);
                }
            })?;
        }
        let (queue, waker) = (threads.writes.clone(), waker.clone());
        let sync =
            if planted(Bug::CompletionBeforeSync) { |_: &File| Ok(()) } else { File::sync_data };
        spawn("file-writer", move || {
            let (mut jobs, mut done) = (Jobs::new(), Vec::new());
            while queue.take(usize::MAX, &mut jobs) {
                write_durably(&mut jobs, sync, &mut done);
                report(done.drain(..), &results, &waker);
            }
        })?;
        Ok(threads)
    }

    pub(crate) fn submit(&mut self, file: Arc<File>, job: Job) {
        let queue = if job.direction == Direction::Read { &self.reads } else { &self.writes };
        queue.lock().jobs.push_back((file, job));
        queue.changed.notify_one();
        self.in_flight += 1;
    }

    pub(crate) const fn in_flight(&self) -> usize {
        self.in_flight
    }

    pub(crate) fn take_events(&mut self, events: &mut Vec<Event>) {
        while self.in_flight > 0
            && let Ok((job, result)) = self.done.try_recv()
        {
            self.in_flight -= 1;
            events.push(job.into_event(result));
        }
    }

    /// Drops the jobs that have not begun, and waits for the others: the caller may be about to
    /// unlock the files.
    pub(crate) fn finish(&self, patience: Duration) {
        self.close();
        let deadline = Instant::now() + patience;
        let left = || deadline.saturating_duration_since(Instant::now());
        // The channel closes when the last thread has ended.
        while !planted(Bug::DropDoesNotWait) && self.done.recv_timeout(left()).is_ok() {}
    }

    fn close(&self) {
        for queue in [&self.reads, &self.writes] {
            *queue.lock() = Waiting { jobs: Jobs::new(), is_closed: true };
            queue.changed.notify_all();
        }
    }
}

impl Drop for FileThreads {
    fn drop(&mut self) {
        self.close();
    }
}

impl Job {
    pub(crate) fn into_event(self, result: io::Result<usize>) -> Event {
        Event::of_file(self.direction, self.key, result, self.buf)
    }

    fn run(mut self, file: &File) -> Done {
        loop {
            let result = match self.direction {
                Direction::Read => file.read_at(&mut self.buf[..self.len], self.offset),
                Direction::Write => file.write_at(&self.buf[..self.len], self.offset),
            };
            if !result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::Interrupted) {
                return (self, result);
            }
        }
    }
}

impl JobQueue {
    /// Waits for jobs, and moves the oldest ones to `taken`. Returns false once it is closed.
    fn take(&self, count_max: usize, taken: &mut Jobs) -> bool {
        let state = self.changed.wait_while(self.lock(), |it| it.jobs.is_empty() && !it.is_closed);
        let jobs = &mut state.unwrap_or_else(PoisonError::into_inner).jobs;
        while taken.len() < count_max
            && let Some(job) = jobs.pop_front()
        {
            taken.push_back(job);
        }
        !taken.is_empty()
    }

    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Writes in order, with one sync for neighbouring writes to the same file. A sync that fails is
/// not repeated, because the kernel may have dropped the pages: all its writes fail.
fn write_durably(jobs: &mut Jobs, sync: fn(&File) -> io::Result<()>, done: &mut Vec<Done>) {
    let mut synced = done.len();
    while let Some((file, job)) = jobs.pop_front() {
        done.push(job.run(&file));
        if jobs.front().is_some_and(|(next, _)| Arc::ptr_eq(next, &file)) {
            continue;
        }
        if let Err(error) = sync(&file) {
            for (_, result) in done[synced..].iter_mut().filter(|(_, result)| result.is_ok()) {
                *result =
                    Err(io::Error::from_raw_os_error(error.raw_os_error().unwrap_or(libc::EIO)));
            }
        }
        synced = done.len();
    }
}

fn report(all: impl IntoIterator<Item = Done>, results: &Sender<Done>, waker: &Waker) {
    for done in all {
        // The ring may be gone.
        let _ = results.send(done);
    }
    waker.wake();
}

fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let run = || {
        // The ring's thread may be pinned and busy, so this one takes the CPUs of the main thread.
        // If that fails, it is only slower.
        let cpus = sched_getaffinity(Some(rustix::process::getpid()));
        let _ = cpus.and_then(|cpus| sched_setaffinity(None, &cpus));
        work();
    };
    std::thread::Builder::new().name(name.to_owned()).spawn(run).map(drop)
}
