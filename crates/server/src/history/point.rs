//! What a node has done within one step of time.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Not;

use serde::{Deserialize, Serialize};

use crate::histogram::Histogram;

/// One of the series of a node's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resolution {
    /// Five minutes, in steps of two seconds.
    Recent,
    /// A day, in steps of a minute.
    Day,
}

impl Resolution {
    /// Its name in `KV.STATUS HISTORY`.
    pub const fn name(self) -> &'static str {
        if matches!(self, Self::Recent) { "RECENT" } else { "DAY" }
    }

    /// The length of a step.
    pub const fn step_ms(self) -> u64 {
        if matches!(self, Self::Recent) { 2000 } else { 60_000 }
    }

    /// The time that the series covers.
    pub const fn span_ms(self) -> u64 {
        60_000 * if matches!(self, Self::Recent) { 5 } else { 24 * 60 }
    }
}

/// One step of one node. Steps begin at multiples of their length, so those of all nodes line up.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryPoint {
    /// The Unix time at which the step begins.
    pub time_ms: u64,
    /// The time that was really measured.
    pub elapsed_ms: u64,
    /// For each kind of command, how many fell under each of [`Self::bounds_usec`], and above the
    /// last one. Zeros at the end are left out.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub commands: BTreeMap<String, Vec<u64>>,
    /// The CPU time of the whole process.
    pub cpu_ms: u64,
    /// The CPU time of each core's thread.
    pub core_cpu_ms: Vec<u64>,
    /// The highest `used_memory`.
    pub memory_bytes: u64,
    /// The highest size of logs and checkpoints.
    pub disk_bytes: u64,
    /// The keys of all its replicas at the end. Earlier versions lack this and the next two.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keys: Option<u64>,
    /// Error replies, without those that are part of a protocol: `MOVED` and `NOSCRIPT`.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub errors: u64,
    /// The `FLUSHALL` and `FLUSHDB` of its clients.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub flushes: u64,
    /// The elections that the node has won.
    pub elections: u64,
    /// The active nodes that it had reached before, and did not reach.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub lost: BTreeSet<u32>,
    /// Its process has started.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub has_started: bool,
}

impl HistoryPoint {
    /// The upper bounds of the buckets in [`Self::commands`].
    pub fn bounds_usec() -> impl Iterator<Item = u64> {
        Histogram::bounds_usec()
    }

    /// The points in lines of JSON. Other lines are skipped.
    pub fn parse_all(lines: &[u8]) -> impl Iterator<Item = Self> {
        lines.split(|byte| b"\r\n".contains(byte)).flat_map(serde_json::from_slice)
    }

    /// Adds another point: a later step, or the same step of another node.
    pub fn add(&mut self, other: &Self) {
        for (kind, counts) in &other.commands {
            add_each(self.commands.entry(kind.clone()).or_default(), counts);
        }
        add_each(&mut self.core_cpu_ms, &other.core_cpu_ms);
        self.elapsed_ms = self.elapsed_ms.saturating_add(other.elapsed_ms);
        self.cpu_ms = self.cpu_ms.saturating_add(other.cpu_ms);
        self.elections = self.elections.saturating_add(other.elections);
        self.errors = self.errors.saturating_add(other.errors);
        self.flushes = self.flushes.saturating_add(other.flushes);
        self.keys = other.keys.or(self.keys);
        self.memory_bytes = self.memory_bytes.max(other.memory_bytes);
        self.disk_bytes = self.disk_bytes.max(other.disk_bytes);
        self.lost.extend(&other.lost);
        self.has_started |= other.has_started;
    }

    pub(crate) fn line(&self) -> String {
        serde_json::to_string(self).expect("plain fields become JSON") + "\n"
    }
}

const fn is_zero(count: &u64) -> bool {
    *count == 0
}

fn add_each(sums: &mut Vec<u64>, more: &[u64]) {
    sums.resize(sums.len().max(more.len()), 0);
    sums.iter_mut().zip(more).for_each(|(sum, &more)| *sum = sum.saturating_add(more));
}
