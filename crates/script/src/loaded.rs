//! The libraries that an interpreter keeps loaded, and the limit of their memory.

use std::collections::HashMap;

use crate::instances::Library;
use crate::source::Sha;

/// The [memory](Library::bytes) that all libraries may take, so that an interpreter can keep them.
pub const LIBRARIES_MEMORY_BYTES_MAX: usize = 128 << 20;
/// What it keeps. Libraries that are accepted at the same time may together exceed the limit.
const KEPT_BYTES_MAX: usize = LIBRARIES_MEMORY_BYTES_MAX / 4 * 5;
/// Garbage that all libraries together, and that one, may have beyond their own size. A small one
/// would otherwise need a full collection after each call with a large argument.
const SLACK_BYTES_MAX: usize = 16 << 20;
const SLACK_EACH_BYTES_MAX: usize = 1 << 20;

/// By the digest of the source. A place is empty during a call, and after one that has panicked.
#[derive(Default)]
pub(crate) struct Loaded(HashMap<Sha, Option<Library>>);

impl Loaded {
    pub(crate) fn contains(&self, sha: Sha) -> bool {
        self.0.get(&sha).is_some_and(Option::is_some)
    }

    /// The place of a library that is there.
    pub(crate) fn place(&mut self, sha: Sha) -> Option<&mut Option<Library>> {
        self.0.get_mut(&sha).filter(|place| place.is_some())
    }

    /// Returns the one that it replaces.
    pub(crate) fn insert(&mut self, sha: Sha, library: Library) -> Option<Library> {
        self.0.insert(sha, Some(library)).flatten()
    }

    pub(crate) fn release(&mut self, wanted: impl Fn(Sha) -> bool) -> Vec<Library> {
        self.0.extract_if(|&sha, _| !wanted(sha)).filter_map(|(_, library)| library).collect()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.0.values().flatten().map(Library::bytes).sum()
    }

    /// The share of each library in [`SLACK_BYTES_MAX`].
    pub(crate) fn slack_bytes(&self) -> usize {
        (SLACK_BYTES_MAX / self.0.len().max(1)).min(SLACK_EACH_BYTES_MAX)
    }

    pub(crate) fn has_room_for(&self, library: &Library) -> bool {
        self.bytes() + library.bytes() <= KEPT_BYTES_MAX
    }

    /// Drops any others. Calls that take turns would always miss if the least recently used went.
    pub(crate) fn make_room_for(&mut self, library: &Library) {
        while !self.has_room_for(library)
            && let Some(&any) = self.0.keys().next()
        {
            self.0.remove(&any);
        }
    }
}
