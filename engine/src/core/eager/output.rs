//! Nothing that may show an unsynced entry leaves the core, and no write that may depend on one
//! gets into another log.

use coracle_raft::{BatchSeq, GroupId};

use crate::command::Access;
use crate::core::Core;
use crate::core::eager::withheld::Output;
use crate::group::Group;
use crate::planted::{Bug, planted};
use crate::reply::ErrorKind;
use crate::request::{DURABLE, Origin, Task, TaskOutcome, read_lost};
use crate::{Effects, Reply, Token};

impl Core {
    /// Bytes of the replies and messages that wait for the disk.
    pub const fn withheld_bytes(&self) -> usize {
        self.withheld.bytes()
    }

    /// Whether a look at the store, as by [`Self::keys_of_slot`], may show what a crash would undo.
    pub fn has_unsynced_entries(&self) -> bool {
        self.ctx.eager.newest() != DURABLE
    }

    /// Hands out the reply to such a look when all that it may show is durable.
    pub fn withhold_reply(&mut self, token: Token, reply: Reply) {
        self.withhold(self.ctx.eager.newest(), Output::Keyless(token, reply));
    }

    /// Passes on an outcome that may show the unsynced entries of `batch`, or withholds it.
    pub(in crate::core) fn send_unsynced(
        &mut self,
        (origin, outcome, batch): (Origin, TaskOutcome, BatchSeq),
        effects: &mut Effects,
    ) {
        let shows_nothing = matches!(
            outcome.kind(),
            Some(ErrorKind::Transient | ErrorKind::Unavailable | ErrorKind::Uncertain)
        );
        if shows_nothing {
            return self.send_outcome(origin, outcome, DURABLE, effects);
        } else if self.stays_on_core(&origin, &outcome) {
            return self.send_outcome(origin, outcome, batch, effects);
        }
        match origin {
            Origin::Client(id) if id.is_ordered && self.pipelines.is_current(&id) => {
                let pipeline = self.pipelines.of(id.client);
                if !id.is_stopped_by(&outcome) && !id.stops_next_write(&outcome) {
                    pipeline.unsynced = pipeline.unsynced.max(batch);
                    self.end_command(&id, &outcome);
                    return self.withhold(batch, Output::Reply(id, outcome));
                }
                pipeline.close_run();
            }
            // The store shows what it has taken, so the next poll does not count that.
            Origin::Waiter(id) => self.blocking.release_line(id),
            _ => {}
        }
        self.withhold(batch, Output::Outcome(origin, outcome));
    }

    /// Whether the receiver of an outcome lets nothing out that is not withheld in its turn.
    fn stays_on_core(&self, origin: &Origin, outcome: &TaskOutcome) -> bool {
        match *origin {
            Origin::Coordinated { id, .. } => {
                !self.coordinator.decides_for_other_logs(id, &self.ctx)
                    || planted(Bug::DecisionLeavesBeforeSync)
            }
            Origin::Part { .. }
            | Origin::Guarded(_)
            | Origin::Guard { .. }
            | Origin::Batch { .. }
            | Origin::Poll(_)
            | Origin::Load { .. }
            | Origin::Delegated(_)
            | Origin::Rebuild(_)
            | Origin::Piece { .. } => true,
            // The controller commits nothing eagerly.
            Origin::Controller | Origin::Gossip(_) => true,
            Origin::Forwarded { .. } => {
                planted(Bug::VoteLeavesBeforeSync) && *outcome == TaskOutcome::Done(Reply::OK)
            }
            Origin::Feed { .. } => planted(Bug::EventLeavesBeforeSync),
            Origin::Client(_)
            | Origin::Step { .. }
            | Origin::Spanning(_)
            | Origin::Waiter(_)
            | Origin::Holds(_)
            | Origin::Delivery { .. }
            | Origin::Resolution { .. } => false,
        }
    }

    /// Whether a write could be committed without the unsynced entries that it follows.
    #[inline]
    pub(in crate::core) fn would_pass_unsynced(&self, group: GroupId, write: &Task) -> bool {
        self.ctx.unsynced(write.follows).is_some()
            && !self.ctx.groups.get(group).is_some_and(Group::is_sole_voter)
            && !planted(Bug::WritePassesUnsynced)
    }

    pub(in crate::core) fn withhold_write(&mut self, mut write: Task) {
        write.follows = write.follows.min(self.ctx.eager.newest());
        self.withhold(write.follows, Output::Write(Box::new(write)));
    }

    /// Hands out the messages of scripts, or withholds them as long as the replies to those.
    #[inline]
    pub(in crate::core) fn send_publications(&mut self, effects: &mut Effects) {
        if !self.coordinator.has_publications() {
            return;
        }
        for (token, message) in self.coordinator.take_publications() {
            match self.ctx.eager.newest() {
                DURABLE => effects.publications.push((token, message)),
                batch => self.withhold(batch, Output::Publication(token, message)),
            }
        }
    }

    #[inline(always)]
    fn withhold(&mut self, batch: BatchSeq, output: Output) {
        if self.ctx.tally.deferrable_bytes > 0 && !output.is_acknowledgement() {
            self.ctx.tally.deferrable_bytes = 0;
        }
        self.withheld.push(batch, self.ctx.deadline(), output);
    }

    /// Lets out what is durable by now, and fails what has waited for too long.
    pub(in crate::core) fn release_withheld(&mut self, effects: &mut Effects) {
        while let Some(output) = self.withheld.pop(self.ctx.persisted_batch) {
            match output {
                Output::Outcome(origin, it) => self.send_outcome(origin, it, DURABLE, effects),
                Output::Reply(id, outcome) if self.pipelines.is_current(&id) => {
                    effects.replies.push((id.token, outcome.into_reply()));
                }
                Output::Reply(_, outcome) => self.coordinator.discard(outcome),
                Output::Keyless(token, reply) => effects.replies.push((token, reply)),
                Output::Publication(token, it) => effects.publications.push((token, it)),
                Output::Write(task) => self.retry(*task, None),
            }
        }
        while let Some(batch) = self.withheld.overdue(self.ctx.ticks) {
            while let Some(output) = self.withheld.pop(batch) {
                self.fail_withheld(output, batch, effects);
            }
        }
    }

    #[cold]
    fn fail_withheld(&mut self, output: Output, batch: BatchSeq, effects: &mut Effects) {
        let mut failure = |origin: &Origin, outcome| {
            self.coordinator.discard(outcome);
            if matches!(origin, Origin::Client(id) if id.access == Access::Read) {
                return read_lost();
            }
            self.ctx.tally.uncertain += 1;
            unconfirmed()
        };
        match output {
            Output::Outcome(origin, outcome) => {
                let failure = failure(&origin, outcome);
                self.send_outcome(origin, failure, DURABLE, effects);
            }
            Output::Reply(id, outcome) => {
                let failure = failure(&Origin::Client(id), outcome);
                if self.pipelines.is_current(&id) {
                    let pipeline = self.pipelines.of(id.client);
                    if pipeline.unsynced <= batch {
                        pipeline.unsynced = DURABLE;
                    }
                    self.note_for_hold(&id, &failure);
                    self.reply_to_client(&id, failure, effects);
                }
            }
            Output::Keyless(token, _) => {
                self.lose_reply(token);
                effects.replies.push((token, unconfirmed().into_reply()));
            }
            Output::Publication(..) => {}
            Output::Write(task) => self.ctx.answer(&task, TaskOutcome::given_up()),
        }
    }
}

fn unconfirmed() -> TaskOutcome {
    TaskOutcome::unknown("the disk did not confirm the write in time")
}
