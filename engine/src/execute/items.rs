//! The places in which [`Keys`](super::keys::Keys) finds keys.

use crate::execute::copies::Copies;
use crate::store::{Bucket, Item, LogClock};

/// Where the items of the keys are.
pub(super) enum Items<'a> {
    /// A bucket, for a read.
    Shared(&'a Bucket),
    /// A bucket, for a write.
    Bucket(&'a mut Bucket),
    /// A coordinator's copies.
    Copies(&'a mut Copies),
    /// The items that a read saw before it waited for the disk, sorted by key.
    Snapshot(&'a [Item]),
}

impl Items<'_> {
    #[inline]
    pub(super) fn get(&self, key: &[u8], clock: LogClock) -> Option<&Item> {
        match self {
            Self::Shared(bucket) => bucket.get(key, clock),
            Self::Bucket(bucket) => bucket.get(key, clock),
            Self::Copies(copies) => copies.get(key),
            Self::Snapshot(items) => {
                items.binary_search_by_key(&key, |item| item.key()).ok().map(|at| &items[at])
            }
        }
    }
}
