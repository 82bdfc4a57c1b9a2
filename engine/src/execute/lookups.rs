//! Counts of the keys that reads have found and missed.

/// The keys that reading commands have looked up: `keyspace_hits` and `keyspace_misses` of Redis.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyLookups {
    /// Keys that existed, of whatever type.
    pub hits: u64,
    /// Keys that were missing or had expired.
    pub misses: u64,
}

impl KeyLookups {
    /// These lookups and one more.
    #[inline]
    pub(crate) const fn and(self, is_hit: bool) -> Self {
        Self { hits: self.hits + is_hit as u64, misses: self.misses + !is_hit as u64 }
    }
}

impl std::ops::AddAssign for KeyLookups {
    #[inline]
    fn add_assign(&mut self, other: Self) {
        self.hits += other.hits;
        self.misses += other.misses;
    }
}
