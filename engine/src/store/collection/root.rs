//! The top of a collection's tree, which lies in the item of its key.
//!
//! Most collections have one leaf. That is then their only allocation.

use std::mem;
use std::sync::Arc;

use crate::planted::{Bug, planted};
use crate::store::collection::leaf::{Leaf, OFFSET_BYTES, Packed};
use crate::store::collection::tree::{Summary, Tree};

/// A clone shares all nodes.
#[derive(Clone)]
pub(super) enum Root {
    /// The leaf knows the rest of its [`Summary`].
    Leaf { leaf: Leaf, checksum: u64 },
    /// `None` without rows. One variant for both leaves room for the kind of the collection.
    Branch(Option<Arc<Tree>>),
}

impl Root {
    pub(super) const EMPTY: Self = Self::Branch(None);

    pub(super) fn of(tree: Tree) -> Self {
        let checksum = tree.summary.checksum;
        match tree.into_leaf() {
            Ok(leaf) => Self::Leaf { leaf, checksum },
            Err(tree) => Self::Branch(Some(Arc::new(tree))),
        }
    }

    #[inline]
    pub(super) fn summary(&self) -> Summary {
        match self {
            Self::Leaf { leaf, checksum } => {
                let rows = leaf.len();
                Summary {
                    rows,
                    bytes: leaf.size_bytes() - OFFSET_BYTES * rows,
                    checksum: *checksum,
                }
            }
            Self::Branch(tree) => tree.as_ref().map(|tree| tree.summary).unwrap_or_default(),
        }
    }

    pub(super) const fn branch(&self) -> Option<&Arc<Tree>> {
        if let Self::Branch(tree) = self { tree.as_ref() } else { None }
    }

    /// See [`Tree::locate`].
    #[inline]
    pub(super) fn locate(&self, rank: usize) -> (Packed<'_>, usize) {
        match self {
            Self::Leaf { leaf, .. } => {
                assert!(rank < leaf.len(), "rank {rank} of {} rows", leaf.len());
                (leaf.rows(), rank)
            }
            Self::Branch(tree) => {
                tree.as_ref().expect("an empty collection has no ranks").locate(rank)
            }
        }
    }

    /// See [`Tree::search`].
    pub(super) fn search(&self, bound: &[u8]) -> (usize, Option<&[u8]>) {
        match self {
            Self::Leaf { leaf, .. } => leaf.rows().search(bound),
            Self::Branch(tree) => tree.as_ref().map_or((0, None), |tree| tree.search(bound)),
        }
    }

    /// See [`Packed::search_linearly`].
    pub(super) fn search_linearly(&self, head: [u8; 4], prefix: &[u8]) -> Option<(usize, &[u8])> {
        match self {
            Self::Leaf { leaf, .. } => leaf.rows().search_linearly(head, prefix),
            Self::Branch(tree) => tree.as_ref()?.search_linearly(head, prefix),
        }
    }

    /// Takes out all rows, if there are any.
    pub(super) fn take(&mut self) -> Option<Tree> {
        let summary = self.summary();
        match mem::replace(self, Self::EMPTY) {
            Self::Leaf { leaf, .. } => Some(Tree::of_leaf(leaf, summary)),
            Self::Branch(tree) => tree.map(Arc::unwrap_or_clone),
        }
    }

    /// Changes the rows. There are some before and afterwards.
    #[inline]
    pub(super) fn change(&mut self, change: impl FnOnce(&mut Tree)) {
        let (before, mut lone) = (self.summary().checksum, None);
        let tree = match self {
            Self::Branch(Some(tree)) => Arc::make_mut(tree),
            _ => lone.insert(self.take().expect("there are rows")),
        };
        change(tree);
        if planted(Bug::LoneLeafStaleChecksum) && tree.leaf().is_some() {
            tree.summary.checksum = before;
        }
        if tree.leaf().is_some() || lone.is_some() {
            *self = Self::of(lone.or_else(|| self.take()).expect("rows are left"));
        }
    }

    /// Whether a clone has the same top.
    pub(super) fn is_shared(&self) -> bool {
        match self {
            Self::Leaf { leaf, .. } => leaf.is_shared(),
            Self::Branch(tree) => tree.as_ref().is_some_and(|it| Arc::strong_count(it) > 1),
        }
    }

    pub(super) fn address(&self) -> usize {
        match self {
            Self::Leaf { leaf, .. } => leaf.address(),
            Self::Branch(tree) => tree.as_ref().map_or(0, |it| Arc::as_ptr(it).addr()),
        }
    }

    /// See [`Tree::reallocate`]. Returns `None` after the last leaf, or if a clone has them all.
    pub(super) fn reallocate(&mut self, rank: usize) -> Option<usize> {
        match self {
            Self::Leaf { leaf, .. } => {
                leaf.reallocate();
                None
            }
            Self::Branch(shared) => {
                let tree = Arc::get_mut(shared.as_mut()?)?;
                let next = Some(tree.reallocate(rank)).filter(|&next| next < tree.summary.rows);
                if rank == 0 {
                    *shared = Some(Arc::new(tree.clone()));
                }
                next
            }
        }
    }
}
