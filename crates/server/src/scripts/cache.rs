//! The script cache: the sources that `EVALSHA` can name, with LRU eviction at a limit of bytes.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};

use coracle_script::Sha;

/// Memory that a script takes beside its text.
const EACH_BYTES: usize = 192;

/// How a script came into the cache. Those of `EVAL` are evicted first, because an application that
/// writes its data into its scripts sends a new one each time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Origin {
    /// It may not have been compiled yet.
    Eval,
    /// `SCRIPT LOAD` has compiled it.
    Load,
}

/// While the cache is at most half full, so many of the last uses may be in any order.
const RECENT_MAX: u64 = 32;

/// The order of eviction: by origin, then by the last use.
type Rank = (Origin, u64);

pub(super) struct Cache {
    scripts: HashMap<Sha, (Arc<[u8]>, Rank)>,
    ranks: BTreeMap<Rank, Sha>,
    /// Scripts that have left the cache while a connection had them pinned.
    retired: HashMap<Sha, Weak<[u8]>>,
    uses: u64,
    bytes: usize,
    bytes_max: usize,
}

impl Cache {
    pub(super) fn new(bytes_max: usize) -> Self {
        let (scripts, ranks, retired) = Default::default();
        Self { scripts, ranks, retired, uses: 0, bytes: 0, bytes_max }
    }

    pub(super) fn len(&self) -> usize {
        self.scripts.len()
    }

    /// The origin of a script, if it is cached.
    pub(super) fn origin(&self, sha: Sha) -> Option<Origin> {
        self.scripts.get(&sha).map(|(_, (origin, _))| *origin)
    }

    /// The scripts of `SCRIPT LOAD`, the most recently used first.
    pub(super) fn loaded(&self) -> impl Iterator<Item = Sha> {
        self.ranks.range((Origin::Load, 0)..).rev().map(|(_, sha)| *sha)
    }

    /// Returns the source of a script, and marks it as recently used.
    pub(super) fn get(&mut self, sha: Sha) -> Option<Arc<[u8]>> {
        self.touch(sha, Origin::Eval)
    }

    /// The source of a script that a command refers to.
    pub(super) fn referenced(&self, sha: Sha) -> Option<Arc<[u8]>> {
        let cached = self.scripts.get(&sha).map(|(body, _)| Arc::clone(body));
        cached.or_else(|| self.retired.get(&sha)?.upgrade())
    }

    fn touch(&mut self, sha: Sha, origin: Origin) -> Option<Arc<[u8]>> {
        let recent = if self.bytes <= self.bytes_max / 2 { RECENT_MAX } else { 1 };
        let (body, rank) = self.scripts.get_mut(&sha)?;
        // The few scripts that are in use need no exact order.
        if origin > rank.0 || self.uses - rank.1 >= recent {
            self.uses += 1;
            self.ranks.remove(rank);
            *rank = (rank.0.max(origin), self.uses);
            self.ranks.insert(*rank, sha);
        }
        Some(Arc::clone(body))
    }

    /// Adds a script, and evicts others to make room for it. Returns the cached source.
    pub(super) fn insert(&mut self, sha: Sha, body: &[u8], origin: Origin) -> Arc<[u8]> {
        if let Some(cached) = self.touch(sha, origin) {
            return cached;
        }
        self.bytes += EACH_BYTES + body.len();
        while self.bytes > self.bytes_max
            && let Some((_, &oldest)) = self.ranks.first_key_value()
        {
            self.remove(oldest);
        }
        self.uses += 1;
        // All pins of a script are to be of one allocation.
        let body =
            self.retired.remove(&sha).and_then(|it| it.upgrade()).unwrap_or_else(|| body.into());
        self.scripts.insert(sha, (Arc::clone(&body), (origin, self.uses)));
        self.ranks.insert((origin, self.uses), sha);
        body
    }

    pub(super) fn remove(&mut self, sha: Sha) {
        if let Some((body, rank)) = self.scripts.remove(&sha) {
            self.ranks.remove(&rank);
            self.bytes -= EACH_BYTES + body.len();
            self.retire(sha, &body);
        }
    }

    fn retire(&mut self, sha: Sha, body: &Arc<[u8]>) {
        // Even a weak reference keeps the memory of the text.
        self.retired.retain(|_, it| it.strong_count() > 0);
        if Arc::strong_count(body) > 1 {
            self.retired.insert(sha, Arc::downgrade(body));
        }
    }

    /// Empties the cache. The caller drops the result when it has released its lock.
    pub(super) fn take(&mut self) -> Self {
        let mut old = std::mem::replace(self, Self::new(self.bytes_max));
        self.retired = std::mem::take(&mut old.retired);
        let pinned = old.scripts.iter().filter(|(_, (body, _))| Arc::strong_count(body) > 1);
        self.retired.extend(pinned.map(|(&sha, (body, _))| (sha, Arc::downgrade(body))));
        self.retired.retain(|_, it| it.strong_count() > 0);
        old
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(cache: &mut Cache, names: &str, origin: Origin) -> String {
        names.bytes().for_each(|name| drop(cache.insert(Sha::of(&[name]), &[name], origin)));
        ('a'..='z').filter(|&name| cache.origin(Sha::of(&[name as u8])).is_some()).collect()
    }

    #[test]
    fn a_pinned_script_outlives_eviction_and_flush() {
        let (mut cache, sha) = (Cache::new(EACH_BYTES + 1), Sha::of(b"a"));
        let pin = cache.insert(sha, b"a", Origin::Eval);
        assert_eq!(add(&mut cache, "b", Origin::Eval), "b");
        assert_eq!(cache.referenced(sha).as_deref(), Some(&b"a"[..]));
        assert_eq!(add(&mut cache, "a", Origin::Eval), "a");
        cache.take();
        assert!(cache.referenced(sha).is_some() && cache.get(sha).is_none());
        drop(pin);
        assert_eq!(cache.referenced(sha), None);
    }

    /// A flood of `EVAL` evicts no loaded script; otherwise the one unused for longest goes.
    #[test]
    fn a_full_cache_evicts_by_origin_and_age() {
        let mut cache = Cache::new(3 * (EACH_BYTES + 1));
        assert_eq!(add(&mut cache, "a", Origin::Load), "a");
        assert_eq!(add(&mut cache, "abcdef", Origin::Eval), "aef");
        assert_eq!(cache.get(Sha::of(b"e")).as_deref(), Some(&b"e"[..]));
        assert_eq!(add(&mut cache, "g", Origin::Eval), "aeg");
        assert_eq!(add(&mut cache, "eh", Origin::Load), "aeh");
        assert_eq!(add(&mut cache, "i", Origin::Eval), "ehi");
        assert_eq!(cache.take().bytes, 3 * (EACH_BYTES + 1));
        assert_eq!((add(&mut cache, "", Origin::Eval).as_str(), cache.bytes), ("", 0));
    }
}
