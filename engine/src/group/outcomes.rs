//! What a group does so that writes have known outcomes after a change of leader
//! (`docs/internals/forwarding.md`).
//!
//! As leader it fences off forwarded writes that their senders have asked about. As a replica it
//! remembers where terms have ended, which tells an earlier leader which of its entries count.

use std::collections::VecDeque;

use coracle_raft::{LogPosition, Term};

use crate::command::Command;
use crate::command::encoding::Op;
use crate::command::forward_tag::Resolve;
use crate::group::turn::Tally;
use crate::group::{Committed, Group};
use crate::planted::{Bug, planted};
use crate::request::Outbox;
use crate::sorted::SortedMap;

/// Ends of terms that a replica remembers.
const TERM_ENDS_MAX: usize = 16;

/// For each sender, the number below which this leader appends none of its writes any more.
#[derive(Debug, Default)]
pub(super) struct Fences {
    /// Writes are bound to a term, so the fences of earlier terms are not needed.
    term: Term,
    below: SortedMap<u64, u64>,
}

/// Two neighbouring entries of the committed log have different terms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TermEnd {
    /// The first of them.
    pub(crate) last: LogPosition,
    /// The term of the second. No entry of a term in between is ever committed.
    pub(crate) next: Term,
    /// Both were committed in this term or before.
    pub(crate) known_in: Term,
}

/// The latest ends of terms that a replica has seen committed since it started.
#[derive(Clone, Debug, Default)]
pub(crate) struct TermEnds {
    newest: Option<LogPosition>,
    ends: VecDeque<TermEnd>,
}

impl TermEnds {
    /// Goes on from an entry whose predecessors are not seen; `None` if its term is unknown.
    pub(super) const fn skip_to(&mut self, position: Option<LogPosition>) {
        self.newest = position;
    }

    /// Records the next committed entry, seen by a replica in the term `known_in`.
    #[inline]
    pub(super) fn committed(&mut self, position: LogPosition, known_in: Term) {
        let is_end =
            |last: &LogPosition| last.term != position.term && last.index.next() == position.index;
        if let Some(last) = self.newest.replace(position).filter(is_end) {
            if self.ends.len() == TERM_ENDS_MAX {
                self.ends.pop_front();
            }
            self.ends.push_back(TermEnd { last, next: position.term, known_in });
        }
    }

    /// The place at which the committed log goes beyond `term`.
    pub(crate) fn after(&self, term: Term) -> Option<TermEnd> {
        self.ends.iter().copied().find(|end| (end.last.term..end.next).contains(&term))
    }
}

impl Group {
    /// As leader: whether a write must not be appended, because its sender may have concluded that
    /// it never will be.
    #[inline]
    pub(crate) fn is_fenced(&self, command: &Command) -> bool {
        let Some(tag) = command.view().forward_tag() else { return false };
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
        let waits = |it: &Committed| it.task.as_ref().is_some_and(|task| task.deadline > now);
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
            out.again.push(lost.task);
        }
    }
}
