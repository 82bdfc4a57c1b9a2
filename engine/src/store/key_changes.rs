//! The keys that come and go in a bucket, recorded while its leader has guards
//! (`docs/internals/guards.md`). They are no part of the replicated state.

use crate::Database;
use crate::store::clock::LogClock;
use crate::store::item::Item;

/// A change that may alter a listing.
#[derive(Debug)]
pub(crate) enum KeyChange {
    /// A command has created or removed the key, or has changed its type.
    Written(Box<[u8]>),
    /// A command has replaced a key with this expiry. That has created it if it was past its time.
    Replaced(Box<[u8]>, u64),
    Expired(Box<[u8]>),
    Flushed(Database),
}

impl KeyChange {
    /// Whether no read up to this log clock can have missed the key that was replaced.
    pub(crate) const fn is_void(&self, clock: LogClock) -> bool {
        matches!(self, Self::Replaced(_, expires_at) if !clock.is_past(*expires_at))
    }
}

/// `None` while nothing is recorded. The leader takes them at least once in a tick.
#[derive(Debug, Default)]
pub(super) struct KeyChanges(pub(super) Option<Vec<KeyChange>>);

impl KeyChanges {
    /// Records an item that is about to take the place of `old`.
    #[inline]
    pub(super) fn inserting<'a>(&mut self, new: &Item, old: impl FnOnce() -> Option<&'a Item>) {
        if let Some(changes) = &mut self.0 {
            changes.extend(change_of(new, old()));
        }
    }

    #[inline]
    pub(super) fn record(&mut self, change: impl FnOnce() -> KeyChange) {
        if let Some(changes) = &mut self.0 {
            changes.push(change());
        }
    }

    /// Records that the last removal was due to expiry.
    pub(super) fn mark_expired(&mut self) {
        if let Some(KeyChange::Written(key)) = self.0.as_mut().and_then(Vec::pop) {
            self.record(|| KeyChange::Expired(key));
        }
    }
}

#[cold]
fn change_of(new: &Item, old: Option<&Item>) -> Option<KeyChange> {
    let kind = |item: &Item| item.value().collection().map(|it| it.kind());
    match old.filter(|old| kind(old) == kind(new)).map(|old| old.expires_at) {
        Some(0) => None,
        Some(expires_at) => Some(KeyChange::Replaced(new.key().into(), expires_at)),
        None => Some(KeyChange::Written(new.key().into())),
    }
}
