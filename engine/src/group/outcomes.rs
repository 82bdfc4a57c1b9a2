//! What a group does so that writes have known outcomes after a change of leader
//! (`docs/internals/forwarding.md`).
//!
//! As leader it fences off forwarded writes that their senders have asked about. As a replica it
//! remembers where terms have ended, which tells an earlier leader which of its entries count.

use coracle_raft::Term;

use crate::command::Command;
use crate::command::encoding::{CommandView, Op};
use crate::command::forward_tag::{ForwardTag, Resolve};
use crate::group::fences::Fences;
use crate::group::term_ends::{TermEnd, TermEnds};
use crate::group::turn::Tally;
use crate::group::{Committed, Group};
use crate::planted::{Bug, planted};
use crate::request::Outbox;
use crate::sorted::SortedMap;

impl Group {
    /// As leader: whether a write must not be appended, because its sender may have concluded that
    /// it never will be.
    #[inline(always)]
    pub(crate) fn is_fenced(&self, command: &Command) -> bool {
        let may_have_tags = command.view().has_forward_tag() || command.op() == Op::Apply;
        may_have_tags && self.has_fenced_tag(&command.view())
    }

    #[inline(never)]
    fn has_fenced_tag(&self, view: &CommandView<'_>) -> bool {
        let has_fenced_receipt = || view.receipts().any(|(_, tag, _)| self.fences_off(tag));
        view.forward_tag().is_some_and(|tag| self.fences_off(tag))
            || (view.op == Op::Apply
                && !planted(Bug::FenceCheckedOnArrival)
                && has_fenced_receipt())
    }

    fn fences_off(&self, tag: ForwardTag) -> bool {
        if tag.term != self.raft.term() {
            return !planted(Bug::ForwardOutlivesTerm);
        }
        let below = self.fences.below.get(&tag.sender).filter(|_| self.fences.term == tag.term);
        below.is_some_and(|&below| tag.number < below) && !planted(Bug::ResolvedWriteAppended)
    }

    /// As leader: fences off the writes that a command asks about, if it is an [`Op::Resolve`].
    #[inline]
    pub(super) fn fence(&mut self, command: &Command) {
        if command.op() != Op::Resolve {
            return;
        }
        let (Resolve { sender, numbers, .. }, term) =
            (Resolve::of(&command.view()), self.raft.term());
        if self.fences.term != term {
            self.fences = Fences { term, below: SortedMap::new() };
        }
        if !numbers.is_empty() {
            let below = self.fences.below.get_or_default(sender);
            *below = numbers.end.max(*below);
        }
    }

    pub(crate) const fn term_ends(&self) -> &TermEnds {
        &self.term_ends
    }

    /// The term of the oldest proposal that has outlived this replica's leadership.
    pub(crate) fn term_in_doubt(&self) -> Option<Term> {
        self.pending.front().filter(|_| !self.leads()).map(|pending| pending.position.term)
    }

    /// Whether writes that are not overdue wait for this replica to apply its own log.
    pub(crate) fn owes_replies(&self, now: u64) -> bool {
        let waits = |it: &Committed| it.requester.is_some_and(|it| it.deadline > now);
        !self.pending.is_empty() || self.queue.iter().any(waits) || self.blocked.have_writers()
    }

    /// Commits this replica's log up to the end of a term, and sends the proposals behind it on
    /// another way.
    pub(crate) fn term_ended(&mut self, end: TermEnd, out: &mut Outbox, tally: &mut Tally) {
        self.raft.learn_commit(end.last, end.known_in);
        let first = self.pending.partition_point(|it| it.position <= end.last);
        let first = if planted(Bug::TermEndLosesAll) { 0 } else { first };
        let beyond = self.pending.partition_point(|it| it.position.term < end.next);
        for lost in self.pending.drain(first..beyond.max(first)) {
            tally.inflight_bytes -= lost.task.size_bytes();
            tally.lost_proposals += 1;
            out.retries.push(lost.task);
        }
    }
}
