//! The size of a *step*: the work that one command may cause in one turn of a core. A command with
//! more is *large* (`docs/internals/large-commands.md`).
//!
//! Steps decide only which way a command takes. They may differ between replicas, and change at any
//! time, which the simulator makes use of.

use crate::command::tiny_limits::effective;

/// Which way a command takes for its size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Size {
    Small,
    /// No bucket may execute it. A coordinator tries it like any other command.
    Coordinated,
    /// A core must not even go through its arguments.
    Large,
}

/// The sizes of a step, and of the pieces in which a large command is fetched and committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(
    not(any(test, feature = "testing")),
    expect(unreachable_pub, reason = "only the module `testing` exports it")
)]
pub struct StepLimits {
    /// Elements that are changed one by one.
    pub changed: usize,
    /// Elements that are looked at or returned, and rows of collections that are logged whole.
    pub searched: usize,
    /// Keys of a coordinated command.
    pub keys: usize,
    /// Keys or edits of a piece.
    pub piece_items: usize,
    /// Bytes of a piece, unless one row or string has more.
    pub piece_bytes: usize,
}

impl StepLimits {
    /// A step takes up to about 20 ms, and a piece 3 ms.
    fn usual() -> Self {
        Self {
            changed: effective(10_240),
            searched: effective(102_400),
            keys: effective(8192),
            piece_items: effective(2048),
            piece_bytes: effective(256 << 10),
        }
    }

    #[inline]
    pub(crate) fn current() -> Self {
        #[cfg(any(test, feature = "testing"))]
        if let Some(chosen) = CHOSEN.get() {
            return chosen;
        }
        Self::usual()
    }
}

#[cfg(any(test, feature = "testing"))]
thread_local! {
    static CHOSEN: std::cell::Cell<Option<StepLimits>> = const { std::cell::Cell::new(None) };
}

/// Chooses the limits for this thread; `None` for the usual ones.
#[cfg(any(test, feature = "testing"))]
pub fn set_step_limits(limits: Option<StepLimits>) {
    CHOSEN.set(limits);
}
