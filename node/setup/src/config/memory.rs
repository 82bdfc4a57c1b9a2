//! The default of `maxmemory`, and the memory limit of the cgroup that it respects.
//!
//! Sources: cgroups(7), proc_pid_mountinfo(5), and the kernel's pages on the memory controller.

use std::fs;
use std::path::Path;

/// The smallest budget of a core.
pub(super) const CORE_BYTES_MIN: u64 = 64 << 20;
/// The budget of a core where memory is not short.
const CORE_BYTES_DEFAULT: u64 = 1 << 30;

/// The budget of a node under a cgroup's limit. A quarter of that is left for what the budget does
/// not count: sockets, rings, and growth between two measurements. `needed_bytes` is what other
/// settings require; settings that are valid without a limit stay valid under one.
pub(super) fn default_bytes(cores: u64, limit_bytes: Option<u64>, needed_bytes: u64) -> u64 {
    let fitting = limit_bytes.map_or(u64::MAX, |limit| (limit / 4 * 3) >> 20 << 20);
    fitting.max(cores * CORE_BYTES_MIN).max(needed_bytes).min(cores * CORE_BYTES_DEFAULT)
}

/// The lowest memory limit of this process's cgroup and its parents. Version 1 gives a huge number
/// for none.
pub(crate) fn cgroup_limit_bytes() -> Option<u64> {
    limit_bytes(&|path| fs::read_to_string(path).unwrap_or_default())
}

/// `read` gives the text of a file, or none.
fn limit_bytes(read: &dyn Fn(&Path) -> String) -> Option<u64> {
    let groups = read(Path::new("/proc/self/cgroup"));
    let mounts = read(Path::new("/proc/self/mountinfo"));
    let mut limits = Vec::new();
    for (mount_point, group) in mounts.lines().filter_map(|mount| own_group(mount, &groups)) {
        for dir in group.ancestors().map(|group| mount_point.join(group)) {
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

/// If a line of `mountinfo` is a hierarchy that may limit memory: its mount point, and the path of
/// this process's cgroup below that.
fn own_group<'a>(mount: &'a str, groups: &'a str) -> Option<(&'a Path, &'a Path)> {
    let (place, file_system) = mount.split_once(" - ")?;
    let (mut place, mut file_system) = (place.split(' '), file_system.split(' '));
    let (root, mount_point) = (place.nth(3)?, place.next()?);
    let controller = match (file_system.next()?, file_system.nth(1)?) {
        ("cgroup2", _) => "",
        ("cgroup", options) if options.split(',').any(|it| it == "memory") => "memory",
        _ => return None,
    };
    let group = groups.lines().find_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        controllers.split(',').any(|it| it == controller).then_some(path)
    })?;
    // `mountinfo` writes a backslash, as in the names of systemd's units, in octal.
    let group = Path::new(group).strip_prefix(root.replace("\\134", "\\")).ok()?;
    Some((Path::new(mount_point), group))
}

#[cfg(test)]
mod tests {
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
                match path.to_str() {
                    Some("/proc/self/mountinfo") => mounts.to_owned(),
                    Some("/proc/self/cgroup") => groups.to_owned(),
                    _ => file.map_or("", |(_, text)| text).to_owned(),
                }
            };
            assert_eq!(limit_bytes(&read), want, "{groups} {files:?}");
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
            let bytes = default_bytes(2, limit_mib.map(|it: u64| it << 20), needed_mib << 20);
            assert_eq!(bytes, want_mib << 20, "{limit_mib:?}");
        }
    }
}
