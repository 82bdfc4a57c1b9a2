//! Prefetch hints: the heap addresses that a replica's next step will probably touch.
//!
//! A driver with many groups can prefetch them into the CPU cache. This crate only lists them.

use crate::Raft;

const CACHE_LINE_BYTES: usize = 64;

impl Raft {
    /// Calls `visit` with addresses outside this struct that a step or a drain will probably touch.
    /// They are prefetch hints only and need not point to a value.
    #[inline]
    pub fn prefetch(&self, mut visit: impl FnMut(*const u8)) {
        self.log.prefetch(&mut visit);
        let mut followers = self.progress.prefetch_range();
        if followers.is_empty() {
            visit(self.out.messages.as_ptr().cast());
            self.prefetch_held(&mut visit);
        }
        while !followers.is_empty() {
            visit(followers.start);
            followers.start = followers.start.wrapping_add(CACHE_LINE_BYTES);
        }
    }

    /// As [`Self::prefetch`], for the reference counts of the payloads that a drain and the next
    /// committed entries will probably touch. Reads some of the memory that `prefetch` lists.
    #[inline]
    pub fn prefetch_payloads(&self, mut visit: impl FnMut(*const u8)) {
        self.log.next_touched(|entry| {
            // An `Arc` keeps its two counts in front of its content.
            visit(entry.payload.bytes().as_ptr().wrapping_sub(2 * size_of::<usize>()));
        });
    }
}
