//! The allocator of a Lua state, with its limit.

use std::alloc::{self, Layout};
use std::cell::Cell;
use std::ptr;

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
    /// Allocations until the limit drops to zero.
    #[cfg(feature = "testing")]
    pub(crate) allocations_left: Cell<Option<usize>>,
}

impl Heap {
    /// Bytes in use, garbage included.
    pub(crate) fn used(&self) -> usize {
        self.used.get()
    }

    pub(crate) fn set_limit(&self, bytes: usize) {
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
        #[cfg(feature = "testing")]
        if bytes > old_bytes {
            self.count_allocation();
        }
        if used > self.limit.get() && bytes > old_bytes && self.is_refusing.get() {
            return ptr::null_mut();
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

    #[cfg(feature = "testing")]
    fn count_allocation(&self) {
        if self.allocations_left.get() == Some(0) {
            self.limit.set(0);
        }
        self.allocations_left.update(|left| left?.checked_sub(1));
    }
}
