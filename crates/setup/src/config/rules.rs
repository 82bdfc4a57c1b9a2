//! The rules between settings, which a [`Config`] must obey.

use std::net::{IpAddr, Ipv6Addr};

use coracle_engine::MASTERS_MAX;
use coracle_engine::command::{COMMAND_BYTES_MAX, ENTRY_BYTES_MAX};
use coracle_net::peers::REPLACED_MAX;
use coracle_wal::Options;

use super::core_count::CORE_SEGMENTS;
use super::row::in_range;
use super::{ByteSize, Config};
use crate::fatal::Fatal;
use crate::{data_dir, logging};

impl Config {
    pub(super) fn validate(&self) -> Result<(), Fatal> {
        // A cluster that was started without a name keeps working: its nodes have stored that name.
        let goes_on = data_dir::is_used(&self.data_dir)
            || !self.replaces_disk.is_empty()
            || !self.join.is_empty();
        if self.cluster.trim().is_empty() && !goes_on {
            let cause = "`cluster` is empty, and nodes know by it that they belong together";
            let fix = "give the cluster a name, the same on every node (--cluster)";
            return Err(Fatal::usage("the cluster has no name", cause, fix));
        }
        if self.map.node(self.id).is_none() {
            let known: Vec<_> = self.map.nodes().iter().map(|n| n.id.get().to_string()).collect();
            return Err(Fatal::usage(
                "this node is not in the list of nodes",
                format!("id is {}, the list has {}", self.id.get(), known.join(", ")),
                "correct `id` (--id) or add the node to [[nodes]] (--node)",
            ));
        }
        self.validate_sentinel_names()?;
        self.validate_ports()?;
        self.validate_ranges()?;
        logging::filter(&self.values.log)?;
        self.validate_exposure()
    }

    fn validate_sentinel_names(&self) -> Result<(), Fatal> {
        let names = self.sentinel_names();
        let is_word = |name: &&str| {
            !name.is_empty() && !name.contains(|it: char| it.is_whitespace() || it.is_control())
        };
        let has_twice = (1..names.len()).any(|at| names[..at].contains(&names[at]));
        let why = if !names.iter().all(is_word) {
            "a name must be one word, because clients split the messages of Sentinel at blanks"
                .into()
        } else if has_twice || !(1..=MASTERS_MAX).contains(&names.len()) {
            format!("it must have 1 to {MASTERS_MAX} names, and each only once")
        } else {
            return Ok(());
        };
        let what = match names[..] {
            [name] if name == self.sentinel_name() => format!("`sentinel_name` is {name:?}"),
            _ => format!("`sentinel_names` is {names:?}"),
        };
        Err(Fatal::usage(what, why, "use the name of the master in the settings of your clients"))
    }

    /// The valid values of `maxdisk` beside 0.
    pub fn maxdisk_range(&self) -> std::ops::RangeInclusive<u64> {
        CORE_SEGMENTS * u64::from(self.core_count()) * self.values().wal_segment_size.0..=1 << 50
    }

    /// The ranges that depend on other settings. Constant ones are in the table.
    fn validate_ranges(&self) -> Result<(), Fatal> {
        let cores = u64::from(self.core_count());
        let (least, most) = self.maxmemory_range().into_inner();
        size_in_range("maxmemory", self.maxmemory_bytes, least, most)?;
        let cache = "value_cache (at most half of maxmemory)";
        size_in_range(cache, self.value_cache_bytes, 0, self.maxmemory_bytes / 2)?;
        size_in_range(
            "prefault (at most maxmemory)",
            self.prefault_bytes,
            0,
            self.maxmemory_bytes,
        )?;
        validate_segment_size(self.values().wal_segment_size.0)?;
        size_in_range(
            "wal.max_size",
            self.values().wal_max_size.0,
            4 * self.values().wal_segment_size.0,
            1 << 50,
        )?;
        if self.maxdisk_bytes > 0 {
            let (min, max) = self.maxdisk_range().into_inner();
            let maxdisk = "maxdisk (twelve segments per core, or 0)";
            size_in_range(maxdisk, self.maxdisk_bytes, min, max)?;
        }
        let lost = self.replaces_disk.len() as u64;
        // A majority must be left to ask.
        let are_few = self.map.nodes().len() < 3 && !self.listed.is_partial;
        let most = if are_few { 0 } else { REPLACED_MAX as u64 };
        in_range("the number of disks in replaces_disk (three nodes at least)", lost, 0..=most)?;
        let half = if self.maxdisk_bytes > 0 { self.maxdisk_bytes / cores / 2 } else { 1 << 50 };
        let min_size = "wal.min_size (at most half of a core's part of maxdisk)";
        size_in_range(min_size, self.values().wal_min_size.0, 0, half)?;
        let heartbeat_max = ((self.values().raft_election_ticks - 1) / 2).max(1);
        let heartbeat = "raft.heartbeat_ticks (less than half of raft.election_ticks)";
        in_range(heartbeat, self.values().raft_heartbeat_ticks, 1..=heartbeat_max)
    }

    /// Ports of one node must not run into each other or past 65535.
    fn validate_ports(&self) -> Result<(), Fatal> {
        let mut used: Vec<(&str, u32, u32, String)> = Vec::new();
        for node in self.map.nodes() {
            // Only founders are known to be alike.
            let is_alike = node.id == self.id || !self.listed.is_partial;
            let cores = if is_alike { self.core_count() } else { 1 };
            let blocks = [
                ("port", node.plain_port, 1),
                ("core_port", node.core_port, cores),
                ("peer_port", node.peer_port, cores),
            ];
            for (what, first, count) in blocks {
                let name = format!("{what} of node {}", node.id.get());
                let (first, end) = (u32::from(first), u32::from(first) + u32::from(count));
                if first == 0 || end > 65536 {
                    return Err(Fatal::usage(
                        format!("{name} is impossible"),
                        format!("it needs ports {first} to {}, but ports are 1 to 65535", end - 1),
                        "choose another port",
                    ));
                }
                let clash = used.iter().find(|u| u.0 == node.host && u.1 < end && first < u.2);
                if let Some((host, _, _, other)) = clash {
                    return Err(Fatal::usage(
                        format!("{name} and {other} overlap on {host}"),
                        format!("{what} takes one port per core: {first} to {}", end - 1),
                        "choose ports further apart",
                    ));
                }
                used.push((&node.host, first, end, name));
            }
        }
        let host = &self.me().host;
        for (name, port) in
            [("admin_port", self.admin_port), ("sentinel_port", self.sentinel_port())]
        {
            let Some(port) = port.map(u32::from) else { continue };
            if let Some((.., other)) =
                used.iter().find(|u| u.0 == host && (u.1..u.2).contains(&port))
            {
                return Err(Fatal::usage(
                    format!("{name} and {other} overlap on {host}"),
                    format!("both need port {port}"),
                    format!("choose another {name} (--{})", name.replace('_', "-")),
                ));
            }
            used.push((host, port, port + 1, name.to_owned()));
        }
        Ok(())
    }

    fn validate_exposure(&self) -> Result<(), Fatal> {
        if self.bind.is_empty() {
            let fix = "name an address in `bind` (--bind), or leave it out for 127.0.0.1";
            return Err(Fatal::usage("`bind` is empty", "nobody could reach the node", fix));
        }
        let everything = IpAddr::V6(Ipv6Addr::UNSPECIFIED);
        if self.bind.contains(&everything) && self.bind.iter().any(IpAddr::is_ipv4) {
            let fix = "name :: alone, or the addresses one by one";
            return Err(Fatal::usage("`bind` names an address twice", ":: takes IPv4 too", fix));
        }
        let open = self.bind.iter().find(|ip| !ip.is_loopback());
        match open {
            Some(ip) if self.password.is_none() && !self.values.allow_insecure => {
                Err(Fatal::usage(
                    format!("refusing to listen on {ip} without a password"),
                    "anybody who reaches this address could read and change everything",
                    "set requirepass_file (or CORACLE_REQUIREPASS), or bind 127.0.0.1, or set \
                 allow_insecure = true (CORACLE_ALLOW_INSECURE=true, --allow-insecure)",
                ))
            }
            _ => Ok(()),
        }
    }
}

/// Largest segment file.
const SEGMENT_BYTES_MAX: u64 = 1 << 30;

/// Whether segments of `segment_bytes` take the largest command.
fn takes_commands(segment_bytes: u64) -> bool {
    let options = Options { segment_bytes, ..Options::default() };
    options.validate().is_ok() && options.payload_bytes_max() >= ENTRY_BYTES_MAX
}

fn validate_segment_size(size: u64) -> Result<(), Fatal> {
    if size > SEGMENT_BYTES_MAX || !takes_commands(size) {
        let mut sizes = (1..).map(|mebibytes| mebibytes << 20);
        let min = sizes.find(|&size| takes_commands(size)).expect("large ones do");
        let (min, max) = (ByteSize(min), ByteSize(SEGMENT_BYTES_MAX));
        let (size, largest) = (ByteSize(size), ByteSize(COMMAND_BYTES_MAX as u64));
        return Err(Fatal::usage(
            "wal.segment_size is impossible",
            format!(
                "it is {size}, but must be a multiple of 4096 bytes from {min} to {max}: a \
                 segment must take the largest command, which is {largest}"
            ),
            "set wal.segment_size (--wal-segment-size) to a size in this range",
        ));
    }
    Ok(())
}

fn size_in_range(what: &str, value: u64, min: u64, max: u64) -> Result<(), Fatal> {
    in_range(what, ByteSize(value), ByteSize(min)..=ByteSize(max))
}
