//! Adds a group's new entries to the batch of its core.

use coracle_raft::{Entry, Record};

use crate::group::Group;
use crate::group::turn::OpenBatch;

impl Group {
    #[inline]
    pub(super) fn write_entries(&mut self, entries: &mut Vec<Entry>, batch: &mut OpenBatch<'_>) {
        match batch.deferred.as_mut().filter(|_| self.is_sole_voter()) {
            Some(deferred) => {
                batch.count += entries.len();
                deferred.extend(entries.drain(..).map(|entry| (self.id, entry)));
            }
            None => entries.drain(..).for_each(|entry| self.write_entry(entry, batch)),
        }
    }

    #[inline]
    pub(crate) fn write_entry(&mut self, entry: Entry, batch: &mut OpenBatch<'_>) {
        let position = entry.position();
        let location = batch.append(&Record::Entry { group: self.id, entry });
        self.entry_locations.put(position, location);
    }
}
