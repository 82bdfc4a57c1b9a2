//! *Joint attempts*: the batches of several queues commit as one transaction, so that each shard
//! logs one prepare and one outcome for all of them (`docs/internals/transactions.md`).
//!
//! Their commands have nothing to do with each other, so one must not hold up the rest. After any
//! failure the queues go on one by one.

use std::mem;

use coracle_raft::GroupId;

use crate::core::context::Context;
use crate::core::coordinator::queues::{BATCH_MAX, QueueId, Queued, Queues};
use crate::sorted::SortedMap;

/// Declared keys and bytes of a joint attempt, from which no further batch joins it.
const KEYS_MAX: usize = 1024;
const BYTES_MAX: usize = 256 << 10;
/// Ticks after which a joint attempt stops waiting for a shard.
pub(super) const PATIENCE_TICKS: u64 = 4;
/// How long the commands on such a shard are left out: a second, with the default tick.
const SLOW_TICKS: u64 = 40;
/// Attempts without a conflict that let one more command join.
const GROWTH_ATTEMPTS: usize = 4;

/// Which batches join, and when they begin.
#[derive(Debug)]
pub(super) struct Joining {
    /// The attempt that others wait for, so that they can begin together.
    ahead: Option<u64>,
    /// The queues that wait for it.
    held: Vec<QueueId>,
    /// [`GROWTH_ATTEMPTS`] for each command that may join. The chance of a conflict grows with the
    /// keys of an attempt, so a conflict halves it.
    credit: usize,
    /// Shards that were slow, each with the tick from which its commands join again.
    slow: SortedMap<GroupId, u64>,
}

/// The commands of one attempt that is about to begin.
#[derive(Debug, Default)]
pub(super) struct Gathered {
    pub(super) queues: Vec<QueueId>,
    pub(super) batch: Vec<Queued>,
    /// Others could have joined it, or have.
    pub(super) is_open: bool,
    keys: usize,
    bytes: usize,
}

impl Default for Joining {
    fn default() -> Self {
        let credit = GROWTH_ATTEMPTS * BATCH_MAX;
        Self { ahead: None, held: Vec::new(), credit, slow: SortedMap::new() }
    }
}

impl Joining {
    /// Takes the next batch out of each queue that is due, and joins those that may be.
    pub(super) fn gather(&mut self, queues: &mut Queues, ctx: &mut Context) -> Vec<Gathered> {
        // Blind writes need no fetch and no conditions, unless they join commands that do.
        let (mut all, mut open) = (Vec::new(), [Gathered::default(), Gathered::default()]);
        for id in queues.take_due() {
            let is_first_open = queues.first_without_locks(id).is_some_and(|it| self.admits(it));
            if is_first_open && self.ahead.is_some() {
                self.held.push(id);
                continue;
            }
            let batch = queues.begin(id, ctx);
            if !is_first_open || !batch.iter().all(|it| self.admits(it)) {
                all.push(Gathered { queues: vec![id], batch, ..Gathered::default() });
            } else if !batch.is_empty() {
                let mut steps = batch.iter().flat_map(|it| it.task.command.view().steps());
                let joint = &mut open[usize::from(steps.all(|step| step.is_blind()))];
                drop(steps);
                if !joint.has_room(&batch, self.credit / GROWTH_ATTEMPTS) {
                    all.push(mem::take(joint));
                }
                joint.add(id, batch);
            }
        }
        all.extend(open);
        all.retain(|it| !it.batch.is_empty());
        all
    }

    /// Lets the batches that may join wait for an attempt, until it decides or the tick ends.
    pub(super) const fn hold_behind(&mut self, attempt: u64) {
        self.ahead = Some(attempt);
    }

    /// An attempt has its votes, or has ended.
    pub(super) fn release_behind(&mut self, attempt: u64, queues: &mut Queues) {
        if self.ahead.take_if(|ahead| *ahead == attempt).is_some() {
            queues.make_due(self.held.drain(..));
        }
    }

    pub(super) fn tick(&mut self, now: u64, queues: &mut Queues) {
        self.slow.retain(|_, until| now < *until);
        self.ahead.into_iter().for_each(|ahead| self.release_behind(ahead, queues));
    }

    pub(super) fn note_success(&mut self) {
        self.credit = (self.credit + 1).min(GROWTH_ATTEMPTS * BATCH_MAX);
    }

    /// A joint attempt of so many commands has met a conflict.
    pub(super) fn note_conflict(&mut self, commands: usize) {
        self.credit = self.credit.min(GROWTH_ATTEMPTS * commands / 2);
    }

    pub(super) fn note_slow(&mut self, group: GroupId, now: u64) {
        self.slow.insert(group, now + SLOW_TICKS);
    }

    fn admits(&self, command: &Queued) -> bool {
        command.may_join
            && command.conflicts == 0
            && (self.slow.is_empty() || !command.groups.iter().any(|it| self.slow.contains_key(it)))
    }
}

impl Gathered {
    fn has_room(&self, batch: &[Queued], commands_max: usize) -> bool {
        let (keys, bytes) = size(batch);
        self.batch.len() + batch.len() <= commands_max
            && self.keys + keys <= KEYS_MAX
            && self.bytes + bytes <= BYTES_MAX
    }

    fn add(&mut self, id: QueueId, batch: Vec<Queued>) {
        let (keys, bytes) = size(&batch);
        (self.keys, self.bytes, self.is_open) = (self.keys + keys, self.bytes + bytes, true);
        self.queues.push(id);
        self.batch.extend(batch);
    }
}

/// The declared keys and the bytes of some commands.
fn size(batch: &[Queued]) -> (usize, usize) {
    let bytes = batch.iter().map(|it| it.task.command.payload().len());
    (batch.iter().map(|it| it.key_count).sum(), bytes.sum())
}
