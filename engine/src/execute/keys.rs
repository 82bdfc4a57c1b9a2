//! What commands are executed on: a bucket, or a coordinator's copy of some keys.

use crate::store::{Bucket, Item, LogClock};

/// Keys with their items, as [`Bucket`] has them.
pub(super) trait Keys {
    fn get(&self, key: &[u8], clock: LogClock) -> Option<&Item>;

    fn insert(&mut self, item: Item) -> Option<Item>;

    fn remove(&mut self, key: &[u8]) -> Option<Item>;

    fn update<R>(&mut self, key: &[u8], change: impl FnOnce(&mut Item) -> R) -> Option<R>;
}

impl Keys for Bucket {
    fn get(&self, key: &[u8], clock: LogClock) -> Option<&Item> {
        self.get(key, clock)
    }

    fn insert(&mut self, item: Item) -> Option<Item> {
        self.insert(item)
    }

    fn remove(&mut self, key: &[u8]) -> Option<Item> {
        self.remove(key)
    }

    fn update<R>(&mut self, key: &[u8], change: impl FnOnce(&mut Item) -> R) -> Option<R> {
        self.update(key, change)
    }
}
