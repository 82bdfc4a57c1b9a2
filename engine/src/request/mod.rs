//! Commands in flight: their origins, deadlines and outcomes.

mod outcome;
pub(crate) mod room;
mod wire;

pub(crate) use self::outcome::{
    TaskOutcome, contended, cross_slot, disk_full, frozen, limit, not_configured, not_served,
    not_upgraded, out_of_memory, overloaded, queue_too_long, read_lost, refused, skipped, stopped,
    unreadable,
};

use coracle_raft::{BatchSeq, GroupId, LogIndex, Term};

use crate::command::transaction_id::TransactionId;
use crate::command::{Access, Command};
use crate::planted::{Bug, planted};
use crate::reply::ErrorKind;
use crate::{
    BucketId, ClientId, CoreAddr, Document, ReadMode, Reply, SlotId, Token, Via, WallMillis,
};

/// In place of a batch: no unsynced entry is shown or followed.
pub(crate) const DURABLE: BatchSeq = BatchSeq::new(0);
/// In place of a batch: any entry that the core has applied may be.
pub(crate) const APPLIED: BatchSeq = BatchSeq::new(u64::MAX);

/// The receiver of a task's outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// A client of this core.
    Client(ClientCommand),
    /// Another core; `link` tells its connections apart, so that no answer reaches it after a
    /// restart.
    Forwarded { from: CoreAddr, id: u64, link: u32 },
    /// A command of this core on the whole keyspace, of which this is one group's part.
    Part { id: u64, group: GroupId },
    /// A command of this core on the whole keyspace, which waits for its guard.
    Guarded(u64),
    /// A guard of this core, of which this is one group's request in a round.
    Guard { id: u64, round: u64, group: GroupId },
    /// Commands of one client of this core, see `core::requests::forwarded_batch`.
    Batch { id: u64, client: ClientId, bucket: Option<BucketId> },
    /// A batch that this core executes, of which this is one command.
    Step { batch: u64, step: usize },
    /// A spanning read of this core, of which this is its own share.
    Spanning(u64),
    /// The share of a core's spanning read, which lacks this reply, or this element of it.
    Load { of: CoreAddr, id: u64, position: u16, element: Option<u16> },
    /// A blocked command of this core, of which this is a try.
    Waiter(u64),
    /// Blocked commands of this core, for which this is the poll of this number.
    Poll(u64),
    /// This core's feed of the key events of a shard, with its request of this number.
    Feed { shard: GroupId, id: u64 },
    /// This core, which looks after holds with its request of this number.
    Holds(u64),
    /// This core itself, which reads or stores a configuration.
    Controller,
    /// This core itself, whose disk is full, and which asks for the size of a shard.
    Rebuild(GroupId),
    /// This core itself, which reads a document.
    Gossip(Document),
    /// An attempt that this core coordinates, of which this is the request of this number.
    /// With a `term`, only this core's replica may execute it, as the leader of that term.
    Coordinated { id: u64, request: usize, term: Option<Term> },
    /// A delegation that this core executes, of which this is one command.
    Delegated(u64),
    /// A transaction whose outcome this core passes on, to the shard of this number.
    Delivery { id: u64, shard: usize },
    /// This core, which has a piece of a staged transaction finished in a group that it leads.
    Piece { group: GroupId, txn_id: TransactionId },
    /// This core, which asks what has become of its forwarded write with this number.
    Resolution { number: u64, slot: SlotId },
}

impl Origin {
    /// Whether the reply goes to a client of this core as it is.
    pub(crate) const fn is_own_client(&self) -> bool {
        matches!(self, Self::Client(_) | Self::Batch { .. } | Self::Waiter(_))
    }

    /// Whether its command is a part of another, which was divided by groups.
    pub(crate) const fn has_chosen_group(&self) -> bool {
        matches!(self, Self::Coordinated { .. } | Self::Part { .. } | Self::Guard { .. })
    }

    /// The only term in which its command may be executed, and only here.
    #[inline]
    pub(crate) const fn term(&self) -> Option<Term> {
        if let Self::Coordinated { term, .. } = self { *term } else { None }
    }

    /// Whether it is a client of this core in connection order.
    pub(crate) const fn is_ordered(&self) -> bool {
        matches!(self, Self::Client(id) if id.is_ordered)
    }

    /// Whether `other` is a later command of the same client on the same bucket.
    pub(crate) fn shares_pipeline(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Client(a), Self::Client(b)) => {
                (a.client, a.generation, a.bucket) == (b.client, b.generation, b.bucket)
            }
            (Self::Client(a), Self::Batch { client, bucket, .. }) => {
                (a.client, a.bucket) == (*client, *bucket)
            }
            (Self::Step { batch: a, .. }, Self::Step { batch: b, .. }) => a == b,
            _ => false,
        }
    }
}

/// A command of a client, as its pipeline must know it until it is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ClientCommand {
    pub(crate) client: ClientId,
    /// Distinguishes the connections that have had this client id.
    pub(crate) generation: u32,
    pub(crate) token: Token,
    pub(crate) access: Access,
    /// `None`: it concerns several, or all.
    pub(crate) bucket: Option<BucketId>,
    /// Its place among the commands of its client.
    pub(crate) number: u64,
    /// Later pushes of its client wait for it, in bucket order.
    pub(crate) is_awaited: bool,
    /// Its client has [`PipelineOrder::Connection`](crate::PipelineOrder::Connection).
    pub(crate) is_ordered: bool,
    /// `Some` for a write of a session.
    pub(crate) session: Option<InSession>,
}

/// What a pipeline knows about a write of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct InSession {
    /// Redis too would refuse it at `maxmemory`. Another needs memory only for its saved reply.
    adds_memory: bool,
}

impl InSession {
    #[inline]
    pub(crate) fn of(command: &Command) -> Option<Self> {
        command.has_tag().then(|| Self { adds_memory: command.view().adds_memory() })
    }

    /// Whether the write was refused for being in a session.
    #[inline(never)]
    fn is_refused_by(self, outcome: &TaskOutcome) -> bool {
        let lacks_memory = !self.adds_memory && outcome.kind() == Some(ErrorKind::Refused);
        (lacks_memory || outcome.is_session_error()) && !planted(Bug::WritePassesSessionRefusal)
    }
}

impl ClientCommand {
    /// Whether nothing that was received behind it may begin after this outcome.
    #[inline]
    pub(crate) fn is_stopped_by(&self, outcome: &TaskOutcome) -> bool {
        self.is_ordered
            && self.access == Access::Write
            && match outcome.kind() {
                Some(ErrorKind::Transient | ErrorKind::Unavailable) => {
                    !planted(Bug::RefusalOvertaken)
                }
                _ => outcome.has_unknown() && !planted(Bug::UncertainRunContinues),
            }
    }

    /// Whether this outcome stops the pipeline at its next write, which may rely on the command.
    #[inline]
    pub(crate) fn stops_next_write(&self, outcome: &TaskOutcome) -> bool {
        let is_refused = match outcome.kind() {
            None | Some(ErrorKind::Refused) => {
                self.session.is_some_and(|it| it.is_refused_by(outcome))
            }
            Some(kind) => kind == ErrorKind::Limit || self.access == Access::Read,
        };
        is_refused && self.is_ordered && !planted(Bug::WritePassesRefusal)
    }
}

/// A command that has not been answered.
#[derive(Clone, Debug)]
pub(crate) struct Task {
    pub(crate) origin: Origin,
    pub(crate) via: Via,
    pub(crate) read_mode: ReadMode,
    /// Commands before it in its pipeline are on their way. It is executed behind them here, or not
    /// at all.
    pub(crate) is_pipelined: bool,
    pub(crate) at: WallMillis,
    pub(crate) command: Command,
    /// How often it was sent on or started again.
    pub(crate) hops: u8,
    /// For a read that a follower confirms in one exchange: the ticks until it goes another way.
    /// 0 for any other command.
    pub(crate) follower_ticks: u8,
    /// A sibling has sent this read to the replica here, whether that leads or not.
    pub(crate) is_for_follower: bool,
    /// It reads all buckets, and everything that it must see is done in all of them.
    pub(crate) settled: bool,
    /// What a read waits for, once it has had to.
    pub(crate) waits: Option<Box<ReadWaits>>,
    /// The newest batch whose eager commits it may depend on, or its answer may show.
    pub(crate) follows: BatchSeq,
    /// Tick from which it is given up where that is certain to be harmless.
    pub(crate) deadline: u64,
}

/// Limits on what a read waits for. They are apart, because each task is moved many times.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReadWaits {
    /// A read that has met locks waits for those up to this entry, not for later ones.
    pub(crate) locks_up_to: LogIndex,
    /// A read that has met due fields waits for those up to this Unix time, not for later ones.
    pub(crate) fields_due_at: u64,
    /// The log time for whose clock entry a read waits; 0 if it does not.
    pub(crate) awaited_time: u64,
}

impl Task {
    /// A command that is to be executed by the leader of its group.
    pub(crate) const fn new(
        origin: Origin,
        command: Command,
        at: WallMillis,
        deadline: u64,
    ) -> Self {
        Self {
            origin,
            via: Via::Plain,
            read_mode: ReadMode::Leader,
            is_pipelined: false,
            at,
            command,
            hops: 0,
            follower_ticks: 0,
            is_for_follower: false,
            settled: false,
            waits: None,
            follows: APPLIED,
            deadline,
        }
    }

    pub(crate) const fn requester(&self) -> Requester {
        Requester { origin: self.origin, deadline: self.deadline }
    }

    /// Bytes it holds while it waits.
    pub(crate) fn size_bytes(&self) -> usize {
        size_of::<Self>() + self.command.payload().len()
    }
}

/// What is left of a task whose write is committed, and so is never routed again.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Requester {
    pub(crate) origin: Origin,
    pub(crate) deadline: u64,
}

/// Bytes that are copied for answers in one turn, unless one alone has more.
const COPIED_MAX: usize = 8 << 20;

/// Outcomes collected while groups work; the core sends them.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    /// Each with the newest batch whose eager commits it may show.
    pub(crate) outcomes: Vec<(Origin, TaskOutcome, BatchSeq)>,
    /// Bytes that were copied for those of this drain.
    pub(crate) copied: usize,
    /// One of them may stop a pipeline, which does not know yet.
    pub(crate) has_failure: bool,
    /// Commands that were certainly not appended, and are to be routed again.
    pub(crate) retries: Vec<Task>,
    /// Commands of clients that were refused for now, and go back to their pipelines.
    pub(crate) returned: Vec<(ClientCommand, Task, TaskOutcome)>,
    pub(crate) room: room::Room,
}

impl Outbox {
    pub(crate) fn reply(&mut self, origin: Origin, outcome: impl Into<TaskOutcome>) {
        self.reply_showing(APPLIED, origin, outcome.into());
    }

    /// As [`Outbox::reply`], for an outcome that shows no eager commit of a later batch.
    #[inline]
    pub(crate) fn reply_showing(&mut self, batch: BatchSeq, origin: Origin, outcome: TaskOutcome) {
        match &outcome {
            TaskOutcome::Done(Reply::Value(_)) => {}
            TaskOutcome::Done(reply) => self.copied += reply.bytes_up_to(COPIED_MAX),
            TaskOutcome::Failed(..) | TaskOutcome::Parts(_) => self.copied += outcome.bytes(),
            TaskOutcome::NotExecuted { .. }
            | TaskOutcome::OutOfOrder
            | TaskOutcome::NeedsRoom(_)
            | TaskOutcome::Large
            | TaskOutcome::Locked
            | TaskOutcome::Unknown(_) => {}
        }
        self.has_failure |= outcome.kind().is_some();
        self.outcomes.push((origin, outcome, batch));
    }

    /// Answers a command that was executed. A read whose reply finds no room is repeated instead.
    #[inline]
    pub(crate) fn deliver(&mut self, task: &Task, outcome: TaskOutcome) {
        let bytes = outcome.bytes();
        match self.room.refusal(task, bytes) {
            Some(refusal) => {
                self.copied += bytes;
                self.answer(task, refusal);
            }
            None if outcome.is_transient() => self.answer(task, outcome),
            None => self.reply_showing(task.follows, task.origin, outcome),
        }
    }

    /// Answers a command. After a transient refusal, a client's command returns to its pipeline.
    pub(crate) fn answer(&mut self, task: &Task, outcome: TaskOutcome) {
        match task.origin {
            Origin::Client(id) if outcome.is_transient() => {
                self.returned.push((id, task.clone(), outcome));
            }
            // A redirection, or a refusal for want of room.
            origin if matches!(outcome, TaskOutcome::Failed(..)) => {
                self.reply_showing(DURABLE, origin, outcome);
            }
            origin => self.reply(origin, outcome),
        }
    }

    /// Whether commands of clients have come back, or are about to.
    #[inline]
    pub(crate) fn has_returned(&self) -> bool {
        !self.returned.is_empty() || !self.room.recalled.is_empty()
    }

    /// Whether the answers are to be sent before more are made: many commands may ask for one long
    /// value that is in memory.
    pub(crate) const fn is_full(&self) -> bool {
        self.copied >= COPIED_MAX
    }
}
