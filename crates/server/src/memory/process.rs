//! The memory of this process: how much is resident, and how it is returned to the system.

use procfs::FromRead as _;
use procfs::process::StatM;

#[expect(unsafe_code, reason = "the allocator's crate does not wrap this function")]
// SAFETY: this is the signature in `mimalloc.h`, and any thread may call it at any time.
unsafe extern "C" {
    safe fn mi_collect(force: bool);
}

/// Resident memory; 0 without `/proc`.
pub(crate) fn resident_bytes() -> u64 {
    StatM::from_file("/proc/self/statm").map_or(0, |it| it.resident) * procfs::page_size()
}

/// Returns the free pages of all threads to the system. By itself the allocator waits a second, and
/// in an idle process for ever.
pub(super) fn release_free_pages() {
    mi_collect(true);
}
