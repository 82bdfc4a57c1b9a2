//! When the process takes transparent huge pages. One block keeps all 2 MiB of such a page
//! resident, and the kernel fills released pages again to make them.
//!
//! A kernel that refuses these calls only costs memory, which is measured.

use coracle_setup::config::Config;
use rustix::thread::{disable_transparent_huge_pages, transparent_huge_pages_are_disabled};

/// With less memory for each core, huge pages would waste much of it.
const CORE_BYTES_MIN: u64 = 512 << 20;

/// Keeps huge pages off until a node knows its settings. Parsing them would take several, which a
/// small node would never get back.
#[derive(Debug)]
pub struct HugePagePause {
    were_enabled: bool,
}

impl HugePagePause {
    /// Turns huge pages off.
    pub fn begin() -> Self {
        let were_enabled = transparent_huge_pages_are_disabled() == Ok(false);
        avoid();
        Self { were_enabled }
    }

    /// Restores the inherited setting, unless the node is too small for huge pages.
    pub fn end(self, config: &Config) {
        if self.were_enabled && suit(config) {
            let _ = disable_transparent_huge_pages(false);
        }
    }
}

pub(super) fn suit(config: &Config) -> bool {
    config.memory_per_core_bytes() >= CORE_BYTES_MIN
}

/// Takes no more huge pages.
pub(super) fn avoid() {
    let _ = disable_transparent_huge_pages(true);
}
