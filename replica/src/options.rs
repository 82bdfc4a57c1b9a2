//! The options of a member, and their ranges.

use std::collections::BTreeMap;
use std::fmt::{self, Debug};
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use crate::error::Failure;

/// The resolution of all timers.
pub(crate) const TICK: Duration = Duration::from_millis(10);
pub(crate) const MEMBERS_MAX: usize = 32;

/// Member ids, from 1, each with the `host:port` at which the other members reach it.
pub type Members = BTreeMap<u32, String>;

/// The options of one member. All but `cluster` and `id` may change from one start to the next.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Options {
    /// The cluster's name, of 1 to 255 bytes. Peers and directories with another are refused.
    pub cluster: String,
    /// This member's id, which must be in `members`.
    pub id: u32,
    /// Data directory for the log and the snapshot. Created if it is missing.
    pub dir: PathBuf,
    /// This member and the others. If all of them start on empty directories with the same list,
    /// they bootstrap a cluster. After that the list only provides addresses.
    pub members: Members,
    /// Where to listen for other members. Default: this member's address in `members`.
    pub listen: Option<SocketAddr>,
    /// Shared secret by which members authenticate each other. Nothing is encrypted. Default: none.
    pub secret: Option<Secret>,
    /// A follower campaigns after one to two times this much silence. Default: 1 s. Range: twice
    /// `heartbeat_period` to 10 min.
    pub election_timeout: Duration,
    /// Time between the leader's heartbeats. Default: 100 ms. Range: 10 ms to 1 min.
    pub heartbeat_period: Duration,
    /// Maximum number of entries in one append request. Default: 1024. Range: 1 to 16,384.
    pub request_entries_max: usize,
    /// A snapshot is taken when the log since the last one has this size, and at least the size of
    /// that snapshot. Default: 64 MiB. Range: 1 byte to 1 TiB.
    pub snapshot_log_bytes_min: u64,
    /// A snapshot is also taken this long after the last one, if the log has grown. Default: 1 h.
    /// Range: from 10 ms; [`Duration::MAX`] means never.
    pub snapshot_period: Duration,
    /// Size of a log segment. Default: 16 MiB. Range: multiples of 4 KiB, 64 KiB to 1 GiB.
    pub segment_bytes: u64,
    /// Time limit of `replicate` and `read`. Default: 10 s. Range: 10 ms to 24 h.
    pub call_timeout: Duration,
    /// Time limit of a membership change or leadership transfer. Default: 60 s. Range: 10 ms to 24
    /// h.
    pub change_timeout: Duration,
    /// Limit of the memory for calls in progress, and likewise for entries that wait to be applied.
    /// One call alone may exceed it. Default: 64 MiB. Range: 4 KiB to 1 GiB.
    pub pending_bytes_max: usize,
    /// Whether to use io_uring where it works, in place of epoll. Turn it off under a seccomp
    /// filter that kills the process for the attempt. Default: true.
    pub tries_io_uring: bool,
}

/// A shared secret, which `Debug` does not show.
#[derive(Clone)]
pub struct Secret(pub(crate) Vec<u8>);

impl Secret {
    /// Takes the bytes as they are. Use 16 random bytes or more.
    pub fn new(bytes: impl Into<Vec<u8>>) -> Self {
        Self(bytes.into())
    }
}

impl Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

impl Options {
    /// The defaults for member `id` of the cluster with this name.
    pub fn new(cluster: &str, id: u32, dir: impl Into<PathBuf>, members: Members) -> Self {
        Self {
            cluster: cluster.to_owned(),
            id,
            dir: dir.into(),
            members,
            listen: None,
            secret: None,
            election_timeout: Duration::from_secs(1),
            heartbeat_period: Duration::from_millis(100),
            request_entries_max: 1024,
            snapshot_log_bytes_min: 64 << 20,
            snapshot_period: Duration::from_hours(1),
            segment_bytes: 16 << 20,
            call_timeout: Duration::from_secs(10),
            change_timeout: Duration::from_secs(60),
            pending_bytes_max: 64 << 20,
            tries_io_uring: true,
        }
    }

    /// Maximum length of a command: half a segment, and at most 8 MiB.
    pub fn command_bytes_max(&self) -> usize {
        (self.segment_bytes / 2).min(8 << 20) as usize
    }

    /// Checks all options, as [`Replica::start`](crate::Replica::start) does.
    ///
    /// # Errors
    /// [`Failure::Option`] for the first invalid one.
    pub fn validate(&self) -> Result<(), Failure> {
        let Self { id, segment_bytes, .. } = self;
        let length = self.cluster.len();
        require("cluster", (1..=255).contains(&length), format!("{length} bytes, not 1 to 255"))?;
        check_members(&self.members)?;
        require("id", self.members.contains_key(id), format!("{id} is not in members"))?;
        require("dir", !self.dir.as_os_str().is_empty(), "the path is empty")?;
        require("secret", self.secret.as_ref().is_none_or(|s| !s.0.is_empty()), "it is empty")?;
        within("heartbeat_period", self.heartbeat_period, TICK..=Duration::from_mins(1))?;
        let elections = 2 * self.heartbeat_period..=Duration::from_mins(10);
        within("election_timeout", self.election_timeout, elections)?;
        within("request_entries_max", self.request_entries_max, 1..=16_384)?;
        within("snapshot_log_bytes_min", self.snapshot_log_bytes_min, 1..=1 << 40)?;
        within("snapshot_period", self.snapshot_period, TICK..=Duration::MAX)?;
        within("segment_bytes", *segment_bytes, 64 << 10..=1 << 30)?;
        let uneven = format!("{segment_bytes} is not a multiple of 4096");
        require("segment_bytes", segment_bytes.is_multiple_of(4096), uneven)?;
        within("call_timeout", self.call_timeout, TICK..=Duration::from_hours(24))?;
        within("change_timeout", self.change_timeout, TICK..=Duration::from_hours(24))?;
        within("pending_bytes_max", self.pending_bytes_max, 4096..=1 << 30)
    }
}

/// Reads a list such as `1=alpha:7000,2=[::1]:7000`, separated by commas or line breaks.
///
/// # Errors
/// [`Failure::Option`], which names the bad item.
pub fn parse_members(text: &str) -> Result<Members, Failure> {
    let mut members = Members::new();
    let items = text.trim_start_matches('\u{feff}').split([',', '\n', '\r']).map(str::trim);
    for item in items.filter(|item| !item.is_empty()) {
        let parts = item.split_once('=').map(|(id, address)| (id.trim().parse(), address.trim()));
        let Some((Ok(id), address)) = parts else {
            let reason = format!("{item:?} is not of the form id=host:port");
            return Err(Failure::Option { name: "members", reason });
        };
        let is_new = members.insert(id, address.to_owned()).is_none();
        require("members", is_new, format!("id {id} is listed twice"))?;
    }
    check_members(&members).map(|()| members)
}

fn check_members(members: &Members) -> Result<(), Failure> {
    let count = members.len();
    let reason = format!("it has {count} members, but must have 1 to {MEMBERS_MAX}");
    require("members", (1..=MEMBERS_MAX).contains(&count), reason)?;
    for (&id, address) in members {
        require("members", id > 0, "ids begin at 1")?;
        let reason = format!("{address:?} is not a host:port that others can connect to");
        require("members", is_address(address), reason)?;
        let is_new = members.range(..id).all(|(_, other)| other != address);
        require("members", is_new, format!("{address} is listed twice"))?;
    }
    Ok(())
}

pub(crate) fn is_address(text: &str) -> bool {
    if let Ok(address) = text.parse::<SocketAddr>() {
        return address.port() > 0 && !address.ip().is_unspecified();
    }
    text.split_once(':').is_some_and(|(host, port)| {
        (1..=253).contains(&host.len())
            && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
            && port.parse::<u16>().is_ok_and(|port| port > 0)
    })
}

fn within<T: PartialOrd + Debug>(
    name: &'static str,
    value: T,
    range: RangeInclusive<T>,
) -> Result<(), Failure> {
    let reason = format!("it is {value:?}, but must be {:?} to {:?}", range.start(), range.end());
    require(name, range.contains(&value), reason)
}

fn require(name: &'static str, holds: bool, reason: impl Into<String>) -> Result<(), Failure> {
    if holds { Ok(()) } else { Err(Failure::Option { name, reason: reason.into() }) }
}
