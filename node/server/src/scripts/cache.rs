//! The script cache: the sources that `EVALSHA` can name, with LRU eviction at a limit of bytes.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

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

/// The order of eviction: by origin, then by the last use.
type Rank = (Origin, u64);

pub(super) struct Cache {
    scripts: HashMap<Sha, (Arc<[u8]>, Rank)>,
    ranks: BTreeMap<Rank, Sha>,
    uses: u64,
    bytes: usize,
    bytes_max: usize,
}

impl Cache {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { scripts: HashMap::new(), ranks: BTreeMap::new(), uses: 0, bytes: 0, bytes_max }
    }

    pub(super) fn len(&self) -> usize {
        self.scripts.len()
    }

    /// The origin of a script, if it is cached.
    pub(super) fn origin(&self, sha: Sha) -> Option<Origin> {
        self.scripts.get(&sha).map(|(_, (origin, _))| *origin)
    }

    /// Returns the source of a script, and marks it as recently used.
    pub(super) fn get(&mut self, sha: Sha) -> Option<Arc<[u8]>> {
        self.touch(sha, Origin::Eval)
    }

    fn touch(&mut self, sha: Sha, origin: Origin) -> Option<Arc<[u8]>> {
        let (body, rank) = self.scripts.get_mut(&sha)?;
        self.uses += 1;
        self.ranks.remove(rank);
        *rank = (rank.0.max(origin), self.uses);
        self.ranks.insert(*rank, sha);
        Some(Arc::clone(body))
    }

    /// Adds a script, and evicts others to make room for it.
    pub(super) fn insert(&mut self, sha: Sha, body: &[u8], origin: Origin) {
        if self.touch(sha, origin).is_some() {
            return;
        }
        self.bytes += EACH_BYTES + body.len();
        while self.bytes > self.bytes_max
            && let Some((_, &oldest)) = self.ranks.first_key_value()
        {
            self.remove(oldest);
        }
        self.uses += 1;
        self.scripts.insert(sha, (body.into(), (origin, self.uses)));
        self.ranks.insert((origin, self.uses), sha);
    }

    pub(super) fn remove(&mut self, sha: Sha) {
        if let Some((body, rank)) = self.scripts.remove(&sha) {
            self.ranks.remove(&rank);
            self.bytes -= EACH_BYTES + body.len();
        }
    }

    /// Empties the cache. The caller drops the result when it has released its lock.
    pub(super) fn take(&mut self) -> Self {
        std::mem::replace(self, Self::new(self.bytes_max))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(cache: &mut Cache, names: &str, origin: Origin) -> String {
        names.bytes().for_each(|name| cache.insert(Sha::of(&[name]), &[name], origin));
        ('a'..='z').filter(|&name| cache.origin(Sha::of(&[name as u8])).is_some()).collect()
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
