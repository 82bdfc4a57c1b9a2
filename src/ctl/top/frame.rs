//! The rates between two reports of a cluster, as JSON and as tables.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use coracle_control::{CoreLoad, CoreReport, ShardLoad};
use coracle_engine::{ClusterMap, Database};
use coracle_text::one_line;
use serde::Serialize;

use crate::ctl::cluster_report::ClusterReport;
use crate::hot_keys::HotKey;
use crate::text::{counted, line, ranges, size, wide_table};

/// In the order of shards, so many elements or bytes weigh as much as a read or an entry.
const ELEMENTS_PER_COMMAND: u64 = 100;
const BYTES_PER_COMMAND: u64 = 16 << 10;
/// The length of a full bar.
const BAR_CELLS: u64 = 10;

#[derive(Default, Serialize)]
pub(super) struct Frame {
    cores: Vec<Core>,
    /// The busiest first, like `keys`.
    shards: Vec<Shard>,
    keys: Vec<HotKey>,
    /// Why there are no keys.
    keys_error: Option<String>,
    /// The nodes without figures, and why.
    missing: BTreeMap<u32, &'static str>,
}

#[derive(Serialize)]
struct Core {
    node: u32,
    core: u16,
    busy_percent: u64,
    commands_per_second: u64,
    #[serde(flatten)]
    work: Work,
    leads: usize,
    replicas: usize,
}

#[derive(Default, Serialize)]
struct Shard {
    shard: u32,
    leader: Option<u32>,
    /// Its core on the leader's node.
    core: Option<u16>,
    /// The colocated databases that are in it, wholly or in part.
    databases: Vec<u32>,
    #[serde(flatten)]
    work: Work,
}

#[derive(Clone, Copy, Default, PartialEq, Serialize)]
struct Work {
    reads_per_second: u64,
    entries_per_second: u64,
    bytes_per_second: u64,
    elements_per_second: u64,
}

impl Frame {
    pub(super) fn of(
        before: &ClusterReport,
        now: &ClusterReport,
        keys: Result<Vec<HotKey>, String>,
        limit: usize,
    ) -> Self {
        let keys_error = keys.as_ref().err().map(|text| one_line(text.as_bytes()).into_owned());
        let mut frame = Self { keys: keys.unwrap_or_default(), keys_error, ..Self::default() };
        let mut shards = BTreeMap::new();
        for &id in now.configuration.nodes.keys() {
            frame.missing.extend((!now.is_up(id)).then_some((id, "does not answer")));
            for report in now.cores(id) {
                match [before, now].map(|it| it.conditions.get(&id)?.loads.get(&report.core)) {
                    [Some(old), Some(new)] if old.started_ms == new.started_ms => {
                        frame.cores.push(Core::of(
                            report,
                            (old, new),
                            now.controller(),
                            &mut shards,
                        ));
                    }
                    _ => _ = frame.missing.insert(id, "has only just answered"),
                }
            }
        }
        for (shard, work) in shards.into_iter().filter(|it| it.1 != Work::default()) {
            let leader = now.leader(shard).map(|leader| leader.node);
            let core = leader.map(|id| (shard % u32::from(now.configuration.cores_of(id))) as u16);
            frame.shards.push(Shard { shard, leader, core, work, databases: Vec::new() });
        }
        frame.shards.sort_by_key(|shard| Reverse(shard.work.weight()));
        frame.shards.truncate(limit);
        let map = ClusterMap::of(now.configuration.clone().into());
        for Shard { shard, databases, .. } in &mut frame.shards {
            let is_here = |&it: &Database| map.groups_of_database(it).any(|it| it.get() == *shard);
            databases.extend(Database::colocated().filter(is_here).map(|it| u32::from(it.get())));
        }
        frame
    }

    /// If there are only so many `rows`, each table keeps its busiest lines.
    pub(super) fn text(mut self, rows: Option<usize>) -> String {
        let commands: u64 = self.cores.iter().map(|core| core.commands_per_second).sum();
        let mut head = line(&format!(
            "{}/s on {}",
            counted(commands as usize, "command"),
            counted(self.cores.len(), "core")
        ));
        head.extend(self.missing.iter().map(|(id, why)| line(&format!("node {id} {why}"))));
        let no_keys = self.keys_error.as_ref().map(|why| format!("keys are not shown: {why}"));
        let no_keys = line(no_keys.as_deref().unwrap_or("no key was used lately"));
        if let Some(rows) = rows {
            // Each table has a heading and an empty line, and the cursor needs a line too.
            self.shorten(rows.saturating_sub(head.lines().count() + no_keys.lines().count() + 6));
        }
        let shards =
            if self.shards.is_empty() { line("all shards are idle") } else { self.shard_table() };
        let keys = if self.keys.is_empty() { no_keys } else { self.key_table() };
        [head, self.core_table(), shards, keys].join("\n")
    }

    fn shorten(&mut self, rows: usize) {
        let lengths = [self.cores.len(), self.shards.len(), self.keys.len()];
        let fits = |each: &usize| lengths.iter().map(|it| it.min(each)).sum::<usize>() <= rows;
        let each = (1..=rows).rfind(fits).unwrap_or(1);
        if self.cores.len() > each {
            self.cores.sort_by_key(|core| Reverse(core.busy_percent));
        }
        self.cores.truncate(each);
        self.shards.truncate(each);
        self.keys.truncate(each);
    }

    fn core_table(&self) -> String {
        let row = |it: &Core| {
            let full = (it.busy_percent * BAR_CELLS + 50) / 100;
            let bar: String = (0..BAR_CELLS).map(|at| if at < full { '#' } else { '.' }).collect();
            [
                it.node.to_string(),
                it.core.to_string(),
                format!("{bar} {:>3}%", it.busy_percent),
                it.commands_per_second.to_string(),
                it.work.reads_per_second.to_string(),
                it.work.entries_per_second.to_string(),
                format!("{} of {}", it.leads, it.replicas),
            ]
        };
        let header = ["node", "core", "busy", "commands/s", "reads/s", "entries/s", "leads"];
        wide_table(header, self.cores.iter().map(row).collect())
    }

    fn shard_table(&self) -> String {
        let known = |number: Option<u32>| number.map_or("-".to_owned(), |it| it.to_string());
        let row = |it: &Shard| {
            [
                it.shard.to_string(),
                known(it.leader),
                known(it.core.map(u32::from)),
                it.work.reads_per_second.to_string(),
                it.work.entries_per_second.to_string(),
                size(it.work.bytes_per_second),
                it.work.elements_per_second.to_string(),
                ranges(&it.databases),
            ]
        };
        let header = [
            "shard",
            "leader",
            "core",
            "reads/s",
            "entries/s",
            "written/s",
            "elements/s",
            "database",
        ];
        wide_table(header, self.shards.iter().map(row).collect())
    }

    fn key_table(&self) -> String {
        let row = |it: &HotKey| {
            let numbers = [it.shard, it.database, it.reads_per_second, it.writes_per_second];
            let [shard, database, reads, writes] = numbers.map(|number| number.to_string());
            [shard, database, reads, writes, it.key.clone()]
        };
        let header = ["shard", "database", "reads/s", "writes/s", "key"];
        wide_table(header, self.keys.iter().map(row).collect())
    }
}

impl Core {
    /// Adds the work of its replicas to `shards`.
    fn of(
        report: &CoreReport,
        (old, new): (&CoreLoad, &CoreLoad),
        controller: u32,
        shards: &mut BTreeMap<u32, Work>,
    ) -> Self {
        let seconds = new.clock_us.saturating_sub(old.clock_us).max(1) as f64 / 1e6;
        // A replica that has come back counts from 0 again.
        let rate = |new: u64, old| (new.saturating_sub(old) as f64 / seconds).ceil() as u64;
        let mut work = Work::default();
        for (&shard, new) in &new.shards {
            let old: ShardLoad = old.shards.get(&shard).copied().unwrap_or_default();
            let own = Work {
                reads_per_second: rate(new.reads, old.reads),
                entries_per_second: rate(new.entries, old.entries),
                bytes_per_second: rate(new.bytes, old.bytes),
                elements_per_second: rate(new.elements, old.elements),
            };
            work.add(own, u64::saturating_add);
            // All replicas of a shard apply the same writes.
            shards.entry(shard).or_default().add(own, u64::max);
        }
        Self {
            node: report.node,
            core: report.core,
            busy_percent: (rate(new.cpu_us, old.cpu_us) / 10_000).min(100),
            commands_per_second: rate(new.commands, old.commands),
            work,
            leads: report.led.iter().filter(|it| it.shard != controller).count(),
            replicas: report.replicas.iter().filter(|&&shard| shard != controller).count(),
        }
    }
}

impl Work {
    /// Sums the reads, and combines the rest by `join`.
    fn add(&mut self, other: Self, join: fn(u64, u64) -> u64) {
        self.reads_per_second = self.reads_per_second.saturating_add(other.reads_per_second);
        self.entries_per_second = join(self.entries_per_second, other.entries_per_second);
        self.bytes_per_second = join(self.bytes_per_second, other.bytes_per_second);
        self.elements_per_second = join(self.elements_per_second, other.elements_per_second);
    }

    const fn weight(self) -> u64 {
        let bulk = self.elements_per_second / ELEMENTS_PER_COMMAND
            + self.bytes_per_second / BYTES_PER_COMMAND;
        self.reads_per_second.saturating_add(self.entries_per_second).saturating_add(bulk)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_terminal_shows_the_busiest_lines_of_each_table() {
        let core = |core| Core {
            node: 1,
            core,
            busy_percent: core.into(),
            commands_per_second: 1,
            work: Work::default(),
            leads: 0,
            replicas: 0,
        };
        let shards = (0..10).map(|shard| Shard { shard, ..Shard::default() }).collect();
        let frame = Frame { cores: (0..97).map(core).collect(), shards, ..Frame::default() };
        let text = frame.text(Some(24));
        assert_eq!(text.lines().count(), 23, "{text}");
        assert!(text.starts_with("97 commands/s on 97 cores") && text.contains("##########  96%"));
        assert!(text.ends_with("no key was used lately\n"), "{text}");
    }
}
