//! The locations in the core's log of a group's entries that are not applied yet.

use std::collections::VecDeque;

use coracle_raft::{LogIndex, LogLocation, LogPosition, Term, queue_ends};

/// Room for more locations is given back: recovery needs it for all entries of the log.
const KEPT_CAPACITY: usize = 4096;

/// Locations of consecutive entries. An entry is known by its term as well: another may have
/// stood at its index before.
#[derive(Clone, Debug, Default)]
pub(crate) struct EntryLocations {
    first: LogIndex,
    locations: VecDeque<(Term, LogLocation)>,
}

impl EntryLocations {
    /// Records an appended entry, which replaces those at its index and after it.
    pub(crate) fn put(&mut self, at: LogPosition, location: LogLocation) {
        let offset = at.index.since(self.first) as usize;
        if at.index < self.first || offset > self.locations.len() || self.locations.is_empty() {
            // The log begins here, or jumped forward after a snapshot.
            self.locations.clear();
            self.first = at.index;
        } else {
            self.locations.truncate(offset);
        }
        self.locations.push_back((at.term, location));
    }

    /// The location of an entry; `None` if it is not in the log yet.
    pub(crate) fn get(&self, at: LogPosition) -> Option<LogLocation> {
        if at.index < self.first {
            return None;
        }
        let &(term, location) = self.locations.get(at.index.since(self.first) as usize)?;
        (term == at.term).then_some(location)
    }

    /// The location of the first of them. Those of later entries are behind it.
    pub(crate) fn oldest(&self) -> Option<LogLocation> {
        self.locations.front().map(|(_, location)| *location)
    }

    /// Addresses for a prefetch.
    pub(crate) fn ends(&self) -> [*const u8; 2] {
        queue_ends(&self.locations)
    }

    /// Drops the locations of applied entries, up to `index`.
    pub(crate) fn forget(&mut self, index: LogIndex) {
        let applied = index.next().since(self.first) as usize;
        self.locations.drain(..applied.min(self.locations.len()));
        self.first = self.first.max(index.next());
        if self.locations.capacity() > KEPT_CAPACITY.max(4 * self.locations.len()) {
            self.locations.shrink_to_fit();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(index: u64, term: u64) -> LogPosition {
        LogPosition { term: Term::new(term), index: LogIndex::new(index) }
    }

    fn location(n: u64) -> LogLocation {
        LogLocation::new(1, n * 8)
    }

    #[test]
    fn entries_are_found_by_index_and_term() {
        let mut locations = EntryLocations::default();
        assert_eq!(locations.get(at(1, 1)), None);
        for index in 1..=5 {
            locations.put(at(index, 1), location(index));
        }
        assert_eq!(locations.get(at(3, 1)), Some(location(3)));
        assert_eq!(locations.get(at(3, 2)), None, "another entry of that index");
        locations.put(at(3, 2), location(13));
        assert_eq!((locations.get(at(3, 2)), locations.get(at(3, 1))), (Some(location(13)), None));
        assert_eq!(locations.get(at(4, 1)), None, "what followed is gone");
        locations.forget(LogIndex::new(2));
        assert_eq!((locations.get(at(2, 1)), locations.get(at(3, 2))), (None, Some(location(13))));
        locations.put(at(4, 2), location(14));
        assert_eq!(locations.get(at(4, 2)), Some(location(14)));
        locations.forget(LogIndex::new(9));
        assert_eq!(locations.get(at(4, 2)), None);
        locations.put(at(10, 3), location(20));
        assert_eq!(locations.get(at(10, 3)), Some(location(20)));
        locations.put(at(100, 4), location(21));
        assert_eq!(
            (locations.get(at(10, 3)), locations.get(at(100, 4))),
            (None, Some(location(21)))
        );
        locations.put(at(50, 5), location(22));
        assert_eq!(locations.get(at(50, 5)), Some(location(22)));
    }
}
