//! The background executor of one core: slow file work, on the CPU of the event loop and beside it.
//!
//! One glommio executor has a task queue for each kind of job. Checkpoints are written on its own
//! thread, in steps; between two steps the segment queue goes first, because the log may wait for
//! it. Blocking work goes to glommio's thread pool: preallocating a segment, which is one call at
//! the log's pace, and the fsync of a checkpoint.
//!
//! Files are written with plain system calls: glommio's `DmaFile` takes twice the CPU, as most
//! writes to a new file go to another thread of the kernel.
//!
//! A glommio executor can park although a wake-up was meant for it, so [`Background::nudge`] is
//! called from the event loop's tick.
//!
//! Glommio needs io_uring. Without it, a plain thread serves each queue.

use std::fs::File;
use std::future::poll_fn;
use std::io;
use std::ops::ControlFlow;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::task::{Poll, Waker as TaskWaker};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use coracle_driver::{CheckpointDone, CheckpointJob, SegmentJob};
use coracle_ring::{Backend, Ring, Waker};
use coracle_wal::{RealDisk, SegmentDone};
use crossbeam::channel::{Receiver, Sender, TryRecvError, bounded};
use glommio::{
    CpuSet, Latency, LocalExecutor, LocalExecutorBuilder, Placement, PoolPlacement, Shares,
    executor,
};

use crate::mutex::lock;

/// Shares of the executor's time, if both kinds of jobs have something to do.
const SEGMENT_SHARES: usize = 1000;
const CHECKPOINT_SHARES: usize = 100;
/// When the executor interrupts a queue by itself. Not at all: if its timer runs out before the
/// first task of a round begins, it goes to sleep with all of them (glommio-ng 0.12, `run` takes
/// the round for one without tasks), and tasks that have not begun cannot be woken. Checkpoints
/// yield after each step instead.
const NEVER: Duration = Duration::from_secs(24 * 60 * 60);
/// Wakes of this queue interrupt the executor, which otherwise looks for them when it runs out of
/// work.
const URGENT: Latency = Latency::Matters(NEVER);
/// The nice value of the thread that writes checkpoints: the event loop runs first when both can.
/// Not more, or a busy CPU would give it too little to keep up.
const NICE: i32 = 5;
/// Threads for calls that wait: one for a segment, one for a checkpoint.
const POOL_THREADS: usize = 2;
/// Interval of polling whether a new segment may be filled further.
const FILLING_LOOK: Duration = Duration::from_millis(1);

/// The event loop's handle on its background executor. Dropping it ends the executor after the
/// running jobs.
pub(super) struct Background {
    /// Segments are prepared here.
    pub(super) segments: JobQueue<SegmentJob<RealDisk>, SegmentDone<Arc<File>>>,
    /// Checkpoints are written here.
    pub(super) checkpoints: JobQueue<CheckpointJob<RealDisk>, CheckpointDone<RealDisk>>,
    threads: Vec<JoinHandle<()>>,
}

impl Background {
    /// Starts the threads of core `core`, on its `cpu`. They wake `ring` after each finished job.
    pub(super) fn start(core: u16, cpu: Option<usize>, ring: &Ring) -> io::Result<Self> {
        if ring.backend() == Backend::IoUring
            && let Some(background) = Self::with_executor(core, cpu, ring.waker())?
        {
            return Ok(background);
        }
        let ((segments, segment_jobs), (checkpoints, checkpoint_jobs)) = (job_queue(), job_queue());
        let (first, second) = (ring.waker(), ring.waker());
        let threads = vec![
            spawn(core, move || segment_jobs.serve_blocking(&first, make_segment))?,
            spawn(core, move || {
                be_nice(core);
                checkpoint_jobs.serve_blocking(&second, write_checkpoint_blocking);
            })?,
        ];
        Ok(Self { segments, checkpoints, threads })
    }

    /// `None` if glommio cannot make an executor, as with less than 512 KiB of locked memory.
    fn with_executor(core: u16, cpu: Option<usize>, waker: Waker) -> io::Result<Option<Self>> {
        let ((segments, segment_jobs), (checkpoints, checkpoint_jobs)) = (job_queue(), job_queue());
        let (started, starting) = bounded(1);
        let thread = spawn(core, move || match make_executor(core, cpu) {
            Ok(executor) => {
                let _ = started.send(());
                // After the executor has made its pool, which stays as urgent as the event loop.
                be_nice(core);
                executor.run(serve_both(
                    segment_jobs,
                    checkpoint_jobs,
                    Rc::new(move || waker.wake()),
                ));
            }
            Err(error) => {
                tracing::info!(target: "node", core, "the background uses plain threads: {error}");
            }
        })?;
        Ok(starting.recv().ok().map(|()| Self { segments, checkpoints, threads: vec![thread] }))
    }

    /// Wakes the executor if a job is open; harmless otherwise.
    pub(super) fn nudge(&self) {
        self.segments.nudge();
        self.checkpoints.nudge();
    }
}

fn spawn(core: u16, run: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    std::thread::Builder::new().name(format!("background-{core}")).spawn(run)
}

/// Without it all works, only less smoothly.
fn be_nice(core: u16) {
    if let Err(error) = rustix::process::nice(NICE) {
        tracing::warn!(target: "node", core, "the background is not nice: {error}");
    }
}

fn make_executor(core: u16, cpu: Option<usize>) -> glommio::Result<LocalExecutor, ()> {
    let pool = match cpu {
        Some(cpu) => {
            PoolPlacement::Fenced(POOL_THREADS, CpuSet::online()?.filter(|at| at.cpu == cpu))
        }
        None => PoolPlacement::Unbound(POOL_THREADS),
    };
    LocalExecutorBuilder::new(cpu.map_or(Placement::Unbound, Placement::Fixed))
        .name(&format!("background-{core}"))
        .io_memory(64 * 1024)
        .preempt_timer(NEVER)
        .blocking_thread_pool_placement(pool)
        .make()
}

impl Drop for Background {
    fn drop(&mut self) {
        (self.segments.jobs, self.checkpoints.jobs) = (None, None);
        // The executor may park at the very moment of the wake: wake until it is gone.
        for thread in self.threads.drain(..) {
            while !thread.is_finished() {
                wake_parked(&self.segments.parked);
                wake_parked(&self.checkpoints.parked);
                std::thread::sleep(Duration::from_millis(1));
            }
            if thread.join().is_err() {
                tracing::error!(target: "node", "the background executor panicked");
            }
        }
    }
}

/// Where a task waits for its next job.
type Parked = Arc<Mutex<Option<TaskWaker>>>;

/// The channel for one kind of job to the executor, and for the results back. Its capacity is one:
/// the driver takes the result of a job before it hands out the next of that kind.
pub(super) struct JobQueue<J, R> {
    jobs: Option<Sender<J>>,
    results: Receiver<R>,
    parked: Parked,
    is_open: bool,
}

impl<J, R> JobQueue<J, R> {
    /// Submits a job to the executor.
    ///
    /// # Panics
    /// If the result of the one before has not been taken.
    pub(super) fn submit(&mut self, job: J) {
        assert!(!self.is_open, "the driver waits for the job before");
        let taken = self.jobs.as_ref().is_some_and(|jobs| jobs.try_send(job).is_ok());
        assert!(taken, "the executor lives as long as its handle, and has nothing to do");
        self.is_open = true;
        self.nudge();
    }

    /// The finished job's result.
    pub(super) fn finished(&mut self) -> Option<R> {
        let result = self.results.try_recv().ok()?;
        self.is_open = false;
        Some(result)
    }

    fn nudge(&self) {
        if self.is_open {
            wake_parked(&self.parked);
        }
    }
}

/// The executor's end of a [`JobQueue`].
struct Jobs<J, R> {
    jobs: Receiver<J>,
    results: Sender<R>,
    parked: Parked,
}

fn job_queue<J, R>() -> (JobQueue<J, R>, Jobs<J, R>) {
    let ((job_sender, jobs), (results, result_receiver)) = (bounded(1), bounded(1));
    let parked = Parked::default();
    let queue = JobQueue {
        jobs: Some(job_sender),
        results: result_receiver,
        parked: Arc::clone(&parked),
        is_open: false,
    };
    (queue, Jobs { jobs, results, parked })
}

fn wake_parked(slot: &Mutex<Option<TaskWaker>>) {
    let slot = lock(slot);
    if let Some(waker) = &*slot {
        waker.wake_by_ref();
    }
}

/// Runs the jobs of both queues until the event loop hangs up.
async fn serve_both(
    segments: Jobs<SegmentJob<RealDisk>, SegmentDone<Arc<File>>>,
    checkpoints: Jobs<CheckpointJob<RealDisk>, CheckpointDone<RealDisk>>,
    wake: Rc<impl Fn() + 'static>,
) {
    let first = executor().create_task_queue(Shares::Static(SEGMENT_SHARES), URGENT, "segments");
    let shares = Shares::Static(CHECKPOINT_SHARES);
    let second = executor().create_task_queue(shares, Latency::NotImportant, "checkpoints");
    let make = async |job| executor().spawn_blocking(move || make_segment(job)).await;
    let tasks = [
        glommio::spawn_local_into(segments.serve(Rc::clone(&wake), make), first),
        glommio::spawn_local_into(checkpoints.serve(wake, write_checkpoint), second),
    ];
    for task in tasks {
        task.expect("its queue has just been made").await;
    }
}

impl<J, R> Jobs<J, R> {
    /// Runs jobs one after the other until the event loop hangs up.
    async fn serve(self, wake: Rc<impl Fn()>, run: impl AsyncFn(J) -> R) {
        while let Some(job) = self.next().await {
            if self.results.send(run(job).await).is_err() {
                break;
            }
            wake();
        }
    }

    /// The same without an executor.
    fn serve_blocking(self, waker: &Waker, run: fn(J) -> R) {
        while self.jobs.recv().is_ok_and(|job| self.results.send(run(job)).is_ok()) {
            waker.wake();
        }
    }

    async fn next(&self) -> Option<J> {
        poll_fn(|context| {
            let waker = Some(context.waker().clone());
            *lock(&self.parked) = waker;
            match self.jobs.try_recv() {
                Ok(job) => Poll::Ready(Some(job)),
                Err(TryRecvError::Empty) => Poll::Pending,
                Err(TryRecvError::Disconnected) => Poll::Ready(None),
            }
        })
        .await
    }
}

/// Does work on checkpoint files in steps, between which segment work may go first.
async fn write_checkpoint(mut job: CheckpointJob<RealDisk>) -> CheckpointDone<RealDisk> {
    loop {
        let step = match job.waits_for_disk() {
            true => executor().spawn_blocking(move || job.step()).await,
            false => job.step(),
        };
        match step {
            ControlFlow::Continue(rest) => job = rest,
            ControlFlow::Break(done) => return done,
        }
        executor().yield_task_queue_now().await;
    }
}

fn write_checkpoint_blocking(mut job: CheckpointJob<RealDisk>) -> CheckpointDone<RealDisk> {
    loop {
        match job.step() {
            ControlFlow::Continue(rest) => job = rest,
            ControlFlow::Break(done) => return done,
        }
    }
}

/// Runs a segment job, throttled to the pace that the job names.
fn make_segment(job: SegmentJob<RealDisk>) -> SegmentDone<Arc<File>> {
    let began = Instant::now();
    job.run(&mut |filling| {
        while !filling.may_go_on(began.elapsed()) {
            std::thread::sleep(FILLING_LOOK);
        }
    })
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use crossbeam::channel::RecvTimeoutError;

    use super::*;

    /// Says that it is over, also after a panic.
    struct Over<'a>(&'a AtomicBool);

    impl Drop for Over<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    /// Starts on a busy CPU get their first job done. This does not prove that [`NEVER`] is needed:
    /// with a timer of 1 ms it passed 1,500 rounds, though real nodes hung.
    #[test]
    fn the_first_job_is_done_on_a_busy_cpu() {
        let is_over = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let _over = Over(&is_over);
            for _ in 0..4 {
                scope.spawn(|| {
                    while !is_over.load(Ordering::Relaxed) {
                        std::hint::spin_loop();
                    }
                });
            }
            for round in 0..50 {
                let (wake, woken) = bounded(1);
                let (mut numbers, jobs) = job_queue::<u32, u32>();
                let told = move || wake.send(()).expect("the test waits for it");
                let thread = std::thread::spawn(move || {
                    let made = make_executor(0, Some(0)).expect("there is io_uring");
                    made.run(async {
                        let shares = Shares::Static(SEGMENT_SHARES);
                        let queue = executor().create_task_queue(shares, URGENT, "numbers");
                        let task = jobs.serve(Rc::new(told), async |number| 2 * number);
                        glommio::spawn_local_into(task, queue).expect("a new queue").await;
                    });
                });
                numbers.submit(round);
                let began = Instant::now();
                while woken.recv_timeout(Duration::from_millis(10)).is_err() {
                    assert!(began.elapsed() < Duration::from_secs(20), "round {round}");
                    numbers.nudge();
                }
                numbers.jobs = None;
                // The thread has the other end of this.
                while woken.recv_timeout(Duration::from_millis(1)) == Err(RecvTimeoutError::Timeout)
                {
                    wake_parked(&numbers.parked);
                }
                thread.join().expect("it ends when the other end hangs up");
            }
        });
    }

    #[test]
    fn each_job_gets_its_result_and_a_wake() {
        let (mut numbers, jobs) = job_queue::<u32, u32>();
        let (wake, woken) = bounded(1);
        let thread = std::thread::spawn(move || {
            let told = Rc::new(move || wake.send(()).expect("the test waits for it"));
            let double = async |number| executor().spawn_blocking(move || 2 * number).await;
            let executor = LocalExecutorBuilder::new(Placement::Unbound).make();
            executor.expect("there is io_uring").run(jobs.serve(told, double));
        });
        for number in 0..3 {
            numbers.submit(number);
            while woken.recv_timeout(Duration::from_millis(10)).is_err() {
                numbers.nudge();
            }
            assert_eq!(numbers.finished(), Some(2 * number));
            assert_eq!(numbers.finished(), None);
        }
        numbers.jobs = None;
        // The thread has the other end of this.
        while woken.recv_timeout(Duration::from_millis(1)) == Err(RecvTimeoutError::Timeout) {
            wake_parked(&numbers.parked);
        }
        thread.join().expect("it ends when the other end hangs up");
    }
}
