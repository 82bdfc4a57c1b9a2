//! A copy-on-write B+tree whose nodes count the rows below them.
//!
//! All leaves have the same depth. Nodes have no minimum size: an empty one is removed, and small
//! neighbours are merged where the tree has just changed. So a range of any length is removed by
//! cutting off whole subtrees. A long row has a leaf to itself, and is never copied.

use std::mem;
use std::ops::Range;
use std::sync::Arc;

use crate::store::collection::leaf::{Leaf, OFFSET_BYTES, Packed};
use crate::store::collection::limits::TreeLimits;
use crate::store::hash::stable_hash;

const ROW_SEED: u64 = 0x6A09_E667_F3BC_C909;

/// Sums over rows. They do not depend on the shape of the tree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Summary {
    pub(super) rows: usize,
    pub(super) bytes: usize,
    pub(super) checksum: u64,
}

impl Summary {
    pub(super) fn of<'a>(rows: impl Iterator<Item = &'a [u8]>) -> Self {
        let one =
            |row| Self { rows: 1, bytes: <[u8]>::len(row), checksum: stable_hash(row, ROW_SEED) };
        rows.map(one).fold(Self::default(), Self::plus)
    }

    pub(super) const fn plus(self, other: Self) -> Self {
        let checksum = self.checksum.wrapping_add(other.checksum);
        Self { rows: self.rows + other.rows, bytes: self.bytes + other.bytes, checksum }
    }

    pub(super) const fn minus(self, other: Self) -> Self {
        let checksum = self.checksum.wrapping_sub(other.checksum);
        Self { rows: self.rows - other.rows, bytes: self.bytes - other.bytes, checksum }
    }

    /// Bytes of the leaves.
    pub(super) const fn packed_bytes(self) -> usize {
        self.bytes + OFFSET_BYTES * self.rows
    }

    /// An estimate of the memory of such a tree.
    pub(super) const fn memory_bytes(self) -> usize {
        with_overhead(self.packed_bytes())
    }
}

/// Adds the share of branches and of the allocator to bytes of leaves.
const fn with_overhead(bytes: usize) -> usize {
    bytes + bytes / 4
}

/// A tree of one or more rows. A clone shares all nodes.
#[derive(Clone)]
pub(super) struct Tree {
    node: Node,
    pub(super) summary: Summary,
}

#[derive(Clone)]
enum Node {
    Leaf(Leaf),
    Branch(Arc<Vec<Child>>),
}

#[derive(Clone)]
struct Child {
    /// The [`prefix`] of its first row, so that a search rarely has to descend to compare.
    prefix: u128,
    tree: Tree,
}

impl Child {
    fn of(tree: Tree) -> Self {
        Self { prefix: tree.prefix(), tree }
    }
}

/// The first 16 bytes, padded with zeros. Rows with different prefixes compare as those do.
#[inline]
fn prefix(row: &[u8]) -> u128 {
    if let Some(first) = row.first_chunk() {
        return u128::from_be_bytes(*first);
    }
    let mut bytes = [0; 16];
    bytes[..row.len()].copy_from_slice(row);
    u128::from_be_bytes(bytes)
}

/// The context of one change, and the memory that it has let go of but not freed.
pub(super) struct Change {
    pub(super) limits: TreeLimits,
    /// Subtrees that were cut off.
    pub(super) cut: Vec<Tree>,
    /// Bytes of nodes that a clone of the tree still has.
    pub(super) kept_bytes: usize,
}

impl Change {
    pub(super) fn new() -> Self {
        Self { limits: TreeLimits::current(), cut: Vec::new(), kept_bytes: 0 }
    }

    pub(super) fn release(&mut self, tree: Tree) {
        match &tree.node {
            Node::Leaf(leaf) => self.replace(leaf),
            Node::Branch(children) if Arc::strong_count(children) > 1 => {
                self.kept_bytes += tree.summary.memory_bytes();
            }
            Node::Branch(_) => self.cut.push(tree),
        }
    }

    fn replace(&mut self, leaf: &Leaf) {
        if leaf.is_shared() {
            self.kept_bytes += with_overhead(leaf.size_bytes());
        }
    }
}

/// Defragmentation.
impl Tree {
    /// Moves the leaf with this rank, and the branches that begin there, to new allocations. Skips
    /// what a clone shares. Returns the rank after what was moved or skipped.
    pub(super) fn reallocate(&mut self, rank: usize) -> usize {
        match &mut self.node {
            Node::Leaf(leaf) => leaf.reallocate(),
            Node::Branch(children) => {
                if rank == 0 && Arc::strong_count(children) == 1 {
                    *children = Arc::new(children.to_vec());
                }
                let mut start = 0;
                for Child { tree, .. } in Arc::get_mut(children).into_iter().flatten() {
                    if rank < start + tree.summary.rows {
                        return start + tree.reallocate(rank - start);
                    }
                    start += tree.summary.rows;
                }
            }
        }
        self.summary.rows
    }
}

/// Reading.
impl Tree {
    pub(super) const fn leaf(&self) -> Option<&Leaf> {
        if let Node::Leaf(leaf) = &self.node { Some(leaf) } else { None }
    }

    /// The leaf with the row of this rank, and the row's rank in it.
    pub(super) fn locate(&self, mut rank: usize) -> (Packed<'_>, usize) {
        assert!(rank < self.summary.rows, "rank {rank} of {} rows", self.summary.rows);
        let mut tree = self;
        loop {
            match &tree.node {
                Node::Leaf(leaf) => return (leaf.rows(), rank),
                Node::Branch(children) => {
                    let at;
                    (at, rank) = child_with(children, rank);
                    tree = &children[at].tree;
                }
            }
        }
    }

    /// The number of rows that are less than `bound`, and the first other row. The rows must be
    /// sorted.
    pub(super) fn search(&self, bound: &[u8]) -> (usize, Option<&[u8]>) {
        let wanted = prefix(bound);
        let is_less = |child: &Child| {
            child.prefix < wanted || (child.prefix == wanted && child.tree.first() < bound)
        };
        let (mut tree, mut rank, mut next) = (self, 0, None::<&Self>);
        loop {
            match &tree.node {
                Node::Leaf(leaf) => {
                    let (at, row) = leaf.rows().search(bound);
                    return (rank + at, row.or_else(|| next.map(Self::first)));
                }
                Node::Branch(children) => {
                    let at = children[1..].partition_point(is_less);
                    rank += children[..at].iter().map(|it| it.tree.summary.rows).sum::<usize>();
                    next = children.get(at + 1).map(|it| &it.tree).or(next);
                    tree = &children[at].tree;
                }
            }
        }
    }

    /// See [`Packed::search_linearly`].
    pub(super) fn search_linearly(&self, head: [u8; 4], prefix: &[u8]) -> Option<(usize, &[u8])> {
        let children = match &self.node {
            Node::Leaf(leaf) => return leaf.rows().search_linearly(head, prefix),
            Node::Branch(children) => children,
        };
        let mut before = 0;
        for Child { tree, prefix: first } in children.iter() {
            // Long rows have a leaf each, which need not be loaded.
            if (tree.summary.rows > 1 || first.to_be_bytes().starts_with(&head))
                && let Some((rank, row)) = tree.search_linearly(head, prefix)
            {
                return Some((before + rank, row));
            }
            before += tree.summary.rows;
        }
        None
    }

    fn first(&self) -> &[u8] {
        self.locate(0).0.row(0)
    }

    fn prefix(&self) -> u128 {
        match &self.node {
            Node::Leaf(leaf) => prefix(leaf.rows().row(0)),
            Node::Branch(children) => children[0].prefix,
        }
    }
}

/// The child with the row of this rank, and the row's rank in it.
fn child_with(children: &[Child], mut rank: usize) -> (usize, usize) {
    for (at, child) in children.iter().enumerate() {
        match rank.checked_sub(child.tree.summary.rows) {
            Some(rest) => rank = rest,
            None => return (at, rank),
        }
    }
    unreachable!("a branch counts the rows of its children")
}

/// Changing.
impl Tree {
    pub(super) const fn of_leaf(leaf: Leaf, summary: Summary) -> Self {
        Self { node: Node::Leaf(leaf), summary }
    }

    /// Its leaf, if it has only one.
    pub(super) fn into_leaf(self) -> Result<Leaf, Self> {
        if let Node::Leaf(leaf) = self.node { Ok(leaf) } else { Err(self) }
    }

    /// A tree of one or more rows.
    pub(super) fn of(rows: &[&[u8]], change: &Change) -> Self {
        let bytes: usize = rows.iter().map(|row| OFFSET_BYTES + row.len()).sum();
        match bytes <= change.limits.leaf_bytes {
            true => Self::of_leaf(Leaf::of(rows), Summary::of(rows.iter().copied())),
            false => Self::root(leaves(rows, change.limits), change.limits),
        }
    }

    /// Puts one or more rows in place of `ranks`, which has one row at most.
    pub(super) fn insert(&mut self, ranks: Range<usize>, rows: &[&[u8]], change: &mut Change) {
        if let Some(siblings) = self.insert_below(ranks, rows, change) {
            *self = Self::root(siblings, change.limits);
        }
    }

    /// Removes some rows, but not all.
    pub(super) fn remove(&mut self, ranks: Range<usize>, change: &mut Change) {
        self.remove_below(ranks, change);
        while let Node::Branch(children) = &self.node
            && let [only] = &children[..]
        {
            *self = only.tree.clone();
        }
    }

    /// Frees the root unless a clone has it too, and then hands its children to `rest`. Returns the
    /// bytes that are done with.
    pub(super) fn dismantle(self, rest: &mut Vec<Self>) -> usize {
        let Node::Branch(children) = self.node else { return self.summary.memory_bytes() };
        let Some(children) = Arc::into_inner(children) else { return 0 };
        rest.extend(children.into_iter().map(|child| child.tree));
        0
    }

    fn root(mut level: Vec<Self>, limits: TreeLimits) -> Self {
        while level.len() > 1 {
            level = branches(level.into_iter().map(Child::of).collect(), limits);
        }
        level.pop().expect("there are rows")
    }

    /// Returns the trees to put in place of this one, if the rows do not fit.
    fn insert_below(
        &mut self,
        ranks: Range<usize>,
        rows: &[&[u8]],
        change: &mut Change,
    ) -> Option<Vec<Self>> {
        let children = match &mut self.node {
            Node::Leaf(_) => return self.insert_in_leaf(ranks, rows, change),
            Node::Branch(children) => Arc::make_mut(children),
        };
        // New rows join the leaf of the row before them.
        let follows = usize::from(ranks.is_empty() && ranks.start > 0);
        let (at, rank) = child_with(children, ranks.start - follows);
        let (rank, child) = (rank + follows, &mut children[at]);
        let others = self.summary.minus(child.tree.summary);
        let Some(siblings) = child.tree.insert_below(rank..rank + ranks.len(), rows, change) else {
            if rank == 0 {
                child.prefix = child.tree.prefix();
            }
            self.summary = others.plus(child.tree.summary);
            return None;
        };
        self.summary = siblings.iter().map(|it| it.summary).fold(others, Summary::plus);
        let end = at + siblings.len();
        children.splice(at..=at, siblings.into_iter().map(Child::of));
        merge_at(children, end, change);
        let is_full = children.len() > change.limits.children;
        is_full.then(|| branches(mem::take(children), change.limits))
    }

    fn insert_in_leaf(
        &mut self,
        ranks: Range<usize>,
        rows: &[&[u8]],
        change: &mut Change,
    ) -> Option<Vec<Self>> {
        let Node::Leaf(leaf) = &mut self.node else { unreachable!("it was matched") };
        let (old, limits) = (leaf.rows(), change.limits);
        if ranks.is_empty() && old.len() == 1 && leaf.size_bytes() > limits.leaf_bytes {
            let mut siblings = leaves(rows, limits);
            siblings.insert(if ranks.start == 0 { siblings.len() } else { 0 }, self.clone());
            return Some(siblings);
        }
        change.replace(leaf);
        let kept = self.summary.minus(Summary::of(old.range(ranks.clone())));
        let added: usize = rows.iter().map(|row| OFFSET_BYTES + row.len()).sum();
        if kept.packed_bytes() + added <= limits.leaf_bytes {
            *leaf = leaf.splice(ranks, rows);
            self.summary = kept.plus(Summary::of(rows.iter().copied()));
            return None;
        }
        let (before, after) = (old.range(0..ranks.start), old.range(ranks.end..old.len()));
        Some(leaves(&before.chain(rows.iter().copied()).chain(after).collect::<Vec<_>>(), limits))
    }

    fn remove_below(&mut self, ranks: Range<usize>, change: &mut Change) {
        let children = match &mut self.node {
            Node::Leaf(leaf) => {
                change.replace(leaf);
                self.summary = self.summary.minus(Summary::of(leaf.rows().range(ranks.clone())));
                *leaf = leaf.splice(ranks, &[]);
                return;
            }
            Node::Branch(children) => Arc::make_mut(children),
        };
        let (first, mut rank) = child_with(children, ranks.start);
        let (mut at, mut left) = (first, ranks.len());
        while left > 0 {
            let child = &mut children[at];
            let count = left.min(child.tree.summary.rows - rank);
            self.summary = self.summary.minus(child.tree.summary);
            if count == child.tree.summary.rows {
                change.release(children.remove(at).tree);
            } else {
                child.tree.remove_below(rank..rank + count, change);
                child.prefix = child.tree.prefix();
                self.summary = self.summary.plus(child.tree.summary);
                at += 1;
            }
            (rank, left) = (0, left - count);
        }
        merge_at(children, first + 1, change);
        merge_at(children, first, change);
    }
}

/// Merges the child `at` into the one before it, if there are both and the result has room to grow.
fn merge_at(children: &mut Vec<Child>, at: usize, change: &mut Change) {
    let Some([left, right]) = at.checked_sub(1).and_then(|it| children.get_mut(it..=at)) else {
        return;
    };
    let summary = left.tree.summary.plus(right.tree.summary);
    let TreeLimits { leaf_bytes, children: children_max, .. } = change.limits;
    match (&mut left.tree.node, &right.tree.node) {
        (Node::Leaf(left), Node::Leaf(right)) if summary.packed_bytes() <= leaf_bytes * 3 / 4 => {
            change.replace(left);
            change.replace(right);
            let (end, rows) = (left.rows().len(), right.rows());
            *left = left.splice(end..end, &rows.range(0..rows.len()).collect::<Vec<_>>());
        }
        (Node::Branch(left), Node::Branch(right))
            if left.len() + right.len() <= children_max * 3 / 4 =>
        {
            Arc::make_mut(left).extend_from_slice(right);
        }
        _ => return,
    }
    left.tree.summary = summary;
    children.remove(at);
}

/// Packs rows into leaves of about equal size.
fn leaves(mut rows: &[&[u8]], limits: TreeLimits) -> Vec<Tree> {
    let size = |row: &&[u8]| OFFSET_BYTES + row.len();
    let total: usize = rows.iter().map(size).sum();
    let target = total.div_ceil(total.div_ceil(limits.leaf_bytes));
    let mut leaves = Vec::new();
    while !rows.is_empty() {
        let mut bytes = 0;
        let fits = |row: &&&[u8]| {
            let is_short = bytes < target;
            bytes += size(row);
            is_short && bytes <= limits.leaf_bytes
        };
        let taken;
        (taken, rows) = rows.split_at(rows.iter().take_while(fits).count().max(1));
        let summary = Summary::of(taken.iter().copied());
        leaves.push(Tree { node: Node::Leaf(Leaf::of(taken)), summary });
    }
    leaves
}

/// Groups children into branches of about equal size.
fn branches(children: Vec<Child>, limits: TreeLimits) -> Vec<Tree> {
    let count = children.len().div_ceil(limits.children);
    let mut children = children.into_iter();
    let branch = |left: usize| {
        let share = children.len().div_ceil(left);
        let own: Vec<_> = children.by_ref().take(share).collect();
        let summary = own.iter().map(|it| it.tree.summary).fold(Summary::default(), Summary::plus);
        Tree { node: Node::Branch(Arc::new(own)), summary }
    };
    (1..=count).rev().map(branch).collect()
}

#[cfg(test)]
impl Tree {
    /// Checks sums, prefixes and depths. Returns the depth and the number of leaves.
    pub(super) fn check(&self) -> (usize, usize) {
        let children = match &self.node {
            Node::Leaf(leaf) => {
                assert_eq!(self.summary, Summary::of(leaf.rows().range(0..leaf.rows().len())));
                return (0, 1);
            }
            Node::Branch(children) => children,
        };
        let sums = children.iter().map(|it| it.tree.summary);
        assert_eq!(self.summary, sums.fold(Summary::default(), Summary::plus));
        assert!(children.iter().all(|it| it.prefix == prefix(it.tree.first())));
        let below: Vec<_> = children.iter().map(|it| it.tree.check()).collect();
        assert!(below.iter().all(|it| it.0 == below[0].0), "depths {below:?}");
        (below[0].0 + 1, below.iter().map(|it| it.1).sum())
    }
}
