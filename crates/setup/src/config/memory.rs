//! `maxmemory`: its default on this machine or in this cgroup, and the bounds that follow from it.
//!
//! Sources: cgroups(7), proc_pid_mountinfo(5), and the kernel's pages on the memory controller.

use std::fs;
use std::ops::RangeInclusive;
use std::path::Path;

use procfs::process::{MountInfo, MountInfos, Process};
use procfs::{Current as _, Meminfo, ProcessCGroups};

use super::Config;

/// The smallest budget of a core. With less, its buffers and those of a restart do not fit.
pub(super) const CORE_BYTES_MIN: u64 = 64 << 20;
/// The default budget of a core is at least this, unless the machine or a cgroup allows less.
const CORE_BYTES_DEFAULT: u64 = 1 << 30;

impl Config {
    /// The valid values of `maxmemory`.
    pub fn maxmemory_range(&self) -> RangeInclusive<u64> {
        u64::from(self.core_count()) * CORE_BYTES_MIN..=1 << 50
    }

    /// The largest value cache under a `maxmemory` that may have changed since the start.
    pub fn value_cache_bytes_at(&self, maxmemory_bytes: u64) -> u64 {
        match self.is_set("value_cache") {
            true => self.value_cache_bytes.min(maxmemory_bytes / 2),
            false => maxmemory_bytes / 4,
        }
    }

    /// Whether a script that needs more than `script_memory` may take the free memory instead.
    pub fn lends_memory_to_scripts(&self) -> bool {
        !self.is_set("script_memory")
    }

    /// The bound of each kind of buffer with which a core reads its log. A full node must restart
    /// within the memory that its data leaves.
    pub fn replay_per_core_bytes(&self) -> u64 {
        self.memory_per_core_bytes() / 32
    }
}

/// The default of `maxmemory` for each of `nodes` that share this machine or container.
/// `needed_bytes` is what other settings require.
pub fn default_maxmemory_bytes(nodes: u64, cores: u64, needed_bytes: u64) -> u64 {
    let (machine, limit) = (machine_bytes(), cgroup_limit_bytes());
    let share = (usable_bytes(machine, limit) / nodes.max(1)) >> 20 << 20;
    let room = memory_bytes(machine, limit).map(|bytes| bytes / nodes.max(1));
    share.max(least_default_bytes(cores, room, needed_bytes))
}

/// The memory of this machine, or the limit of this process's cgroup if that is lower.
pub(crate) fn available_bytes() -> Option<u64> {
    memory_bytes(machine_bytes(), cgroup_limit_bytes())
}

fn memory_bytes(machine_bytes: u64, limit_bytes: Option<u64>) -> Option<u64> {
    limit_bytes.into_iter().chain((machine_bytes > 0).then_some(machine_bytes)).min()
}

/// Half of a machine, which has other processes too, or three quarters of a cgroup's limit. The
/// last quarter is for what the budget does not count: sockets, rings, and growth between two
/// measurements.
fn usable_bytes(machine_bytes: u64, limit_bytes: Option<u64>) -> u64 {
    let limit = limit_bytes.filter(|&limit| limit < machine_bytes);
    limit.map_or(machine_bytes / 2, |limit| limit / 4 * 3)
}

/// The default of earlier releases, as far as it fits into the limit: settings and data that fitted
/// both must still fit.
fn least_default_bytes(cores: u64, limit_bytes: Option<u64>, needed_bytes: u64) -> u64 {
    let fitting = limit_bytes.map_or(u64::MAX, |limit| (limit / 4 * 3) >> 20 << 20);
    fitting.max(cores * CORE_BYTES_MIN).max(needed_bytes).min(cores * CORE_BYTES_DEFAULT)
}

/// The memory of the machine; 0 if it is unknown.
fn machine_bytes() -> u64 {
    Meminfo::current().map_or(0, |it| it.mem_total)
}

/// The lowest memory limit of this process's cgroup and its parents. Version 1 gives a huge number
/// for none.
fn cgroup_limit_bytes() -> Option<u64> {
    let process = Process::myself().ok()?;
    let read = |path: &Path| fs::read_to_string(path).unwrap_or_default();
    limit_bytes(&process.mountinfo().ok()?, &process.cgroups().ok()?, &read)
}

/// `read` gives the text of a cgroup's file, or none.
fn limit_bytes(
    mounts: &MountInfos,
    groups: &ProcessCGroups,
    read: &dyn Fn(&Path) -> String,
) -> Option<u64> {
    let mut limits = Vec::new();
    for mount in mounts {
        let Some(group) = own_group(mount, groups) else { continue };
        for dir in group.ancestors().map(|group| mount.mount_point.join(group)) {
            // Above `memory.high` the kernel throttles the process until it is of no use.
            let files = ["memory.max", "memory.high", "memory.limit_in_bytes"];
            limits.extend(files.map(|file| read(&dir.join(file)).trim().parse().ok()));
            // Version 1 also tells the limit of parents that a container cannot see.
            let stat = read(&dir.join("memory.stat"));
            let line = stat.lines().find_map(|it| it.strip_prefix("hierarchical_memory_limit "));
            limits.push(line.and_then(|bytes| bytes.parse().ok()));
        }
    }
    limits.into_iter().flatten().min()
}

/// The path of this process's cgroup below `mount`, if that is a hierarchy that may limit memory.
fn own_group<'a>(mount: &MountInfo, groups: &'a ProcessCGroups) -> Option<&'a Path> {
    let group = match mount.fs_type.as_str() {
        "cgroup2" => groups.0.iter().find(|group| group.controllers.is_empty()),
        "cgroup" if mount.super_options.contains_key("memory") => {
            groups.0.iter().find(|group| group.controllers.iter().any(|it| it == "memory"))
        }
        _ => None,
    }?;
    // `mountinfo` writes a backslash, as in the names of systemd's units, in octal.
    Path::new(&group.pathname).strip_prefix(mount.root.replace("\\134", "\\")).ok()
}

#[cfg(test)]
mod tests {
    use procfs::FromBufRead as _;

    use super::*;

    const V1: &str = "40 36 0:36 / /cg rw,relatime shared:9 - cgroup cgroup rw,cpu,memory";
    const V2: &str = "46 36 0:42 / /cg rw,relatime - cgroup2 cgroup2 rw";
    const DOCKER: &str = "40 36 0:36 /docker/a /cg ro - cgroup cgroup rw,memory";

    #[test]
    fn the_lowest_limit_of_a_cgroup_and_its_parents_counts() {
        type Files = &'static [(&'static str, &'static str)];
        let cases: [(&str, &str, Files, Option<u64>); 8] = [
            (V2, "0::/", &[("memory.max", "500\n")], Some(500)),
            (V2, "0::/a/b", &[("a/b/memory.max", "max\n"), ("a/memory.max", "7\n")], Some(7)),
            (V2, "0::/a", &[("a/memory.max", "9\n"), ("a/memory.high", "8\n")], Some(8)),
            (V2, "0::/a", &[("a/memory.max", "max\n"), ("b/memory.max", "1\n")], None),
            (V1, "5:pids:/b\n4:cpu,memory:/a/b", &[("a/memory.limit_in_bytes", "6\n")], Some(6)),
            (DOCKER, "4:memory:/docker/a", &[("memory.limit_in_bytes", "5\n")], Some(5)),
            (
                DOCKER,
                "4:memory:/docker/a",
                &[("memory.stat", "hierarchical_memory_limit 4")],
                Some(4),
            ),
            ("", "", &[], None),
        ];
        for (mounts, groups, files, want) in cases {
            let read = |path: &Path| {
                let file = files.iter().find(|(name, _)| Path::new("/cg").join(name) == path);
                file.map_or("", |(_, text)| text).to_owned()
            };
            let mounts = MountInfos::from_buf_read(mounts.as_bytes()).expect("valid");
            let groups = ProcessCGroups::from_buf_read(groups.as_bytes()).expect("valid");
            assert_eq!(limit_bytes(&mounts, &groups, &read), want, "{groups:?} {files:?}");
        }
    }

    #[test]
    fn half_of_a_machine_or_three_quarters_of_a_container_are_usable() {
        let machine = 24 << 30;
        for (limit, want_gib) in [(None, 12), (Some(8 << 30), 6), (Some(u64::MAX >> 1), 12)] {
            assert_eq!(usable_bytes(machine, limit), want_gib << 30, "{limit:?}");
        }
        assert_eq!(usable_bytes(0, Some(u64::MAX >> 1)), 0);
    }

    /// Sixteen cores on a machine of 8 GiB got a budget of 16 GiB.
    #[test]
    fn the_default_is_below_the_memory_of_the_machine() {
        let (machine, no_limit) = (8 << 30, Some(u64::MAX >> 1));
        for limit in [None, no_limit] {
            assert_eq!(least_default_bytes(16, memory_bytes(machine, limit), 0), 6 << 30);
        }
    }

    #[test]
    fn the_default_fits_the_limit_and_stays_valid() {
        for (limit_mib, needed_mib, want_mib) in [
            (None, 0, 2048),
            (Some(8192), 0, 2048),
            (Some(512), 0, 384),
            (Some(100), 0, 128),
            (Some(512), 600, 600),
        ] {
            let bytes = least_default_bytes(2, limit_mib.map(|it: u64| it << 20), needed_mib << 20);
            assert_eq!(bytes, want_mib << 20, "{limit_mib:?}");
        }
    }
}
