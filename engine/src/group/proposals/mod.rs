//! The writes that a replica has proposed, until their outcomes are known
//! (`docs/internals/forwarding.md`).

mod outcomes;
pub(crate) mod term_ends;

use std::collections::VecDeque;

use coracle_raft::{Entry, EntryKind, LogPosition, Term};

use crate::Reply;
use crate::command::Command;
use crate::command::encoding::Op;
use crate::command::forward_tag::{ForwardTag, Resolve};
use crate::group::backlog::{Committed, UnknownEntry};
use crate::group::proposals::term_ends::{TermEnd, TermEnds};
use crate::group::turn::{Tally, rewind};
use crate::planted::{Bug, planted};
use crate::request::{Outbox, Task};
use crate::sorted::SortedMap;
use crate::store::prefetch_value;

/// A proposal of this core that is neither committed nor lost yet.
struct Pending {
    position: LogPosition,
    task: Task,
    /// Its answer is known at commit.
    early: bool,
    deadline: u64,
}

/// The pending proposals of a replica, and what tells whether a write was appended and counts.
///
/// Invariant: each proposal leaves once. It is committed, or retried because it never can be, or
/// answered as unknown. Until then its bytes are in [`Tally::inflight_bytes`].
pub(super) struct Proposals {
    /// Ordered by (term, index), which is also the order in which they were proposed.
    pending: VecDeque<Pending>,
    /// For each sender, the number below which this leader appends none of its writes any more.
    fences: SortedMap<u64, u64>,
    /// Forwarded writes are bound to a term, so the fences of earlier terms are not needed.
    fenced_in: Term,
    term_ends: TermEnds,
}

impl Proposals {
    /// For a replica whose last applied entry is this one; `None` if its term is unknown.
    pub(super) fn new(applied: Option<LogPosition>) -> Self {
        let mut term_ends = TermEnds::default();
        term_ends.skip_to(applied);
        let (pending, fences, fenced_in) = Default::default();
        Self { pending, fences, fenced_in, term_ends }
    }

    pub(super) fn len(&self) -> usize {
        self.pending.len()
    }

    fn oldest_term(&self) -> Option<Term> {
        self.pending.front().map(|pending| pending.position.term)
    }

    pub(super) const fn term_ends(&self) -> &TermEnds {
        &self.term_ends
    }

    /// Records a write that was appended in `term`.
    #[inline(always)]
    pub(super) fn appended(&mut self, task: &Task, term: Term, tally: &mut Tally) {
        if task.command.op() == Op::Resolve {
            self.fence(&task.command, term);
        }
        tally.inflight_bytes += task.size_bytes();
        tally.unbatched_bytes += task.command.payload().len();
    }

    /// Keeps its task. Nothing here may borrow that, or each call would copy it.
    #[inline(always)]
    pub(super) fn push(&mut self, position: LogPosition, task: Task, early: bool, deadline: u64) {
        self.pending.push_back(Pending { position, task, early, deadline });
    }

    /// Fences off the writes that an [`Op::Resolve`] asks about.
    fn fence(&mut self, command: &Command, term: Term) {
        let Resolve { sender, numbers, .. } = Resolve::of(&command.view());
        if self.fenced_in != term {
            (self.fenced_in, self.fences) = (term, SortedMap::new());
        }
        if !numbers.is_empty() {
            let below = self.fences.get_or_default(sender);
            *below = numbers.end.max(*below);
        }
    }

    /// Whether the leader of `term` must not append the write with this tag.
    fn fence_off(&self, tag: ForwardTag, term: Term) -> bool {
        if tag.term != term {
            return !planted(Bug::ForwardOutlivesTerm);
        }
        let below = self.fences.get(&tag.sender).filter(|_| self.fenced_in == term);
        below.is_some_and(|&below| tag.number < below) && !planted(Bug::ResolvedWriteAppended)
    }

    /// Matches the next committed entry with its proposal, and answers that if its reply is known
    /// at commit. The replica is in the term `known_in`.
    #[inline(always)]
    pub(super) fn committed(
        &mut self,
        entry: Entry,
        is_fetched: bool,
        known_in: Term,
        out: &mut Outbox,
        tally: &mut Tally,
    ) -> Committed {
        let (position, size_bytes) = (entry.position(), entry.size_bytes());
        if self.oldest_term().is_some_and(|term| term < position.term) {
            self.retry_earlier_terms(position, out, tally);
        }
        self.term_ends.committed(position, known_in);
        let own = self.pending.front().filter(|it| it.position <= position);
        let command = match (entry.kind, own) {
            (EntryKind::Command, Some(own)) if own.position == position => {
                Ok(Some(own.task.command.as_logged(entry.payload)))
            }
            (EntryKind::Command, _) => Command::parse(entry.payload).map(Some).ok_or(UnknownEntry),
            _ => Ok(None),
        };
        let mut requester = None;
        if let Some(Pending { position: own, task, early, .. }) = own {
            assert_eq!(own.index, position.index, "entries are resolved in order, none is left");
            tally.inflight_bytes -= task.size_bytes();
            match early {
                true => out.reply(task.origin, Reply::OK),
                false => requester = Some(task.requester()),
            }
            self.pending.pop_front();
        }
        Committed { position, size_bytes, command, requester, is_fetched }
    }

    /// Terms never fall along a log: once an entry of a newer term is committed here, no entry
    /// of an older term can ever stand at this index or after it.
    #[cold]
    fn retry_earlier_terms(&mut self, committed: LogPosition, out: &mut Outbox, tally: &mut Tally) {
        let is_lost = |Pending { position, .. }: &mut Pending| {
            position.term < committed.term
                && !(planted(Bug::ProposalMatchedByIndex) && position.index == committed.index)
        };
        while let Some(lost) = self.pending.pop_front_if(is_lost) {
            lost.retry(out, tally);
        }
    }

    /// Retries the proposals that are behind the end of their term.
    fn term_ended(&mut self, end: TermEnd, out: &mut Outbox, tally: &mut Tally) {
        let first = self.pending.partition_point(|it| it.position <= end.last);
        let first = if planted(Bug::TermEndLosesAll) { 0 } else { first };
        let beyond = self.pending.partition_point(|it| it.position.term < end.next);
        self.pending.drain(first..beyond.max(first)).for_each(|lost| lost.retry(out, tally));
    }

    /// Ends the proposals that a snapshot up to `base` covers, or shows to be lost.
    pub(super) fn skip_to(&mut self, base: LogPosition, out: &mut Outbox, tally: &mut Tally) {
        self.term_ends.skip_to(Some(base));
        while let Some(pending) = self.pending.pop_front_if(|it| it.position <= base) {
            match pending.position.index > base.index {
                true => pending.retry(out, tally),
                false => pending.give_up("a snapshot covers the place of the write", out, tally),
            }
        }
    }

    /// Times out proposals.
    pub(super) fn expire(&mut self, now: u64, leads: bool, out: &mut Outbox, tally: &mut Tally) {
        let deposed = planted(Bug::DeposedLeaderRetries) && !leads;
        while let Some(pending) = self.pending.pop_front_if(|it| it.deadline <= now || deposed) {
            match deposed || planted(Bug::TimedOutWriteRetried) {
                true => out.retries.push(pending.into_task(tally)),
                false => pending.give_up("no majority confirmed the write in time", out, tally),
            }
        }
    }

    /// Answers all proposals as unknown.
    pub(super) fn give_up(&mut self, why: &str, out: &mut Outbox, tally: &mut Tally) {
        self.pending.drain(..).for_each(|pending| pending.give_up(why, out, tally));
    }

    #[inline]
    pub(super) fn rewind(&mut self) {
        rewind(&mut self.pending);
    }

    #[inline]
    pub(super) fn prefetch_oldest(&self) {
        self.pending.front().into_iter().for_each(|oldest| prefetch_value(oldest));
    }
}

impl Pending {
    fn into_task(self, tally: &mut Tally) -> Task {
        tally.inflight_bytes -= self.task.size_bytes();
        self.task
    }

    fn retry(self, out: &mut Outbox, tally: &mut Tally) {
        tally.lost_proposals += 1;
        out.retries.push(self.into_task(tally));
    }

    fn give_up(self, why: &str, out: &mut Outbox, tally: &mut Tally) {
        let origin = self.into_task(tally).origin;
        tally.reply_unknown(out, origin, why);
    }
}
