//! The allocator of a Lua state, with its limit.

use std::alloc::{self, Layout};
use std::cell::Cell;
use std::ptr;

use super::pace::Pace;
use crate::planted::{Bug, planted};

/// That of a double and of a pointer, the widest that Lua's objects need.
const ALIGNMENT: usize = 8;

/// Counts the memory of a Lua state. Lua code cannot exceed the limit. Rust code can, by one string
/// or table: [`Stack`](super::Stack) looks at the limit after each.
#[derive(Default)]
pub(crate) struct Heap {
    used: Cell<usize>,
    limit: Cell<usize>,
    /// Lua is in a protected call, with no Rust code inside it.
    is_refusing: Cell<bool>,
    /// See [`Heap::is_exhausted`].
    is_exhausted: Cell<bool>,
    /// The bytes of a library, which stay from run to run.
    pub(crate) resident: Cell<usize>,
    pub(super) pace: Pace,
    /// Allocations before the one that fails.
    #[cfg(feature = "testing")]
    pub(crate) allocations_left: Cell<Option<usize>>,
}

impl Heap {
    /// Bytes in use, garbage included.
    pub(crate) fn used(&self) -> usize {
        self.used.get()
    }

    /// Whether memory was refused since the limit was set. Lua's errors do not tell: it swallows a
    /// refusal to grow its stack, and a script can catch any other.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.is_exhausted.get()
    }

    /// At least the size of the largest block since [`State::enter`](super::State::enter).
    pub(crate) const fn largest_bytes(&self) -> usize {
        self.pace.largest_bytes()
    }

    pub(crate) fn set_limit(&self, bytes: usize) {
        self.is_exhausted.set(false);
        self.limit.set(bytes.min(isize::MAX as usize / 2));
    }

    pub(crate) fn lift_limit(&self) {
        self.set_limit(usize::MAX);
        #[cfg(feature = "testing")]
        self.allocations_left.set(None);
    }

    pub(super) fn limit(&self) -> usize {
        self.limit.get()
    }

    pub(super) fn exhaust(&self) {
        self.is_exhausted.set(true);
    }

    pub(super) fn set_refusing(&self, is_refusing: bool) {
        self.is_refusing.set(is_refusing);
    }

    /// Allocates, resizes or frees a block (Lua 5.1 manual, `lua_Alloc`).
    ///
    /// # Safety
    ///
    /// `block` must be null with no `old_bytes`, or a block of this heap with that size.
    #[inline]
    pub(super) unsafe fn resize(&self, block: *mut u8, old_bytes: usize, bytes: usize) -> *mut u8 {
        // SAFETY: the caller vouches for the size of the block, which had this layout.
        let old = unsafe { Layout::from_size_align_unchecked(old_bytes, ALIGNMENT) };
        let used = self.used.get().wrapping_sub(old_bytes).saturating_add(bytes);
        if bytes == 0 {
            if !block.is_null() {
                self.used.set(used);
                // SAFETY: as above.
                unsafe { alloc::dealloc(block, old) };
            }
            return ptr::null_mut();
        }
        if bytes > old_bytes {
            if (self.is_failing() || used > self.limit.get()) && self.is_refusing.get() {
                if !planted(Bug::RefusalSwallowed) {
                    self.exhaust();
                }
                return ptr::null_mut();
            }
            self.pace.note(bytes);
        }
        // No caller gets here with so large a size, and a panic must not enter Lua.
        let Ok(new) = Layout::from_size_align(bytes, ALIGNMENT) else { std::process::abort() };
        self.used.set(used);
        // SAFETY: the new size is valid and not zero, and the block is as above.
        let block = unsafe {
            if block.is_null() { alloc::alloc(new) } else { alloc::realloc(block, old, bytes) }
        };
        if block.is_null() { alloc::handle_alloc_error(new) } else { block }
    }

    #[cfg(not(feature = "testing"))]
    const fn is_failing(&self) -> bool {
        false
    }

    /// Later allocations succeed again, as small ones do after a large one was refused. Rust code
    /// is refused none, and finds the heap above its limit instead.
    #[cfg(feature = "testing")]
    fn is_failing(&self) -> bool {
        let is_failing = self.allocations_left.get() == Some(0);
        self.allocations_left.update(|left| left?.checked_sub(1));
        if is_failing && !self.is_refusing.get() {
            self.limit.set(0);
            self.exhaust();
        }
        is_failing
    }
}
