//! Where terms have ended in the committed log (`docs/internals/forwarding.md`).

use std::collections::VecDeque;

use coracle_raft::{LogPosition, Term};

/// Ends of terms that a replica remembers.
const TERM_ENDS_MAX: usize = 16;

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
