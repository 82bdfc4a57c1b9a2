//! The ReadIndex queue of one group (thesis §6.4): reads are batched per turn into one context,
//! confirmed by a quorum, and held until the state machine has applied their index.

use std::collections::{BTreeMap, VecDeque};
use std::mem;

use coracle_raft::LogIndex;

use crate::planted::{Bug, planted};
use crate::request::Task;

/// A read and the entry it must see whatever the read index is.
#[derive(Debug)]
struct Read {
    task: Task,
    floor: LogIndex,
    /// The round of the core that confirms it, while reads are shared.
    round: u64,
}

/// The reads of one group that have not been answered.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    /// Arrived since the last context was made.
    open: Vec<Read>,
    /// Those in `open` wait for rounds of the core, and need no context.
    are_shared: bool,
    /// Asked for under a context, oldest first.
    waiting: VecDeque<(u64, Vec<Read>)>,
    /// Confirmed; to be served once this index is applied.
    blocked: BTreeMap<LogIndex, Vec<Task>>,
    /// Confirmed; to be served once no bucket waits with an entry up to this index.
    settling: BTreeMap<LogIndex, Vec<Task>>,
    count: usize,
}

impl Reads {
    pub(crate) fn push(&mut self, task: Task, floor: LogIndex) {
        self.count += 1;
        self.stop_sharing();
        self.open.push(Read { task, floor, round: 0 });
    }

    /// Whether a read in a round of the core would overtake none.
    pub(crate) fn may_share(&self) -> bool {
        !self.awaits_index() && !self.is_open()
    }

    /// Whether a context is not answered yet.
    pub(crate) fn awaits_index(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Adds a read that is served at `index`, once a round of the core is confirmed.
    pub(crate) fn push_shared(&mut self, task: Task, index: LogIndex, round: u64) {
        self.count += 1;
        self.are_shared = true;
        self.open.push(Read { task, floor: index, round });
    }

    /// Reads that wait for rounds of the core get a context instead.
    pub(crate) const fn stop_sharing(&mut self) {
        self.are_shared = false;
    }

    pub(crate) fn awaited_round(&self) -> Option<u64> {
        self.open.first().filter(|_| self.are_shared).map(|read| read.round)
    }

    /// As [`Self::confirmed`], for all rounds of the core up to `round`.
    pub(crate) fn round_confirmed(
        &mut self,
        (round, index): (u64, LogIndex),
        applied: LogIndex,
        serve: &mut VecDeque<Task>,
    ) {
        if !self.are_shared {
            return;
        }
        let mut open = mem::take(&mut self.open);
        let count = open.partition_point(|read| read.round <= round);
        for Read { task, floor, .. } in open.drain(..count) {
            self.serve_at(task, floor.max(index), applied, |task| serve.push_back(task));
        }
        self.open = open;
    }

    fn serve_at(
        &mut self,
        task: Task,
        needed: LogIndex,
        applied: LogIndex,
        serve: impl FnOnce(Task),
    ) {
        if needed <= applied || planted(Bug::ReadBeforeApplied) {
            self.count -= 1;
            serve(task);
        } else {
            self.blocked.entry(needed).or_default().push(task);
        }
    }

    /// Holds a read, confirmed already, until `index` is applied.
    pub(crate) fn block(&mut self, task: Task, index: LogIndex) {
        self.count += 1;
        self.blocked.entry(index).or_default().push(task);
    }

    /// Holds a read of all buckets, confirmed already, until they have done what is up to `index`.
    pub(crate) fn settle(&mut self, task: Task, index: LogIndex) {
        self.count += 1;
        let task = Task { settled: true, ..task };
        self.settling.entry(index).or_default().push(task);
    }

    pub(crate) fn are_settling(&self) -> bool {
        !self.settling.is_empty()
    }

    /// Whether reads wait for a context.
    pub(crate) fn is_open(&self) -> bool {
        !self.open.is_empty() && !self.are_shared
    }

    /// Puts everything open under `context`.
    pub(crate) fn submit(&mut self, context: u64) {
        self.waiting.push_back((context, mem::take(&mut self.open)));
    }

    /// Records that a quorum has confirmed `context` at `index`. Reads that need no more than
    /// `applied` are appended to `serve`, the others wait.
    pub(crate) fn confirmed(
        &mut self,
        context: u64,
        index: LogIndex,
        applied: LogIndex,
        serve: &mut Vec<Task>,
    ) {
        for Read { task, floor, .. } in self.take(context) {
            self.serve_at(task, index.max(floor), applied, |task| serve.push(task));
        }
    }

    /// Removes the reads of a `context` that cannot be confirmed any more: they must start again.
    pub(crate) fn refused(&mut self, context: u64) -> Vec<Task> {
        let reads = self.take(context);
        self.count -= reads.len();
        reads.into_iter().map(|read| read.task).collect()
    }

    /// Appends to `serve` the reads that waited for entries up to `applied`.
    pub(crate) fn applied(&mut self, applied: LogIndex, serve: &mut Vec<Task>) {
        self.count -= release(&mut self.blocked, applied, serve);
    }

    /// Appends to `serve` the reads of all buckets that waited for them to get to `index`.
    pub(crate) fn settled(&mut self, index: LogIndex, serve: &mut Vec<Task>) {
        self.count -= release(&mut self.settling, index, serve);
    }

    /// Takes out the reads whose deadline has come. A leader whose quorum answers, but cannot
    /// write, confirms none for as long as that lasts.
    pub(crate) fn overdue(&mut self, now: u64) -> Vec<Task> {
        self.extract(|task| task.deadline <= now)
    }

    /// Takes out the reads that follow other commands of their connection.
    pub(crate) fn take_pipelined(&mut self) -> Vec<Task> {
        self.extract(|task| task.is_pipelined)
    }

    /// Takes out the reads of a follower that have waited for too long; called once per tick.
    pub(crate) fn stalled_at_follower(&mut self) -> Vec<Task> {
        self.extract(|task| {
            let left = task.follower_ticks;
            task.follower_ticks = left.saturating_sub(1);
            left == 1
        })
    }

    /// Takes out all reads that a follower was to confirm in one exchange.
    pub(crate) fn of_follower(&mut self) -> Vec<Task> {
        self.extract(|task| task.follower_ticks > 0)
    }

    fn extract(&mut self, wanted: impl Fn(&mut Task) -> bool) -> Vec<Task> {
        let mut found = Vec::new();
        let contexts = self.waiting.iter_mut().map(|(_, reads)| reads);
        for reads in std::iter::once(&mut self.open).chain(contexts) {
            found.extend(reads.extract_if(.., |read| wanted(&mut read.task)).map(|read| read.task));
        }
        for held in [&mut self.blocked, &mut self.settling] {
            held.retain(|_, tasks| {
                found.extend(tasks.extract_if(.., |task| wanted(task)));
                !tasks.is_empty()
            });
        }
        self.count -= found.len();
        found
    }

    /// Reads that have not been answered.
    pub(crate) const fn len(&self) -> usize {
        self.count
    }

    fn take(&mut self, context: u64) -> Vec<Read> {
        // Answers come in the order of contexts, or nearly so.
        match self.waiting.iter().position(|(waiting, _)| *waiting == context) {
            Some(position) => {
                self.waiting.remove(position).map_or_else(Vec::new, |(_, reads)| reads)
            }
            None => Vec::new(),
        }
    }
}

/// Moves the reads that are held for an index up to `index`; how many.
fn release(
    held: &mut BTreeMap<LogIndex, Vec<Task>>,
    index: LogIndex,
    serve: &mut Vec<Task>,
) -> usize {
    let before = serve.len();
    while held.first_key_value().is_some_and(|(&first, _)| first <= index) {
        serve.extend(held.pop_first().into_iter().flat_map(|(_, tasks)| tasks));
    }
    serve.len() - before
}
