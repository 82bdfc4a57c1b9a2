//! The places in which [`Keys`](super::keys::Keys) finds keys.

use crate::command::encoding::CommandView;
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
    /// `key` is usually one of `of`.
    #[inline]
    pub(super) fn get(&self, of: &CommandView<'_>, key: &[u8], clock: LogClock) -> Option<&Item> {
        match self {
            Self::Shared(bucket) => bucket.get_in(of.slot_of(key), key, clock),
            Self::Bucket(bucket) => bucket.get_in(of.slot_of(key), key, clock),
            Self::Copies(copies) => copies.get(key),
            Self::Snapshot(items) => {
                items.binary_search_by_key(&key, |item| item.key()).ok().map(|at| &items[at])
            }
        }
    }
}
