//! A model of the durable state of one replica, built from the batches that completed.

use coracle_raft::{HardState, LogIndex, LogPosition, Record, Term};

use super::seen::Seen;
use super::terms::Terms;

/// The durable term, vote and log.
#[derive(Clone, Debug, Default)]
struct Image {
    hard_state: HardState,
    log: Terms,
}

/// The disk of one replica.
#[derive(Clone, Debug, Default)]
pub(crate) struct Disk {
    now: Image,
    /// The durable state before an injected loss. Others may still rely on it, because an
    /// acknowledgement is as old as its message.
    lost: Option<Image>,
    /// The log of the last replica that was deleted, for the same reason.
    deleted: Terms,
    /// Writes that replace entries from here on are under way: what a crash leaves there may be
    /// the old ones or the new ones.
    unsure_from: Option<LogIndex>,
}

impl Disk {
    /// Applies a record of a completed batch.
    pub(crate) fn write(&mut self, record: &Record) {
        match record {
            // A snapshot holds it already: recovery passes over it as well.
            Record::Entry { entry, .. } if entry.index <= self.now.log.base().index => {}
            Record::Entry { entry, .. } => self.now.log.append(entry.position()),
            Record::HardState { hard_state, .. } => self.now.hard_state = *hard_state,
            Record::Purge { base, .. } => self.now.log.cut(*base),
            Record::Reset { hard_state, .. } => {
                self.now = Image { hard_state: *hard_state, log: Terms::default() };
            }
            Record::State { .. } | Record::Value { .. } => {}
        }
    }

    /// Notes that a split has made the replica in this term. A start would make it the same again,
    /// from the durable log of the whole group.
    pub(crate) fn founded_in(&mut self, term: Term) {
        self.now.hard_state.term = self.now.hard_state.term.max(term);
    }

    /// Notes that the replica replaced its entries from `first` on, which is not durable yet.
    pub(crate) fn replacing(&mut self, first: LogIndex) {
        self.unsure_from = Some(self.unsure_from.map_or(first, |from| from.min(first)));
    }

    /// Notes that all of the replica's log is durable: no write is in flight.
    pub(crate) const fn settled(&mut self) {
        self.unsure_from = None;
    }

    /// Notes an injected loss or damage.
    pub(crate) fn forget(&mut self) {
        let now = std::mem::take(&mut self.now);
        // If it had forgotten already, others count on what it had before that.
        if now.hard_state.term > Term::default() || now.log.last() > LogIndex::ZERO {
            self.lost = Some(now);
        }
        self.unsure_from = None;
    }

    /// The term of what it has forgotten.
    pub(crate) fn lost_term(&self) -> Term {
        self.lost.as_ref().map_or_else(Term::default, |lost| lost.hard_state.term)
    }

    /// Notes that the replica was deleted, which is not durable yet.
    pub(crate) fn deleting(&mut self) {
        self.deleted = self.now.log.clone();
    }

    /// Resets the model to the state of a replica that was recovered from this disk.
    pub(crate) fn recovered(&mut self, seen: &Seen, log: &Terms) {
        self.now.hard_state = HardState { term: seen.term, vote: seen.vote };
        self.now.log = log.clone();
        if let Some(lost) = &mut self.lost {
            lost.hard_state = HardState::default();
        }
        self.unsure_from = None;
    }

    /// Term and vote that a restart must find.
    pub(crate) const fn hard_state(&self) -> HardState {
        self.now.hard_state
    }

    /// Term and vote that were durable at some time in this generation.
    pub(crate) fn hard_state_ever(&self) -> HardState {
        let lost = self.lost.as_ref().map_or(HardState::default(), |lost| lost.hard_state);
        if lost.term > self.now.hard_state.term { lost } else { self.now.hard_state }
    }

    /// The log that a restart must find, and up to where.
    pub(crate) fn log(&self) -> (&Terms, LogIndex) {
        let last = self.now.log.last();
        (&self.now.log, self.unsure_from.map_or(last, |from| last.min(from.prev())))
    }

    /// Whether an entry is durable, or was before something was lost on purpose.
    pub(crate) fn held(&self, position: LogPosition) -> bool {
        self.now.log.holds(position)
            || self.deleted.holds(position)
            || self.lost.as_ref().is_some_and(|lost| lost.log.holds(position))
    }
}
