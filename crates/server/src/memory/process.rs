//! The memory of this process: how much is resident, and how it is returned to the system.

#[expect(unsafe_code, reason = "the allocator's crate does not wrap this function")]
// SAFETY: this is the signature in `mimalloc.h`, and any thread may call it at any time.
unsafe extern "C" {
    safe fn mi_collect(force: bool);
}

/// Resident memory by proc_pid_status(5); 0 if the kernel does not tell.
pub(super) fn resident_bytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    line.and_then(|it| it.split_whitespace().next()?.parse::<u64>().ok()).unwrap_or(0) << 10
}

/// Returns the free pages of all threads to the system. By itself the allocator waits a second, and
/// in an idle process for ever.
pub(super) fn release_free_pages() {
    mi_collect(true);
}
