//! The missing keys of a bucket that clients watch (`docs/internals/transactions.md`).
//!
//! Such a key keeps its version while other keys are removed. This is a cache of one replica: no
//! entry is applied by it, and without it a `WATCH` only fails more often.

use std::collections::BTreeMap;
use std::mem;
use std::sync::{Mutex, OnceLock, PoisonError};

use ahash::RandomState;
use coracle_raft::LogIndex;

/// Keys of one generation. A bucket has two, which take about 14 KiB.
const GENERATION_KEYS: usize = 256;

/// By the secret hash of a key, an index after which no entry has created it. The younger
/// generation comes first.
type Generations = [BTreeMap<u64, LogIndex>; 2];

/// Reads add to it, through a shared bucket. A cell would keep public types from being `Sync`.
#[derive(Debug, Default)]
pub(super) struct Absences(OnceLock<Box<Mutex<Generations>>>);

impl Absences {
    pub(super) fn since(&self, key: &[u8], hasher: &RandomState) -> Option<LogIndex> {
        let generations = self.0.get()?.lock().unwrap_or_else(PoisonError::into_inner);
        let hash = hasher.hash_one(key);
        generations.iter().find_map(|generation| generation.get(&hash).copied())
    }

    pub(super) fn add(&self, key: &[u8], since: LogIndex, hasher: &RandomState) {
        let generations = self.0.get_or_init(Box::default);
        let [young, old] = &mut *generations.lock().unwrap_or_else(PoisonError::into_inner);
        young.insert(hasher.hash_one(key), since);
        if young.len() == GENERATION_KEYS {
            *old = mem::take(young);
        }
    }

    #[inline(always)]
    pub(super) fn end(&mut self, key: &[u8], hasher: &RandomState) {
        let Some(generations) = self.0.get_mut() else { return };
        let hash = hasher.hash_one(key);
        for generation in generations.get_mut().unwrap_or_else(PoisonError::into_inner) {
            generation.remove(&hash);
        }
    }
}
