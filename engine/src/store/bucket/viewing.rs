//! Begins, keeps, reads and ends the [views](crate::store::views) of a bucket.

use coracle_raft::LogIndex;

use crate::store::bucket::Bucket;
use crate::store::deferred_drop::DropQueue;
use crate::store::item::Item;
use crate::store::table::Place;
use crate::store::views::{Part, View, ViewId};

impl Bucket {
    /// Begins a view of what is here now: it has the effect of `at`, and of no entry after it.
    /// None of the values may be lost.
    pub(crate) fn begin_view(&mut self, at: LogIndex) -> ViewId {
        let (view, id) = View::new(at);
        self.views.push(view);
        id
    }

    /// Keeps an item that is changed or gone for the views that have not come to it.
    #[inline(always)]
    pub(super) fn save(&mut self, place: Place, old: &Item) {
        if !self.views.is_empty() {
            self.save_for_views(place, old);
        }
    }

    #[inline(never)]
    fn save_for_views(&mut self, place: Place, old: &Item) {
        for view in &mut self.views {
            if view.lacks(old, place) {
                self.totals.memory += view.save(old.clone());
            }
        }
    }

    /// Gives the next part of a view to `take`: what is left of about `keys_max` items, and of some
    /// hundred at most. That may be nothing, though more comes later.
    pub(crate) fn read_view(
        &mut self,
        id: &ViewId,
        keys_max: usize,
        take: &mut dyn FnMut(&Item),
    ) -> Part {
        let Some(number) = self.views.iter().position(|view| view.is(id)) else {
            return Part::Lost;
        };
        let (part, freed) = self.views[number].read(&self.databases, keys_max, take);
        self.totals.memory -= freed;
        if part == Part::Last {
            self.views.swap_remove(number);
        }
        part
    }

    /// Bytes of the items that are saved for a view.
    pub(crate) fn saved_for_view(&self, id: &ViewId) -> usize {
        self.views.iter().find(|view| view.is(id)).map_or(0, View::saved_bytes)
    }

    /// Ends a view that is not wanted any more.
    pub(crate) fn end_view(&mut self, id: &ViewId, drops: &mut DropQueue) {
        self.end_views(|view| view.is(id), drops);
    }

    /// Ends all views with the effect of an entry: whoever reads one begins again.
    pub(crate) fn end_views_from(&mut self, index: LogIndex, drops: &mut DropQueue) {
        self.end_views(|view| view.has(index), drops);
    }

    pub(super) fn end_views(&mut self, ends: impl Fn(&View) -> bool, drops: &mut DropQueue) {
        for view in self.views.extract_if(.., |view| ends(view)) {
            let (saved, bytes) = view.end();
            self.totals.memory -= bytes;
            drops.defer_saved(saved, bytes);
        }
    }
}
