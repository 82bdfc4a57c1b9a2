//! The allocator of the process.

use std::alloc::{GlobalAlloc, Layout};
use std::ffi::c_void;

use mimalloc::MiMalloc;

#[expect(unsafe_code, reason = "the allocator's crate does not wrap this function")]
// SAFETY: this is the signature in `mimalloc.h`, and any thread may call it at any time.
unsafe extern "C" {
    safe fn mi_malloc(size: usize) -> *mut c_void;
}

/// [`MiMalloc`] asks for an alignment even where every block has it, which doubles the
/// instructions of an allocation.
pub(crate) struct Allocator;

#[expect(unsafe_code, reason = "an allocator cannot be written without")]
// SAFETY: mimalloc aligns each block to a word at least, and frees or resizes it whichever of its
// functions has made it. All else is passed on as it is.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if layout.align() <= align_of::<usize>() {
            return mi_malloc(layout.size()).cast();
        }
        // SAFETY: the caller keeps the same contract.
        unsafe { MiMalloc.alloc(layout) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller keeps the same contract.
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the caller keeps the same contract.
        unsafe { MiMalloc.dealloc(block, layout) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller keeps the same contract.
        unsafe { MiMalloc.realloc(block, layout, size) }
    }
}
