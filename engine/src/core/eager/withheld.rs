//! Output that may show unsynced entries, until those are durable.

use std::collections::VecDeque;

use coracle_raft::BatchSeq;

use crate::request::{ClientCommand, Origin, Task, TaskOutcome};
use crate::{Publication, Reply, Token};

#[derive(Debug)]
pub(super) enum Output {
    /// Its receiver knows nothing of it yet.
    Outcome(Origin, TaskOutcome),
    /// The answer to a command whose pipeline has gone on.
    Reply(ClientCommand, TaskOutcome),
    /// A reply that the driver has made.
    Keyless(Token, Reply),
    /// With its position in its transaction.
    Publication(Token, (usize, Publication)),
    /// A write for another log.
    Write(Box<Task>),
}

impl Output {
    /// Whether it only says that an entry of its own is logged. It then gives no reason to hurry
    /// with other entries.
    pub(super) fn is_acknowledgement(&self) -> bool {
        matches!(
            self,
            Self::Outcome(
                Origin::Delivery { .. } | Origin::Forwarded { .. },
                TaskOutcome::Done(Reply::Status("OK"))
            )
        )
    }
}

#[derive(Debug)]
struct Waiting {
    batch: BatchSeq,
    deadline: u64,
    bytes: usize,
    output: Output,
}

/// In the order of their batches, and then of their arrival.
#[derive(Debug, Default)]
pub(in crate::core) struct Withheld {
    queue: VecDeque<Waiting>,
    bytes: usize,
}

impl Withheld {
    #[inline(always)]
    pub(super) fn push(&mut self, batch: BatchSeq, deadline: u64, output: Output) {
        let bytes = match &output {
            Output::Outcome(_, outcome) | Output::Reply(_, outcome) => outcome.bytes(),
            Output::Keyless(_, reply) => reply.bytes(),
            Output::Publication(_, (_, publication)) => publication.message.len(),
            Output::Write(task) => task.size_bytes(),
        };
        self.bytes += bytes;
        if self.queue.back().is_none_or(|last| last.batch <= batch) {
            return self.queue.push_back(Waiting { batch, deadline, bytes, output });
        }
        let at = self.queue.partition_point(|it| it.batch <= batch);
        // Deadlines ascend too, so only the first has to be looked at.
        self.queue.insert(at, Waiting { batch, deadline: self.queue[at].deadline, bytes, output });
    }

    /// The next one that waits for no later batch than this.
    #[inline]
    pub(super) fn pop(&mut self, batch: BatchSeq) -> Option<Output> {
        let Waiting { bytes, output, .. } = self.queue.pop_front_if(|it| it.batch <= batch)?;
        self.bytes -= bytes;
        Some(output)
    }

    /// The batch for which the first one has waited in vain, if it has.
    #[inline]
    pub(super) fn overdue(&self, now: u64) -> Option<BatchSeq> {
        self.queue.front().filter(|it| it.deadline <= now).map(|it| it.batch)
    }

    /// Whether the first one is to leave, or to fail.
    #[inline]
    pub(in crate::core) fn is_due(&self, durable: BatchSeq, now: u64) -> bool {
        self.queue.front().is_some_and(|it| it.batch <= durable || it.deadline <= now)
    }

    pub(in crate::core) const fn bytes(&self) -> usize {
        self.bytes
    }
}
