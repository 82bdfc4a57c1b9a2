//! What a group does so that writes have known outcomes after a change of leader
//! (`docs/internals/forwarding.md`).
//!
//! As leader it fences off forwarded writes that their senders have asked about. As a replica it
//! remembers where terms have ended, which tells an earlier leader which of its entries count.

use coracle_raft::Term;

use crate::command::Command;
use crate::command::encoding::{CommandView, Op};
use crate::group::Group;
use crate::group::proposals::term_ends::{TermEnd, TermEnds};
use crate::group::turn::Tally;
use crate::planted::{Bug, planted};
use crate::request::Outbox;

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
        let is_fenced = |tag| self.proposals.fence_off(tag, self.raft.term());
        let has_fenced_receipt = || view.receipts().any(|(_, tag, _)| is_fenced(tag));
        view.forward_tag().is_some_and(is_fenced)
            || (view.op == Op::Apply
                && !planted(Bug::FenceCheckedOnArrival)
                && has_fenced_receipt())
    }

    pub(crate) const fn term_ends(&self) -> &TermEnds {
        self.proposals.term_ends()
    }

    /// The term of the oldest proposal that has outlived this replica's leadership.
    pub(crate) fn term_in_doubt(&self) -> Option<Term> {
        self.proposals.oldest_term().filter(|_| !self.leads())
    }

    /// Whether writes that are not overdue wait for this replica to apply its own log.
    pub(crate) fn owes_replies(&self, now: u64) -> bool {
        self.proposals.len() > 0 || self.backlog.has_writers(now) || self.blocked.have_writers()
    }

    /// Commits this replica's log up to the end of a term, and sends the proposals behind it on
    /// another way.
    pub(crate) fn term_ended(&mut self, end: TermEnd, out: &mut Outbox, tally: &mut Tally) {
        self.raft.learn_commit(end.last, end.known_in);
        self.proposals.term_ended(end, out, tally);
    }
}
