//! Moves the keys and rows of one bucket to new allocations, for defragmentation.

use ahash::RandomState;

use crate::store::databases::Databases;
use crate::store::table::{Place, Walk};

/// A cursor over the allocations of a bucket.
#[derive(Debug, Default)]
pub(crate) struct Reallocation {
    walk: Walk,
    /// The keys with collections in the last table, each with the rank of the next row to move.
    collections: Vec<(Place, Box<[u8]>, usize)>,
}

impl Reallocation {
    /// Moves one table with its items, or one leaf. Returns false at the end of the bucket.
    pub(super) fn step(&mut self, databases: &mut Databases, hasher: &RandomState) -> bool {
        if let Some((place, key, rank)) = self.collections.pop() {
            let next = move_leaf(databases, hasher, (place, &key), rank);
            self.collections.extend(next.map(|rank| (place, key, rank)));
            return true;
        }
        let Some((place, from)) = self.walk.next_place(&|it| databases.slots(it)) else {
            return false;
        };
        let keys = databases.get_mut(place.0).expect("the walk has found its tables");
        for item in keys.slots[place.1].reallocate(from, hasher) {
            // The expiry index has its own copy of the key.
            keys.expiry.change(item.key(), item.expires_at, 0);
            keys.expiry.change(item.key(), 0, item.expires_at);
            if item.value().collection().is_some() {
                self.collections.push((place, item.key().into(), 0));
            }
        }
        true
    }
}

/// Returns the rank at which the next leaf begins, if the key still has a collection with one.
fn move_leaf(
    databases: &mut Databases,
    hasher: &RandomState,
    ((database, slot), key): (Place, &[u8]),
    rank: usize,
) -> Option<usize> {
    let item = databases.get_mut(database)?.slots[slot].find_mut(hasher.hash_one(key), key)?;
    item.pair.collection_mut()?.reallocate(rank)
}
