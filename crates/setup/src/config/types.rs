//! The types that settings have, and how they are read and shown.

use std::fmt::Debug;
use std::net::IpAddr;
use std::path::PathBuf;
use std::str::FromStr;

use coracle_control::Role;
use coracle_engine::EventClasses;
use serde::Deserialize;

use super::core_count::CoreCount;
use super::size::ByteSize;
use crate::data_dir::Hex;
use crate::logging::LogFormat;
use crate::security::{PeerTls, Requirement};

/// A type that a row of the table may have. clap and serde must be able to read it too.
pub(super) trait SettingType {
    /// What `--help` calls the value, unless the row has its own word.
    const VALUE_NAME: &str;

    /// The value as `check-config` prints it.
    fn show(&self) -> String;
}

macro_rules! setting_types {
    ($($type:ty: $value_name:literal, $show:expr;)+) => {$(
        impl SettingType for $type {
            const VALUE_NAME: &str = $value_name;

            fn show(&self) -> String {
                let show: fn(&Self) -> String = $show;
                show(self)
            }
        }
    )+};
}

setting_types! {
    bool: "BOOL", bool::to_string;
    u16: "N", u16::to_string;
    u32: "N", u32::to_string;
    CoreCount: "N", CoreCount::to_string;
    i64: "N", i64::to_string;
    String: "NAME", |text| format!("{text:?}");
    PathBuf: "FILE", |path| path.display().to_string().show();
    IpAddr: "IP", |ip| ip.to_string().show();
    ByteSize: "SIZE", |size| size.to_string().show();
    CpuList: "LIST", |cpus| cpus.0.show();
    PortText: "PORT", |port| port.0.clone();
    NodeEntry: "NODE", show_node;
    Vec<Hex>: "DISK", |disks| disks.iter().map(Hex::to_string).collect::<Vec<_>>().join(",");
    Events: "CLASSES", |events| format!("{:#}", events.0).show();
    FollowerReads: "WHICH", word;
    Io: "API", word;
    Switch: "WHEN", |it| it.choice().map_or_else(|| word(it), |is_on| is_on.to_string());
    LogFormat: "FORMAT", word;
    Order: "ORDER", word;
    PlainPortMode: "MODE", word;
    SentinelMode: "MODE", word;
    UpgradeMode: "MODE", word;
    PeerTls: "MODE", word;
    Requirement: "MODE", word;
    Role: "ROLE", word;
}

impl<T: SettingType> SettingType for Vec<T> {
    const VALUE_NAME: &str = T::VALUE_NAME;

    fn show(&self) -> String {
        format!("[{}]", self.iter().map(T::show).collect::<Vec<_>>().join(", "))
    }
}

/// Which connections may read from a follower. Such reads are linearizable too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum FollowerReads {
    /// Those that have sent READONLY
    Readonly,
    /// All that have not sent READWRITE
    Always,
}

/// The values of `pipeline_order`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(super) enum Order {
    /// All, as in Redis
    Connection,
    /// Only those on the same bucket
    Bucket,
}

/// Whether the plain port calls itself one server or a node of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum PlainPortMode {
    /// One server, which cluster clients can still use as their seed
    Auto,
    /// One server, which tells no client of the cluster
    Standalone,
    /// A node of a cluster
    Cluster,
}

/// Which node a Sentinel names as the master.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum SentinelMode {
    /// The same one as all other Sentinels
    Shared,
    /// Its own
    Local,
}

/// The values of `upgrade`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(super) enum UpgradeMode {
    Auto,
    Manual,
}

/// The values of `io`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(super) enum Io {
    Auto,
    #[value(alias = "io_uring")]
    #[serde(alias = "io_uring")]
    Uring,
    Epoll,
}

/// A Boolean that the node may also choose by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, clap::ValueEnum)]
#[serde(try_from = "toml::Value")]
pub(super) enum Switch {
    Auto,
    #[value(alias = "true")]
    On,
    #[value(alias = "false")]
    Off,
}

impl Switch {
    /// `None` for `auto`.
    pub(super) fn choice(self) -> Option<bool> {
        (self != Self::Auto).then_some(self == Self::On)
    }
}

impl TryFrom<toml::Value> for Switch {
    type Error = &'static str;

    fn try_from(value: toml::Value) -> Result<Self, Self::Error> {
        let word = value.as_bool().map(|is_on| if is_on { "on" } else { "off" }).or(value.as_str());
        let switch = word.and_then(|word| clap::ValueEnum::from_str(word, true).ok());
        switch.ok_or("expected true, false, \"on\", \"off\" or \"auto\"")
    }
}

/// The value of `notify_keyspace_events`.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(try_from = "String")]
pub(super) struct Events(pub(super) EventClasses);

impl FromStr for Events {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        EventClasses::parse(text.as_bytes()).map(Self)
    }
}

impl TryFrom<String> for Events {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

/// CPU numbers written as `0,2-3`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub struct CpuList(pub Vec<u16>);

impl FromStr for CpuList {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let number = |part: &str| {
            part.trim()
                .parse::<u16>()
                .map_err(|_| format!("'{text}' is not a list of CPUs; write 0,1 or 0-3"))
        };
        let mut cpus = Vec::new();
        for part in text.split(',') {
            match part.split_once('-') {
                None => cpus.push(number(part)?),
                Some((first, last)) => {
                    let (first, last) = (number(first)?, number(last)?);
                    if first > last {
                        return Err(format!("the range {first}-{last} is reversed"));
                    }
                    cpus.extend(first..=last);
                }
            }
        }
        Ok(Self(cpus))
    }
}

/// A port that is parsed only when it is used. A node with a table of nodes ignores `CORACLE_PORT`
/// and its like, so scripts may have put any text there.
#[derive(Clone, Debug, Deserialize)]
#[serde(from = "u16")]
pub(super) struct PortText(pub(super) String);

impl PortText {
    pub(super) fn number(&self) -> Option<u16> {
        self.0.parse().ok()
    }
}

impl From<u16> for PortText {
    fn from(port: u16) -> Self {
        Self(port.to_string())
    }
}

impl From<String> for PortText {
    fn from(text: String) -> Self {
        Self(text)
    }
}

/// An entry of the table of nodes: `[[nodes]]` in the file, `1=127.0.0.1:7001/7101/7201` as a flag.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NodeEntry {
    pub(super) id: u32,
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) core_port: u16,
    pub(super) peer_port: u16,
    pub(super) role: Option<Role>,
    pub(super) zone: Option<String>,
}

impl NodeEntry {
    /// The names of the fields, for suggestions.
    pub(super) const KEYS: [&str; 7] =
        ["id", "host", "port", "core_port", "peer_port", "role", "zone"];
}

impl FromStr for NodeEntry {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        parse_node(text).ok_or_else(|| {
            format!(
                "'{text}' is not a node; write NUMBER=HOST:PORT/CORE_PORT/PEER_PORT\
                 [/ROLE[/ZONE]], for example 1=127.0.0.1:7001/7101/7201"
            )
        })
    }
}

fn parse_node(text: &str) -> Option<NodeEntry> {
    let (id, rest) = text.trim().split_once('=')?;
    let (host, ports) = rest.rsplit_once(':')?;
    let host = host.strip_prefix('[').and_then(|h| h.strip_suffix(']')).unwrap_or(host);
    let mut parts = ports.split('/');
    let node = NodeEntry {
        id: id.parse().ok()?,
        host: host.to_owned(),
        port: parts.next()?.parse().ok()?,
        core_port: parts.next()?.parse().ok()?,
        peer_port: parts.next()?.parse().ok()?,
        role: parts.next().map(parse_role).transpose().ok()?,
        zone: parts.next().map(str::to_owned),
    };
    (parts.next().is_none() && !node.host.is_empty()).then_some(node)
}

pub(super) fn parse_role(text: &str) -> Result<Role, String> {
    match text.trim() {
        "all" => Ok(Role::All),
        "kv" => Ok(Role::Kv),
        "ctrl" => Ok(Role::Ctrl),
        _ => Err(format!("'{text}' is not a role; write all, kv or ctrl")),
    }
}

/// Strips the blanks and brackets around a host.
pub(super) fn bare(host: &str) -> &str {
    let host = host.trim();
    host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host)
}

fn show_node(node: &NodeEntry) -> String {
    let NodeEntry { id, host, port, core_port, peer_port, role, zone } = node;
    let role = role.or(zone.as_ref().map(|_| Role::All));
    let role = role.map(|role| format!("/{role:?}").to_lowercase()).unwrap_or_default();
    let zone = zone.as_ref().map(|zone| format!("/{zone}")).unwrap_or_default();
    format!("{id}={}:{port}/{core_port}/{peer_port}{role}{zone}", bare(host)).show()
}

/// One of a few choices, as the file spells it.
fn word(choice: &impl Debug) -> String {
    format!("\"{choice:?}\"").to_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lists and ranges of CPUs, and what is neither.
    #[test]
    fn cpu_lists_parse() {
        let cases: &[(&str, &[u16])] = &[("0", &[0]), ("0,1", &[0, 1]), ("0-2,5", &[0, 1, 2, 5])];
        for &(text, cpus) in cases {
            assert_eq!(text.parse(), Ok(CpuList(cpus.to_vec())), "{text}");
        }
        for bad in ["", "a", "3-1", "0,", "-1"] {
            assert!(bad.parse::<CpuList>().is_err(), "{bad}");
        }
    }

    /// Nodes with names, IPv4 and IPv6 addresses, and what is none.
    #[test]
    fn nodes_parse() {
        let cases: &[(&str, u32, &str, [u16; 3])] = &[
            ("1=127.0.0.1:7001/7101/7201", 1, "127.0.0.1", [7001, 7101, 7201]),
            ("12=db.example:1/2/3", 12, "db.example", [1, 2, 3]),
            ("2=[::1]:1/2/3", 2, "::1", [1, 2, 3]),
        ];
        for &(text, id, host, ports) in cases {
            let node: NodeEntry = text.parse().expect(text);
            assert_eq!((node.id, node.host.as_str()), (id, host), "{text}");
            assert_eq!([node.port, node.core_port, node.peer_port], ports, "{text}");
        }
        for bad in ["", "1", "1=h", "1=h:1", "1=h:1/2", "1=h:1/2/3/4", "x=h:1/2/3", "1=:1/2/3"] {
            assert!(bad.parse::<NodeEntry>().is_err(), "{bad}");
        }
    }
}
