//! The sizes of tree nodes. No result may depend on them, which the simulator checks by giving each
//! replica other ones.

/// Sizes that are free to differ between replicas, and to change at any time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(
    not(any(test, feature = "testing")),
    expect(unreachable_pub, reason = "only the module `testing` exports it")
)]
pub struct TreeLimits {
    /// Bytes of a leaf with more than one row. A change copies its leaf. Range: 4..=65535.
    pub leaf_bytes: usize,
    /// Children of a branch. Range: from 3.
    pub children: usize,
    /// Bytes of a collection that a leader sends to a coordinator whose node has no replica,
    /// unless a command needs all of it.
    pub fetch_bytes: usize,
}

impl TreeLimits {
    const USUAL: Self = Self { leaf_bytes: 1024, children: 32, fetch_bytes: 64 << 10 };

    /// Bytes of a collection after which a snapshot or a checkpoint cuts it: usually 256 KiB.
    pub(crate) const fn part_bytes(self) -> usize {
        8 * self.children * self.leaf_bytes
    }

    #[cfg(not(any(test, feature = "testing")))]
    pub(crate) const fn current() -> Self {
        Self::USUAL
    }

    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn current() -> Self {
        CHOSEN.get().unwrap_or(Self::USUAL)
    }
}

#[cfg(any(test, feature = "testing"))]
thread_local! {
    static CHOSEN: std::cell::Cell<Option<TreeLimits>> = const { std::cell::Cell::new(None) };
}

/// Chooses the limits for this thread; `None` for the usual ones.
#[cfg(any(test, feature = "testing"))]
pub fn set_tree_limits(limits: Option<TreeLimits>) {
    CHOSEN.set(limits);
}
