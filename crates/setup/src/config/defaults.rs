//! The defaults that are computed, or that other code needs too. The table names them.

use std::net::IpAddr;
use std::path::Path;

use super::memory::default_maxmemory_bytes;
use super::size::ByteSize;
use super::types::{CpuList, FollowerReads, PortText};
use crate::security::Requirement;

pub(super) const DATA_DIR: &str = "coracle-data";
/// The plain port of a node without a table of nodes.
pub(super) const PORT: u16 = 6379;
/// Where the derived ports begin, below the ephemeral ports of Linux. They leave round numbers to
/// other programs.
pub(super) const CORE_PORTS: u16 = 10_050;
pub(super) const PEER_PORTS: u16 = 20_050;
/// Buckets of a new cluster.
pub(super) const BUCKETS: u16 = 1024;
/// Shards of a new cluster at least: enough to balance a few dozen nodes.
const SHARDS_MIN: u32 = 64;

/// The first `count` CPUs that this process may use. If there are fewer, cores share them: the
/// number of cores cannot follow the machine.
pub(super) fn cpus(count: Option<u16>) -> CpuList {
    // If the CPUs are unknown, the checks before the start say so.
    let usable = usable_cpus().ok().filter(|it| !it.is_empty()).unwrap_or_else(|| vec![0]);
    CpuList(usable.into_iter().cycle().take(count.unwrap_or(1).into()).collect())
}

/// The CPUs that this process may use, in ascending order.
pub fn usable_cpus() -> std::io::Result<Vec<u16>> {
    let allowed = rustix::thread::sched_getaffinity(None)?;
    let cpus = (0..rustix::thread::CpuSet::MAX_CPU).filter(|&cpu| allowed.is_set(cpu));
    Ok(cpus.filter_map(|cpu| u16::try_from(cpu).ok()).collect())
}

/// The shards of a new cluster, at most `buckets`. With 64, each colocated database is in one. The
/// nodes of a table must agree with those of earlier releases, which take a multiple of `cores`.
pub(super) fn shards(cores: u16, buckets: Option<u16>, has_table: bool) -> u32 {
    let is_multiple = has_table || u32::from(cores) > SHARDS_MIN;
    let unit = if is_multiple { cores.max(1).into() } else { 1 };
    SHARDS_MIN.next_multiple_of(unit).min(buckets.unwrap_or(BUCKETS).into())
}

/// The first specific address of `bind`, preferably not loopback.
pub(super) fn host(bind: &[IpAddr]) -> Option<String> {
    let specific = bind.iter().filter(|ip| !ip.is_unspecified());
    specific.min_by_key(|ip| ip.is_loopback()).map(IpAddr::to_string)
}

/// The first of the 100 ports from `base` on that the last two digits of the plain port choose.
/// Directories of version 0.3.0 use this one.
pub(super) fn port_block(base: u16, plain: u16) -> u16 {
    base + plain % 100 * 100
}

/// The hundreds of the plain port choose a seventh of that block. For 63xx and 70xx, which
/// firewalls and scripts know best, it is the first.
pub(super) fn first_port(base: u16, plain: &PortText) -> PortText {
    let plain = plain.number().unwrap_or(PORT);
    (port_block(base, plain) + plain / 100 % 7 * 14).into()
}

pub(super) fn admin_port(plain: &PortText) -> u16 {
    let plain = plain.number().unwrap_or(PORT);
    plain.checked_add(1000).unwrap_or_else(|| plain - 1000)
}

/// ioredis reads from listed replicas without `READONLY` if they are masters of other slots.
pub(super) const fn follower_reads(advertises_replicas: bool) -> FollowerReads {
    if advertises_replicas { FollowerReads::Always } else { FollowerReads::Readonly }
}

pub(super) fn tls_clients(cert_file: &Path) -> Requirement {
    if cert_file.as_os_str().is_empty() { Requirement::Off } else { Requirement::Optional }
}

/// `maxmemory`, with room for the given `value_cache` and `prefault`.
pub(super) fn maxmemory(
    cores: u16,
    value_cache: Option<ByteSize>,
    prefault: Option<ByteSize>,
) -> ByteSize {
    let cache = value_cache.map_or(0, |it| it.0.saturating_mul(2));
    let needed = cache.max(prefault.map_or(0, |it| it.0));
    ByteSize(default_maxmemory_bytes(1, cores.into(), needed))
}
