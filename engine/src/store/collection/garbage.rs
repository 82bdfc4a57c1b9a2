//! Large collections that the store has let go of, which are freed in steps.
//!
//! Whoever drops the last handle of a tree frees it all at once. So when the store changes or
//! removes a collection, it keeps a handle of the old version here until checkpoints, snapshots and
//! coordinators have dropped theirs. None of those is then the last.

use std::mem;
use std::sync::Arc;

use crate::planted::{Bug, planted};
use crate::store::collection::rows::Collection;
use crate::store::collection::tree::{Change, Tree};

/// Trees that wait to be freed.
#[derive(Default)]
pub(crate) struct Garbage {
    /// Oldest first.
    versions: Vec<Version>,
    /// Nobody else has their roots.
    trees: Vec<Tree>,
    /// Bytes of `trees`.
    tree_bytes: usize,
    /// Bytes of `versions`.
    version_bytes: usize,
    /// Bytes of replaced nodes that are not attributed to a version yet.
    kept_bytes: usize,
}

/// A former state of a collection, of which there may be clones.
struct Version {
    tree: Arc<Tree>,
    /// Its bytes that the store does not count otherwise.
    bytes: usize,
}

impl std::fmt::Debug for Garbage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Garbage({} bytes)", self.bytes())
    }
}

impl Garbage {
    /// Takes a collection that was removed or replaced.
    pub(crate) fn removed(&mut self, collection: &Collection) {
        self.keep(collection, collection.memory_bytes());
    }

    /// Takes a version that is about to be changed. So far it shares all nodes with the next one.
    pub(crate) fn superseded(&mut self, collection: &Collection) {
        self.keep(collection, 0);
    }

    /// Takes what a change has let go of.
    #[inline]
    pub(super) fn changed(&mut self, change: Change) {
        self.kept_bytes += change.kept_bytes;
        for tree in change.cut {
            self.tree_bytes += tree.summary.memory_bytes();
            self.trees.push(tree);
        }
    }

    /// Takes everything of `other`.
    pub(crate) fn append(&mut self, other: &mut Self) {
        let Self { mut versions, mut trees, tree_bytes, version_bytes, kept_bytes } =
            mem::take(other);
        self.versions.append(&mut versions);
        self.trees.append(&mut trees);
        self.tree_bytes += tree_bytes;
        self.version_bytes += version_bytes;
        self.kept_bytes += kept_bytes;
    }

    /// Finds the versions whose clones are gone, and counts the replaced nodes that others keep.
    pub(crate) fn review(&mut self) {
        // Which version has a node is not known. The oldest one tends to live longest.
        let mut kept = mem::take(&mut self.kept_bytes);
        for version in &mut self.versions {
            let more = kept.min(version.tree.summary.memory_bytes().saturating_sub(version.bytes));
            (version.bytes, kept) = (version.bytes + more, kept - more);
            self.version_bytes += more;
        }
        let is_last = |version: &mut Version| Arc::strong_count(&version.tree) == 1;
        for Version { tree, bytes } in self.versions.extract_if(.., is_last) {
            self.version_bytes -= bytes;
            self.tree_bytes += bytes;
            self.trees.extend(Arc::into_inner(tree));
        }
    }

    /// Frees up to `max` nodes; returns how many.
    pub(crate) fn drop_some(&mut self, max: usize) -> usize {
        let mut count = 0;
        while count < max
            && let Some(tree) = self.trees.pop()
        {
            self.tree_bytes = self.tree_bytes.saturating_sub(tree.dismantle(&mut self.trees));
            count += 1;
        }
        if self.trees.is_empty() {
            // What could not be freed is shared with an older version.
            let left = mem::take(&mut self.tree_bytes);
            self.kept_bytes += if self.versions.is_empty() { 0 } else { left };
        }
        count
    }

    /// Whether former states of collections may still have clones.
    pub(crate) const fn has_versions(&self) -> bool {
        !self.versions.is_empty()
    }

    /// Whether [`Garbage::drop_some`] has work.
    pub(crate) const fn is_due(&self) -> bool {
        !self.trees.is_empty()
    }

    #[inline]
    pub(crate) const fn is_empty(&self) -> bool {
        self.versions.len() | self.trees.len() | self.kept_bytes == 0
    }

    /// An estimate of the memory that is still held.
    pub(crate) const fn bytes(&self) -> usize {
        self.version_bytes + self.tree_bytes
    }

    fn keep(&mut self, collection: &Collection, bytes: usize) {
        if let Some(tree) = collection.root.branch().filter(|_| !planted(Bug::CloneFreedAtOnce)) {
            self.versions.push(Version { tree: Arc::clone(tree), bytes });
            self.version_bytes += bytes;
        }
    }
}
