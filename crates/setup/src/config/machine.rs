//! The settings that adapt to the machine or container: `io`, `pin` and `wal.direct_io`.

use std::path::Path;

use coracle_ring::Backend;

use super::Config;
use super::core_count::granted_cpus;
use super::defaults::usable_cpus;
use super::types::{Io, Switch};

impl Config {
    /// The back end that the rings must have. With `None` they fall back to epoll.
    pub const fn required_backend(&self) -> Option<Backend> {
        match self.values.io {
            Io::Auto => None,
            Io::Uring => Some(Backend::IoUring),
            Io::Epoll => Some(Backend::Epoll),
        }
    }

    /// Whether a file system without direct I/O is an error.
    pub fn requires_direct_io(&self) -> bool {
        self.values.wal_direct_io == Switch::On
    }

    /// The volume of the container, if this is the image.
    pub(crate) fn volume(&self) -> Option<&Path> {
        self.given.volume.as_deref()
    }

    /// Whether each core is pinned to its CPU in [`Self::cores`]. Ask on a thread that is not
    /// pinned.
    pub fn pins_cores(&self) -> bool {
        let granted = granted_cpus().unwrap_or(usize::MAX);
        self.pins_among(&usable_cpus().unwrap_or_default(), granted)
    }

    /// A line for the log, if the node has one core and could use more CPUs. Ask on a thread that
    /// is not pinned.
    pub fn unused_cpus(&self) -> Option<String> {
        let cpus = granted_cpus().filter(|&cpus| cpus > 1 && self.cores.len() == 1)?;
        let how = match self.has_auto_cores {
            true => "auto chooses only at the first start, also by memory, disk and shards",
            false => "a new node takes all with --core-count auto",
        };
        Some(format!("this node uses 1 of {cpus} CPUs: {how}; see docs/operations/change-cores.md"))
    }

    fn pins_among(&self, usable: &[u16], granted: usize) -> bool {
        self.values.pin.choice().unwrap_or_else(|| {
            if self.is_set("cores") {
                return self.cores.iter().all(|cpu| usable.contains(cpu));
            }
            // Other containers would choose the same first CPUs, unless the set is this one's own.
            let has_neighbours = self.volume().is_some() && self.cores.len() < usable.len();
            self.cores.len() <= usable.len() && granted >= usable.len() && !has_neighbours
        })
    }
}

#[cfg(test)]
mod tests {
    use crate::config::test_config;

    #[test]
    fn cores_are_pinned_to_cpus_that_are_named_or_their_own() {
        for (flags, granted, want) in [
            ("", 2, true),
            ("", 1, false),
            ("--pin on", 1, true),
            ("--pin false", 2, false),
            ("--core-count 3", 2, false),
            ("--cores 4,4", 1, true),
            ("--cores 0", 2, false),
            ("--volume /data", 2, false),
            ("--volume /data --core-count 2", 2, true),
        ] {
            let config = test_config(&format!("--data-dir /nowhere {flags}"));
            assert_eq!(config.pins_among(&[4, 5], granted), want, "{flags}, quota {granted}");
        }
    }
}
