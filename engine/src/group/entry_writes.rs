//! Adds a group's new entries to the batch of its core.

use coracle_raft::{Entry, EntryKind, Record};

use crate::command::two_phase::is_one_of_several;
use crate::group::Group;
use crate::group::turn::OpenBatch;

impl Group {
    #[inline(always)]
    pub(crate) fn write_entry(&mut self, entry: Entry, batch: &mut OpenBatch<'_>) {
        if entry.kind == EntryKind::Command
            && is_one_of_several(entry.payload.bytes())
            && !self.is_sole_voter()
        {
            batch.log.expect_records();
        }
        self.visits.join_batch(self.id, batch);
        let position = entry.position();
        let location = batch.append(&Record::Entry { group: self.id, entry });
        self.backlog.written(position, location);
    }
}
