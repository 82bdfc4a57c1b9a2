//! Incremental freeing of flushed keys and large collections. Dropping millions of keys or rows
//! takes a while, so every turn drops some of them, after the client has been answered.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::store::chunked_vec::Chunks;
use crate::store::collection::Garbage;
use crate::store::expiry::ExpiryIndex;
use crate::store::item::Item;
use crate::store::table::SlotTable;
use crate::store::totals::Totals;

/// Tables and indexes that wait to be freed.
#[derive(Debug, Default)]
pub(crate) struct DropQueue {
    tables: VecDeque<SlotTable>,
    /// The tables of flushed databases, which views may still read.
    viewed: Vec<Arc<Vec<SlotTable>>>,
    expiries: VecDeque<ExpiryIndex>,
    /// What was saved for views that have ended.
    saved: Vec<Chunks<Item>>,
    bytes: usize,
    garbage: Garbage,
}

impl DropQueue {
    /// Takes what a database held in a bucket, which cost `bytes` of memory.
    pub(super) fn defer(
        &mut self,
        slots: Arc<Vec<SlotTable>>,
        indexes: [ExpiryIndex; 2],
        bytes: usize,
    ) {
        self.defer_tables(slots);
        self.expiries.extend(indexes.into_iter().filter(|index| !index.is_empty()));
        self.bytes += bytes;
    }

    fn defer_tables(&mut self, slots: Arc<Vec<SlotTable>>) {
        match Arc::try_unwrap(slots) {
            Ok(slots) => self.tables.extend(slots.into_iter().filter(|table| !table.is_empty())),
            Err(slots) => self.viewed.push(slots),
        }
    }

    /// Takes what was saved for a view, which cost `bytes` of memory.
    pub(super) fn defer_saved(&mut self, saved: Chunks<Item>, bytes: usize) {
        self.saved.extend((!saved.is_empty()).then_some(saved));
        self.bytes += bytes;
    }

    pub(super) fn defer_garbage(&mut self, garbage: &mut Garbage) {
        self.garbage.append(garbage);
    }

    /// Drops about `max` keys or tree nodes, each key after `last` has seen it if it was flushed.
    pub(crate) fn drop_some(&mut self, max: usize, mut last: impl FnMut(&Item)) {
        for slots in std::mem::take(&mut self.viewed) {
            self.defer_tables(slots);
        }
        self.garbage.review();
        let mut count = self.garbage.drop_some(max);
        while count < max
            && let Some(table) = self.tables.front_mut()
        {
            let Some(items) = table.take_some() else {
                self.tables.pop_front();
                continue;
            };
            for item in items {
                count += 1;
                self.bytes -= Totals::of(&item).memory;
                last(&item);
                item.value().collection().inspect(|it| self.garbage.removed(it));
            }
        }
        while count < max
            && let Some(expiry) = self.expiries.front_mut()
        {
            count += expiry.drop_some(max - count);
            if expiry.is_empty() {
                self.expiries.pop_front();
            }
        }
        while count < max
            && let Some(saved) = self.saved.last_mut()
        {
            match saved.pop() {
                Some(item) => self.bytes -= Totals::saved_bytes(&item),
                None => drop(self.saved.pop()),
            }
            count += 1;
        }
        self.garbage.review();
    }

    /// Whether there is more to drop at once. Collections may also wait for their clones to go.
    pub(crate) fn is_due(&self) -> bool {
        !(self.tables.is_empty() && self.expiries.is_empty() && self.saved.is_empty())
            || self.garbage.is_due()
            || self.viewed.iter().any(|slots| Arc::strong_count(slots) == 1)
    }

    pub(crate) fn is_empty(&self) -> bool {
        !self.is_due() && self.garbage.is_empty() && self.viewed.is_empty()
    }

    /// See [`Garbage::has_versions`].
    pub(crate) const fn has_versions(&self) -> bool {
        self.garbage.has_versions()
    }

    /// Bytes of memory that are still held.
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes + self.garbage.bytes()
    }
}
