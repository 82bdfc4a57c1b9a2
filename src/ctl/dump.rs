//! `coracle ctl wal dump`: the entries of a log, in its order.
//!
//! The log does not record for each entry whether it is committed. It records where the log of a
//! group starts and at which entry a checkpoint was taken, and both are committed; and a later
//! entry may replace an earlier one. A first pass collects that, a second one prints.

use std::collections::BTreeMap;
use std::process::ExitCode;

use clap::Args;
use coracle_engine::inspect;
use coracle_raft::{Entry, EntryKind, GroupId, LogIndex, LogLocation, Record};
use coracle_wal::{Examination, Found, RealDisk, SectionRead, read_checkpoints};
use serde_json::json;

use super::{Log, Target, print, readable, status};
use coracle_setup::fatal::{Exit, Fatal};

/// Bytes of a value that are shown.
const VALUE_SHOWN_BYTES_MAX: usize = 64;

/// Flags of `coracle ctl wal dump`.
#[derive(Args, Debug)]
pub(super) struct DumpArgs {
    #[command(flatten)]
    pub(super) target: Target,
    /// Only entries of this group
    #[arg(long, value_name = "G")]
    group: Option<u32>,
}

/// The fate of an entry, as far as the log shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Committed,
    /// Another entry has replaced it.
    Replaced,
    /// The log does not show that it is committed. This is normal for the newest entries.
    Unknown,
}

impl Fate {
    const fn name(self) -> &'static str {
        match self {
            Self::Committed => "committed",
            Self::Replaced => "replaced",
            Self::Unknown => "unknown",
        }
    }
}

/// What a log shows about one group.
#[derive(Debug, Default)]
struct GroupLog {
    last: LogIndex,
    /// Entries at or before the previous end of the log: the older entries from this index on were
    /// replaced. In log order.
    cuts: Vec<(LogLocation, LogIndex)>,
    /// Parts of the log that end where a snapshot or an empty log replaced them, and what is known
    /// to be committed in each. The last one has no end.
    stretches: Vec<(LogLocation, LogIndex)>,
    committed: LogIndex,
}

impl GroupLog {
    fn take(&mut self, location: LogLocation, record: &Record, ends_log: bool) {
        match record {
            Record::Entry { entry, .. } => {
                if entry.index <= self.last {
                    self.cuts.push((location, entry.index));
                }
                self.last = entry.index;
            }
            Record::Purge { base, .. } => {
                if ends_log {
                    self.stretches.push((location, self.committed));
                    self.last = base.index;
                }
                self.committed = self.committed.max(base.index);
            }
            Record::State { payload, .. } => {
                if let Some(at) = inspect::taken_at(payload.bytes()) {
                    self.committed = self.committed.max(at.index);
                }
            }
            // The group was rebuilt, and got its entries again.
            Record::Reset { .. } => {
                self.stretches.push((location, self.committed));
                self.last = LogIndex::ZERO;
            }
            Record::HardState { .. } | Record::Value { .. } => {}
        }
    }

    /// Extends each cut by everything that a later one replaces.
    fn finish(&mut self) {
        let mut lowest = None;
        for (_, index) in self.cuts.iter_mut().rev() {
            let low = lowest.map_or(*index, |low: LogIndex| low.min(*index));
            (*index, lowest) = (low, Some(low));
        }
    }

    fn fate(&self, location: LogLocation, index: LogIndex) -> Fate {
        let later = self.cuts.partition_point(|(cut, _)| *cut <= location);
        if self.cuts.get(later).is_some_and(|&(_, from)| from <= index) {
            return Fate::Replaced;
        }
        let stretch = self.stretches.partition_point(|(end, _)| *end < location);
        let committed = self.stretches.get(stretch).map_or(self.committed, |&(_, index)| index);
        if index <= committed { Fate::Committed } else { Fate::Unknown }
    }
}

/// Runs `coracle ctl wal dump`.
pub(super) fn run(args: &DumpArgs) -> Result<ExitCode, Fatal> {
    let logs = args.target.logs()?;
    let mut damaged = 0;
    for log in &logs.logs {
        let mut examination = log.open()?;
        let groups = groups(log, &mut examination)?;
        let mut goes_on = true;
        let each = &mut |found| match found {
            Found::Record { location, record: Record::Entry { group, entry }, .. }
                if goes_on && args.group.is_none_or(|wanted| wanted == group.get()) =>
            {
                let group_log = groups.get(&group);
                let fate = group_log
                    .map_or(Fate::Unknown, |group_log| group_log.fate(location, entry.index));
                let line = if args.target.json { json_line } else { text_line };
                goes_on = print(&line(log, group, &entry, location, fate));
            }
            Found::Damage(damage) => {
                damaged += 1;
                eprint_line(&format!("damaged, left out: {damage}"));
            }
            _ => {}
        };
        examination.each(each)?;
    }
    Ok(status((damaged > 0).then_some(Exit::DataDamaged)))
}

fn groups(
    log: &Log,
    examination: &mut Examination<'_, RealDisk>,
) -> Result<BTreeMap<GroupId, GroupLog>, Fatal> {
    let mut groups: BTreeMap<GroupId, GroupLog> = BTreeMap::new();
    let each = &mut |found| {
        if let Found::Record { location, record, ends_log } = found {
            groups.entry(record.group()).or_default().take(location, &record, ends_log);
        }
    };
    examination.each(each)?;
    if let Some(identity) = examination.identity() {
        // Damaged parts are skipped; `ctl check` reports them.
        let each = &mut |section: SectionRead<'_>| {
            if let Some(about) = inspect::about(section.bytes) {
                let group_log = groups.entry(section.group).or_default();
                group_log.committed = group_log.committed.max(about.index);
            }
        };
        read_checkpoints(&log.disk, identity, each)?;
    }
    groups.values_mut().for_each(GroupLog::finish);
    Ok(groups)
}

/// The parts of an entry that are shown.
struct Shown {
    kind: &'static str,
    command: String,
    keys: Vec<String>,
    /// Length, and the value if it is short.
    value: Option<(usize, Option<String>)>,
}

fn shown(entry: &Entry) -> Shown {
    let mut shown = Shown { kind: "empty", command: String::new(), keys: Vec::new(), value: None };
    match entry.kind {
        EntryKind::Empty => {}
        EntryKind::Membership => shown.kind = "membership",
        EntryKind::Command => {
            shown.kind = "command";
            match inspect::command(entry.payload.bytes()) {
                Some(described) => {
                    shown.command = described.name;
                    shown.keys = described.keys.into_iter().map(super::readable_key).collect();
                    shown.value = described.value.map(|value| {
                        let short = value.len() <= VALUE_SHOWN_BYTES_MAX;
                        (value.len(), short.then(|| readable(value)))
                    });
                }
                None => shown.command = "?".to_owned(),
            }
        }
    }
    shown
}

fn text_line(
    log: &Log,
    group: GroupId,
    entry: &Entry,
    location: LogLocation,
    fate: Fate,
) -> String {
    let Shown { kind, command, keys, value } = shown(entry);
    let what = if command.is_empty() { kind } else { &command };
    let keys: String = keys.iter().map(|key| format!(" \"{key}\"")).collect();
    let value = match value {
        None => String::new(),
        Some((len, None)) => format!(" {len} bytes"),
        Some((len, Some(text))) => format!(" {len} bytes \"{text}\""),
    };
    let (name, term, index) = (log.name(), entry.term.get(), entry.index.get());
    format!(
        "{name} {group} {term}.{index} {what}{keys}{value} @{}:{} {}\n",
        location.segment(),
        location.offset(),
        fate.name()
    )
}

fn json_line(
    log: &Log,
    group: GroupId,
    entry: &Entry,
    location: LogLocation,
    fate: Fate,
) -> String {
    let Shown { kind, command, keys, value } = shown(entry);
    let mut line = json!({
        "log": log.name(),
        "group": group.get(),
        "term": entry.term.get(),
        "index": entry.index.get(),
        "kind": kind,
        "segment": location.segment(),
        "offset": location.offset(),
        "fate": fate.name(),
    });
    if kind == "command" {
        line["command"] = json!(command);
        line["keys"] = json!(keys);
    }
    if let Some((len, text)) = value {
        line["value_bytes"] = json!(len);
        if let Some(text) = text {
            line["value"] = json!(text);
        }
    }
    format!("{line}\n")
}

fn eprint_line(text: &str) {
    use std::io::Write as _;
    // A closed stderr must not end a dump.
    let _ = writeln!(std::io::stderr(), "{}", coracle_text::printable(text.as_bytes()));
}

#[cfg(test)]
mod tests {
    use coracle_raft::{HardState, LogPosition, Payload, Term};

    use super::*;

    fn entry(term: u64, index: u64) -> Record {
        let (term, index) = (Term::new(term), LogIndex::new(index));
        let entry = Entry { term, index, kind: EntryKind::Empty, payload: Payload::empty() };
        Record::Entry { group: GroupId::new(0), entry }
    }

    fn purge(term: u64, index: u64) -> Record {
        let base = LogPosition { term: Term::new(term), index: LogIndex::new(index) };
        Record::Purge { group: GroupId::new(0), base }
    }

    /// Fates of the entries of a log, in its order.
    fn fates(records: &[(Record, bool)]) -> Vec<Fate> {
        let location = |at: usize| LogLocation::new(1, 4096 + 8 * at as u64);
        let mut group_log = GroupLog::default();
        for (at, (record, ends_log)) in records.iter().enumerate() {
            group_log.take(location(at), record, *ends_log);
        }
        group_log.finish();
        let fate = |(at, (record, _)): (usize, &(Record, bool))| match record {
            Record::Entry { entry, .. } => Some(group_log.fate(location(at), entry.index)),
            _ => None,
        };
        records.iter().enumerate().filter_map(fate).collect()
    }

    /// Overwritten, committed by a purge, and the tail whose fate is unknown.
    #[test]
    fn the_log_tells_what_became_of_entries() {
        use Fate::{Committed, Replaced, Unknown};
        let plain = |record| (record, false);
        let log = [entry(1, 1), entry(1, 2), entry(1, 3), entry(2, 2), purge(1, 1), entry(2, 3)];
        let log = log.map(plain);
        assert_eq!(fates(&log), [Committed, Replaced, Replaced, Unknown, Unknown]);
        let twice = [entry(1, 1), entry(2, 1), entry(3, 1), purge(3, 1)].map(plain);
        assert_eq!(fates(&twice), [Replaced, Replaced, Committed]);
        let log = [
            plain(entry(1, 1)),
            plain(purge(1, 1)),
            plain(entry(1, 2)),
            (purge(5, 9), true),
            plain(entry(5, 10)),
            plain(purge(5, 10)),
        ];
        assert_eq!(fates(&log), [Committed, Unknown, Committed], "a snapshot came between");
        let (hard_state, incarnation) = (HardState::FORGOTTEN, coracle_raft::Incarnation::ZERO);
        let reset = Record::Reset { group: GroupId::new(0), hard_state, incarnation };
        let log =
            [entry(1, 1), purge(1, 1), entry(1, 2), reset, entry(1, 1), entry(1, 2)].map(plain);
        assert_eq!(fates(&log), [Committed, Unknown, Committed, Unknown], "it was built anew");
    }
}
