//! The setting `core_count`, and what `auto` makes of a machine.

use std::fmt;
use std::str::FromStr;

use serde::Deserialize;

/// The memory that `auto` wants for each core. With less, buffers take much of it.
const AUTO_CORE_BYTES: u64 = 256 << 20;
/// The segments that each core needs room for.
pub(super) const CORE_SEGMENTS: u64 = 12;
pub(super) const CORES_MAX: u16 = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Deserialize)]
#[serde(try_from = "toml::Value")]
pub(super) enum CoreCount {
    Number(u16),
    /// It becomes a number when the sources are merged.
    Auto,
}

/// What bounds `auto`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Room {
    pub(super) cpus: usize,
    pub(super) memory_bytes: u64,
    pub(super) shards: u32,
    /// Those that fit into `maxdisk`, if that is set.
    pub(super) segments: Option<u64>,
}

impl CoreCount {
    pub(super) const fn get(self) -> u16 {
        if let Self::Number(count) = self { count } else { 1 }
    }
}

impl Room {
    pub(super) fn cores(self) -> u16 {
        let by_disk = self.segments.map_or(u64::MAX, |count| count / CORE_SEGMENTS);
        let bounds =
            [self.cpus as u64, self.memory_bytes / AUTO_CORE_BYTES, self.shards.into(), by_disk];
        bounds.into_iter().fold(CORES_MAX.into(), u64::min).max(1) as u16
    }
}

/// The smaller of the CPU set and the cgroup's quota. Ask on a thread that is not pinned.
pub(super) fn granted_cpus() -> Option<usize> {
    std::thread::available_parallelism().ok().map(usize::from)
}

impl FromStr for CoreCount {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.trim() {
            word if word.eq_ignore_ascii_case("auto") => Ok(Self::Auto),
            number => {
                number.parse().map(Self::Number).or(Err("expected a number from 1 to 256, or auto"))
            }
        }
    }
}

impl TryFrom<toml::Value> for CoreCount {
    type Error = &'static str;

    fn try_from(value: toml::Value) -> Result<Self, Self::Error> {
        let number = value.as_integer().map(|it| it.to_string());
        number.as_deref().or(value.as_str()).unwrap_or_default().parse()
    }
}

impl fmt::Display for CoreCount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(count) => count.fmt(f),
            Self::Auto => f.write_str("auto"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn auto_takes_the_scarcest_resource() {
        let large = Room { cpus: 48, memory_bytes: 64 << 30, shards: 64, segments: None };
        for (room, want) in [
            (large, 48),
            (Room { cpus: 192, ..large }, 64),
            (Room { memory_bytes: 1536 << 20, ..large }, 6),
            (Room { memory_bytes: 100 << 20, ..large }, 1),
            (Room { segments: Some(40), ..large }, 3),
            (Room { cpus: 384, memory_bytes: 1 << 40, shards: 1024, ..large }, 256),
        ] {
            assert_eq!(room.cores(), want, "{room:?}");
        }
    }
}
