//! Sizes and moves the tables of a bucket's keys.

use crate::Database;
use crate::store::bucket::Bucket;
use crate::store::reallocation::Reallocation;

impl Bucket {
    /// Makes room for `count` more keys of a database, if they are spread evenly over the slots.
    pub(crate) fn reserve(&mut self, database: Database, count: usize) {
        // Tables of a few keys grow soon enough; room for them in every slot would be thrown away.
        let each = count / self.databases.slot_count().max(1);
        if each == 0 {
            return;
        }
        // So much above the average is rare.
        let each = each + each.isqrt() * 2;
        let hasher = &self.hasher;
        for table in &mut self.databases.get_or_create(database).slots {
            table.reserve(each, hasher);
        }
        self.totals.databases = self.databases.other_count();
    }

    /// Moves the next part to new allocations. Returns false if none was left.
    pub(crate) fn reallocate(&mut self, cursor: &mut Reallocation) -> bool {
        cursor.step(&mut self.databases, &self.hasher)
    }
}
