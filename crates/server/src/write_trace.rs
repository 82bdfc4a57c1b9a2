//! Latency breakdown of writes, by sampling: one write at a time is traced through its core, so the
//! others pay for nothing but a counter.

use std::time::{Duration, Instant};

use coracle_engine::Token;
use coracle_raft::BatchSeq;

use crate::histogram::Histogram;

/// Writes that pass between two that are followed. Without them it would always be the first one
/// after a batch of replies. A prime, so that it falls in step with no pipeline.
const WRITES_BETWEEN: u32 = 13;
/// A write is given up after this long: its client may be gone.
const PATIENCE: Duration = Duration::from_secs(10);
/// The newest times that are kept of each kind.
const SAMPLES_MAX: usize = 256;

/// A stage of a write. The first five follow each other, and add up to the sixth.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// From the turn that takes a write until its batch is sealed.
    Batch,
    /// Until this node's disk has it, or a majority without this node.
    Disk,
    /// Until a majority has it: what the network and the followers take beyond `Disk`.
    Replicas,
    /// The turn that learns of that, until the reply is made.
    Apply,
    /// Until the kernel has taken the reply.
    Reply,
    /// All of these.
    Total,
    /// Any write of the log, also on a follower.
    LogWrite,
    /// How late the loop runs when a timer ends its sleep.
    WakeUp,
}

impl Stage {
    /// All stages in order, with their names in `INFO`.
    pub(crate) const NAMED: [(Self, &str); 8] = [
        (Self::Batch, "write_batch"),
        (Self::Disk, "write_disk"),
        (Self::Replicas, "write_replicas"),
        (Self::Apply, "write_apply"),
        (Self::Reply, "write_reply"),
        (Self::Total, "write_total"),
        (Self::LogWrite, "log_write"),
        (Self::WakeUp, "wake_up"),
    ];
}

/// Latency samples, for each stage.
#[derive(Clone, Debug, Default)]
pub(crate) struct Samples {
    /// In microseconds, oldest first.
    newest: [Vec<u32>; Stage::NAMED.len()],
    /// Also those that `newest` has forgotten.
    all: [Histogram; Stage::NAMED.len()],
}

impl Samples {
    pub(crate) fn add(&mut self, stage: Stage, time: Duration) {
        let usec = u32::try_from(time.as_micros()).unwrap_or(u32::MAX);
        self.all[stage as usize].record(usec.into());
        let times = &mut self.newest[stage as usize];
        if times.len() < SAMPLES_MAX {
            times.push(usec);
        }
    }

    /// Takes over newer samples, and forgets the oldest.
    pub(crate) fn renew(&mut self, newer: &mut Self) {
        for (times, newer) in self.newest.iter_mut().zip(&mut newer.newest) {
            times.drain(..(times.len() + newer.len()).saturating_sub(SAMPLES_MAX));
            times.append(newer);
        }
        self.count(std::mem::take(&mut newer.all));
    }

    /// Adds the samples of another core.
    pub(crate) fn merge(&mut self, other: &Self) {
        self.newest.iter_mut().zip(&other.newest).for_each(|(times, other)| times.extend(other));
        self.count(other.all);
    }

    fn count(&mut self, more: [Histogram; Stage::NAMED.len()]) {
        self.all.iter_mut().zip(more).for_each(|(histogram, more)| *histogram += more);
    }

    /// The histogram of all samples that were ever added.
    pub(crate) const fn histogram(&self, stage: Stage) -> Histogram {
        self.all[stage as usize]
    }

    /// The median and the 99th percentile, if there are samples.
    pub(crate) fn percentiles(&self, stage: Stage) -> Option<(u32, u32)> {
        let mut times = self.newest[stage as usize].clone();
        times.sort_unstable();
        let at = |percent: usize| times.get(times.len() * percent / 100).copied();
        at(50).zip(at(99))
    }
}

/// The write that is followed, and the times that it has reached.
#[derive(Debug)]
struct Followed {
    token: Token,
    connection: usize,
    taken: Instant,
    sealed: Option<(BatchSeq, Instant)>,
    durable: Option<Instant>,
    /// The start of the turn that made its reply, and the reply.
    answered: Option<(Instant, Instant)>,
}

/// The trace of one core.
#[derive(Debug)]
pub(crate) struct WriteTrace {
    /// When the loop last returned from its wait.
    turn: Instant,
    passed: u32,
    followed: Option<Followed>,
    /// The samples since they were last published.
    pub(crate) samples: Samples,
}

impl WriteTrace {
    pub(crate) fn new(now: Instant) -> Self {
        Self { turn: now, passed: 0, followed: None, samples: Samples::default() }
    }

    pub(crate) fn begin_turn(&mut self, now: Instant) {
        self.turn = now;
        self.followed.take_if(|write| now.duration_since(write.taken) > PATIENCE);
    }

    /// Records that a leader on this core has proposed a client's write.
    pub(crate) fn proposed(&mut self, token: Token, connection: usize) {
        if self.followed.is_some() {
            return;
        }
        self.passed = (self.passed + 1) % WRITES_BETWEEN;
        if self.passed == 1 {
            let (taken, sealed, durable, answered) = (self.turn, None, None, None);
            self.followed = Some(Followed { token, connection, taken, sealed, durable, answered });
        }
    }

    /// Records that all appended entries are in `batch` or in earlier ones.
    pub(crate) fn sealed(&mut self, batch: BatchSeq, now: impl FnOnce() -> Instant) {
        if let Some(write) = &mut self.followed {
            write.sealed.get_or_insert_with(|| (batch, now()));
        }
    }

    /// Records that the log is durable up to `batch`.
    pub(crate) fn durable(&mut self, batch: BatchSeq) {
        if let Some(write) = &mut self.followed
            && write.sealed.is_some_and(|(sealed, _)| sealed <= batch)
        {
            write.durable.get_or_insert(self.turn);
        }
    }

    pub(crate) fn answered(&mut self, token: Token, now: impl FnOnce() -> Instant) {
        if let Some(write) = self.followed.as_mut().filter(|write| write.token == token) {
            write.answered = Some((self.turn, now()));
        }
    }

    /// Records a completed send to a client.
    pub(crate) fn sent(&mut self, connection: usize) {
        let is_done = |write: &mut Followed| {
            write.connection == connection && write.answered.is_some_and(|(_, at)| at <= self.turn)
        };
        let Some(write) = self.followed.take_if(is_done) else { return };
        let Some(((_, sealed), (committed, answered))) = write.sealed.zip(write.answered) else {
            return;
        };
        let durable = write.durable.unwrap_or(committed).min(committed);
        let mut before = write.taken;
        for ((stage, _), end) in
            Stage::NAMED.into_iter().zip([sealed, durable, committed, answered, self.turn])
        {
            self.samples.add(stage, end.duration_since(before));
            before = before.max(end);
        }
        self.samples.add(Stage::Total, before.duration_since(write.taken));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Follows a write whose own disk answers at `durable` and whose majority at 500 µs.
    fn follow(durable: u64) -> [u32; 6] {
        let start = Instant::now();
        let at = |micros| start + Duration::from_micros(micros);
        let (mut trace, batch) = (WriteTrace::new(start), BatchSeq::new);
        trace.proposed(Token(7), 3);
        trace.proposed(Token(8), 4);
        trace.sealed(batch(5), || at(40));
        trace.begin_turn(at(100));
        trace.durable(batch(4));
        trace.sealed(batch(6), || at(110));
        if durable < 500 {
            trace.begin_turn(at(durable));
            trace.durable(batch(5));
        }
        trace.begin_turn(at(500));
        trace.answered(Token(8), || at(505));
        trace.answered(Token(7), || at(510));
        // An earlier reply to the same client.
        trace.sent(3);
        trace.begin_turn(at(530));
        trace.durable(batch(6));
        trace.sent(4);
        assert_eq!(trace.samples.percentiles(Stage::Total), None);
        trace.sent(3);
        std::array::from_fn(|at| trace.samples.percentiles(Stage::NAMED[at].0).expect("one").0)
    }

    #[test]
    fn the_stages_of_a_write_add_up() {
        assert_eq!(follow(300), [40, 260, 200, 10, 20, 530]);
        assert_eq!(follow(530), [40, 460, 0, 10, 20, 530], "the followers were first");
    }

    #[test]
    fn a_write_without_a_reply_does_not_end_the_trace() {
        let start = Instant::now();
        let mut trace = WriteTrace::new(start);
        trace.proposed(Token(0), 0);
        trace.begin_turn(start + PATIENCE * 2);
        (1..=WRITES_BETWEEN).for_each(|number| trace.proposed(Token(number.into()), 0));
        assert_eq!(trace.followed.map(|write| write.token), Some(Token(WRITES_BETWEEN.into())));
    }

    #[test]
    fn percentiles_are_of_the_newest_samples_and_histograms_of_all() {
        let (mut kept, mut new) = (Samples::default(), Samples::default());
        for micros in 0..1000 {
            new.add(Stage::Disk, Duration::from_micros(micros));
            if micros % 100 == 99 {
                kept.renew(&mut new);
            }
        }
        assert_eq!(kept.percentiles(Stage::Disk), Some((872, 997)));
        let all = kept.histogram(Stage::Disk);
        assert_eq!((all.counts.iter().sum::<u64>(), all.sum_usec), (1000, 499_500));
    }
}
