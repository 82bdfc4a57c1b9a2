//! The top of a collection's tree, which lies in the item of its key.
//!
//! Most collections have one leaf. That is then their only allocation.

use std::mem;
use std::ops::Range;
use std::sync::Arc;

use crate::planted::{Bug, planted};
use crate::store::collection::kind::Kind;
use crate::store::collection::leaf::{Leaf, Packed, ShortLeaf};
use crate::store::collection::tree::{Change, Summary, Tree};

/// A leaf knows its [`Summary`], apart from the checksum.
#[derive(Clone)]
pub(super) enum Root {
    Short {
        head: Head,
        leaf: ShortLeaf,
        checksum: u64,
    },
    Leaf {
        head: Head,
        leaf: Leaf,
        checksum: u64,
    },
    /// `None` without rows.
    Branch {
        head: Head,
        tree: Option<Arc<Tree>>,
        /// See [`Collection::hidden_until`](super::Collection::hidden_until). Only this variant has
        /// room for it, so a single leaf with hidden fields is kept in a tree.
        hidden_until: u64,
    },
}

/// What a collection has beside its rows. Each variant of a root has it in the word of its
/// discriminant, because an item has no room for another word.
#[derive(Clone, Copy)]
#[repr(Rust, packed)]
pub(super) struct Head {
    pub(super) kind: Kind,
    pub(super) has_field_times: bool,
    pub(super) row_weight_max: u32,
}

impl Root {
    pub(super) const fn empty(head: Head) -> Self {
        Self::Branch { head, tree: None, hidden_until: 0 }
    }

    pub(super) const fn head(&self) -> Head {
        let (Self::Short { head, .. } | Self::Leaf { head, .. } | Self::Branch { head, .. }) = self;
        *head
    }

    pub(super) const fn head_mut(&mut self) -> &mut Head {
        let (Self::Short { head, .. } | Self::Leaf { head, .. } | Self::Branch { head, .. }) = self;
        head
    }

    #[inline]
    pub(super) fn summary(&self) -> Summary {
        let ((rows, bytes), &checksum) = match self {
            Self::Short { leaf, checksum, .. } => (leaf.sizes(), checksum),
            Self::Leaf { leaf, checksum, .. } => (leaf.sizes(), checksum),
            Self::Branch { tree, .. } => {
                return tree.as_ref().map(|tree| tree.summary).unwrap_or_default();
            }
        };
        Summary { rows, bytes, checksum }
    }

    pub(super) const fn branch(&self) -> Option<&Arc<Tree>> {
        if let Self::Branch { tree, .. } = self { tree.as_ref() } else { None }
    }

    #[inline]
    pub(super) const fn hidden_until(&self) -> u64 {
        if let Self::Branch { hidden_until, .. } = self { *hidden_until } else { 0 }
    }

    /// A change of its rows may reset this to 0.
    pub(super) fn set_hidden_until(&mut self, at_ms: u64) {
        if let Self::Branch { hidden_until, .. } = self {
            *hidden_until = at_ms;
        } else if at_ms != 0 {
            let (head, tree) = (self.head(), self.take().map(Arc::new));
            *self = Self::Branch { head, tree, hidden_until: at_ms };
        }
    }

    /// See [`Tree::locate`].
    #[inline]
    pub(super) fn locate(&self, rank: usize) -> (Packed<'_>, usize) {
        match self.rows() {
            Ok(rows) => {
                assert!(rank < rows.len(), "rank {rank} of {} rows", rows.len());
                (rows, rank)
            }
            Err(tree) => tree.locate(rank),
        }
    }

    /// See [`Tree::search`].
    pub(super) fn search(&self, bound: &[u8]) -> (usize, Option<&[u8]>) {
        self.rows().map_or_else(|tree| tree.search(bound), |rows| rows.search(bound))
    }

    /// See [`Packed::search_linearly`].
    pub(super) fn search_linearly(&self, head: [u8; 4], prefix: &[u8]) -> Option<(usize, &[u8])> {
        match self.rows() {
            Ok(rows) => rows.search_linearly(head, prefix),
            Err(tree) => tree.search_linearly(head, prefix),
        }
    }

    /// Puts `rows` in place of those at `ranks`.
    pub(super) fn splice(&mut self, ranks: Range<usize>, rows: &[&[u8]], change: &mut Change) {
        let (head, before) = (self.head(), self.summary());
        if let Ok(old) = self.rows()
            && let Some(leaf) = ShortLeaf::join(old, ranks.clone(), rows, change.limits)
        {
            let kept = before.minus(Summary::of(old.range(ranks)));
            let checksum = kept.plus(Summary::of(rows.iter().copied())).checksum;
            *self = Self::Short { head, leaf, checksum };
        } else if ranks.len() < before.rows {
            self.splice_tree(ranks, rows, change);
        } else {
            if !matches!(self, Self::Short { .. }) {
                self.take().into_iter().for_each(|all| change.release(all));
            }
            *self = match rows {
                [] => Self::empty(head),
                _ => Self::of(head, Tree::of(rows, change), change),
            };
        }
        if planted(Bug::LoneLeafStaleChecksum)
            && before.rows > 0
            && let Self::Short { checksum, .. } | Self::Leaf { checksum, .. } = self
        {
            *checksum = before.checksum;
        }
    }

    /// Takes out all rows, if there are any.
    pub(super) fn take(&mut self) -> Option<Tree> {
        let summary = self.summary();
        match mem::replace(self, Self::empty(self.head())) {
            Self::Short { leaf, .. } => Some(Tree::of_leaf(leaf.to_leaf(), summary)),
            Self::Leaf { leaf, .. } => Some(Tree::of_leaf(leaf, summary)),
            Self::Branch { tree, .. } => tree.map(Arc::unwrap_or_clone),
        }
    }

    /// Whether a clone has the same top.
    pub(super) fn is_shared(&self) -> bool {
        match self {
            Self::Leaf { leaf, .. } => leaf.is_shared(),
            _ => self.branch().is_some_and(|it| Arc::strong_count(it) > 1),
        }
    }

    /// The address of a top that clones share.
    pub(super) fn address(&self) -> Option<usize> {
        match self {
            Self::Leaf { leaf, .. } => Some(leaf.address()),
            _ => self.branch().map(|it| Arc::as_ptr(it).addr()),
        }
    }

    /// See [`Tree::reallocate`]. Returns `None` after the last leaf, or if a clone has them all.
    pub(super) fn reallocate(&mut self, rank: usize) -> Option<usize> {
        match self {
            Self::Short { leaf, .. } => *leaf = leaf.clone(),
            Self::Leaf { leaf, .. } => leaf.reallocate(),
            Self::Branch { tree: shared, .. } => {
                let tree = Arc::get_mut(shared.as_mut()?)?;
                let next = Some(tree.reallocate(rank)).filter(|&next| next < tree.summary.rows);
                if rank == 0 {
                    *shared = Some(Arc::new(tree.clone()));
                }
                return next;
            }
        }
        None
    }

    /// All rows, or else the tree that has them in several leaves.
    #[inline]
    fn rows(&self) -> Result<Packed<'_>, &Tree> {
        match self {
            Self::Short { leaf, .. } => Ok(leaf.rows()),
            Self::Leaf { leaf, .. } => Ok(leaf.rows()),
            Self::Branch { tree, .. } => tree.as_deref().map_or(Ok(Packed::EMPTY), Err),
        }
    }

    /// [`Root::splice`] if some rows stay.
    fn splice_tree(&mut self, mut ranks: Range<usize>, rows: &[&[u8]], change: &mut Change) {
        let mut lone = None;
        let tree = match self {
            Self::Branch { tree: Some(tree), .. } => Arc::make_mut(tree),
            _ => lone.insert(self.take().expect("there are rows")),
        };
        if ranks.len() > rows.len().min(1) {
            tree.remove(ranks.clone(), change);
            ranks.end = ranks.start;
        }
        if !rows.is_empty() {
            tree.insert(ranks, rows, change);
        }
        if tree.leaf().is_some() || lone.is_some() {
            let tree = lone.or_else(|| self.take()).expect("rows are left");
            *self = Self::of(self.head(), tree, change);
        }
    }

    fn of(head: Head, tree: Tree, change: &Change) -> Self {
        let checksum = tree.summary.checksum;
        match tree.into_leaf() {
            Ok(leaf) => match ShortLeaf::join(leaf.rows(), 0..0, &[], change.limits) {
                Some(leaf) => Self::Short { head, leaf, checksum },
                None => Self::Leaf { head, leaf, checksum },
            },
            Err(tree) => Self::Branch { head, tree: Some(Arc::new(tree)), hidden_until: 0 },
        }
    }
}
