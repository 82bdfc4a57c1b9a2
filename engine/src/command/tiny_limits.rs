//! Lets tests reach all size limits with small data. No released binary has the switch.

#[cfg(feature = "tiny-limits")]
thread_local! {
    static IS_TINY: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

/// Divides the size limits by 512 on this thread. Errors still name the usual ones. All replicas
/// must agree on it, because limits are a part of the log format.
#[cfg(feature = "tiny-limits")]
pub fn set_tiny_limits(is_tiny: bool) {
    IS_TINY.set(is_tiny);
}

/// The value of a limit on this thread.
#[inline]
pub(crate) fn effective(limit: usize) -> usize {
    #[cfg(feature = "tiny-limits")]
    if IS_TINY.get() {
        return limit / 512;
    }
    limit
}
