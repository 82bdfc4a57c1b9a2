//! The end of a task: its outcome goes to whoever has asked.

use std::mem;

use coracle_raft::BatchSeq;

use crate::Effects;
use crate::api::peer::PeerMessage;
use crate::core::Core;
use crate::core::requests::forwarded_batch::Answered;
use crate::core::requests::keyspace::Step;
use crate::request::{DURABLE, Origin, Task, TaskOutcome};

impl Core {
    /// Turns collected outcomes into effects and sends commands on their next way.
    pub(in crate::core) fn send_outcomes(&mut self, effects: &mut Effects) {
        self.ctx.out.has_failure = false;
        if !self.ctx.out.retries.is_empty() {
            self.retry_all();
        }
        // What one part answers can be the end of a command, or call for another part that is
        // refused at once.
        while !self.ctx.out.outcomes.is_empty() {
            let mut outcomes = mem::take(&mut self.ctx.out.outcomes);
            for (origin, outcome, shown) in outcomes.drain(..) {
                match self.ctx.unsynced(shown) {
                    Some(batch) => self.send_unsynced((origin, outcome, batch), effects),
                    None => self.send_outcome(origin, outcome, DURABLE, effects),
                }
            }
            if self.ctx.out.outcomes.is_empty() {
                self.ctx.out.outcomes = outcomes;
                return;
            }
        }
    }

    /// `shown` is the newest batch whose unsynced entries it may show.
    pub(in crate::core) fn send_outcome(
        &mut self,
        origin: Origin,
        outcome: TaskOutcome,
        shown: BatchSeq,
        effects: &mut Effects,
    ) {
        match origin {
            Origin::Client(command) => self.answer_client(&command, outcome, effects),
            Origin::Spanning(id) => self.share_answered(self.ctx.config.addr, id, outcome),
            Origin::Load { of, id, position, element } => {
                self.share_loaded((of, id), (position, element), outcome);
            }
            Origin::Waiter(id) => self.try_answered(id, outcome),
            Origin::Poll(id) => self.poll_answered(id, outcome),
            Origin::Feed { shard, id } => {
                self.feeds.answered((shard, id), &outcome, self.ctx.ticks);
            }
            Origin::Holds(number) => self.hold_request_answered(number, &outcome),
            Origin::Controller => self.controller.answered(&mut self.ctx, &outcome),
            Origin::Rebuild(group) => self.rebuild.answered(group, &outcome, self.ctx.ticks),
            Origin::Gossip(document) => {
                self.gossip[document as usize].answered(&mut self.ctx, outcome);
            }
            Origin::Part { id, group } => {
                let step = self.keyspace.part_answered(&mut self.ctx, id, group, outcome);
                self.advance_keyspace(step);
            }
            Origin::Guarded(id) => {
                let step = self.keyspace.guard_answered(&mut self.ctx, id, outcome);
                self.advance_keyspace(step);
            }
            Origin::Guard { id, round, group } => {
                self.keyspace.guards.answered((id, round, group), outcome, &mut self.ctx);
                self.send_guard_requests();
            }
            Origin::Coordinated { id, request, .. } => {
                self.shard_answered(id, request, outcome, shown);
            }
            Origin::Delegated(id) => self.delegated_ended(id, Some(&outcome)),
            Origin::Delivery { id, shard } => self.delivery_answered(id, shard, outcome),
            Origin::Piece { group, txn_id } => self.piece_finished(group, txn_id, &outcome),
            Origin::Resolution { number, slot } => self.resolution_answered(number, slot, outcome),
            Origin::Batch { id, .. } => self.batch_answered(id, outcome, shown),
            Origin::Step { batch, step } => {
                match self.forwarded_batches.step_answered(batch, step, outcome) {
                    Some(Answered::Replies(task, replies)) => {
                        self.ctx.out.deliver(&task, TaskOutcome::Parts(replies));
                    }
                    Some(Answered::Nothing(task)) => self.retry(task, None),
                    Some(Answered::Locked(task)) => self.wait_again(task),
                    None => {}
                }
            }
            Origin::Forwarded { from, id, link } => {
                self.ctx.out.room.owed.remove(&(from, id));
                if self.ctx.peers.link(from).is_some_and(|state| state.losses == link) {
                    let outcome = outcome.into_wire();
                    self.ctx.outgoing.send(from, PeerMessage::ForwardReply { id, outcome });
                }
            }
        }
    }

    #[inline]
    pub(in crate::core) fn send_guard_requests(&mut self) {
        if !self.keyspace.guards.tasks.is_empty() {
            for task in mem::take(&mut self.keyspace.guards.tasks) {
                self.route(task);
            }
        }
    }

    /// The next step of a command on the whole keyspace.
    pub(in crate::core) fn advance_keyspace(&mut self, step: Step) {
        self.send_guard_requests();
        match step {
            Step::Wait => {}
            Step::Ask { id, at, parts } => {
                for (group, command) in parts {
                    let (origin, deadline) = (Origin::Part { id, group }, self.ctx.deadline());
                    self.route(Task::new(origin, command, at, deadline));
                }
            }
            // Its parser has found all errors that Redis has.
            Step::Done(origin @ Origin::Client(_), outcome) => {
                self.ctx.out.reply(origin, outcome.into_limit());
            }
            Step::Done(origin, outcome) => self.ctx.out.reply(origin, outcome),
        }
        if let Some(step) = self.keyspace.begin_queued(&mut self.ctx) {
            self.advance_keyspace(step);
        }
    }
}
