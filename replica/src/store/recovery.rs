//! Crash recovery: rebuilds Raft's state from a directory. Nothing is written until all checks have
//! passed.

use std::path::Path;

use coracle_raft::{
    Entry, EntryKind, HardState, LogIndex, LogPosition, Membership, NodeId, Record, Recovered,
};
use coracle_wal::{
    Brief, Identity, OpenError, RealDisk, RecoverError, RecoveryReport, Visitor, Wal,
};

use super::directory::{Directory, LOG, MEMBER, SNAPSHOT};
use super::file::sync_parent;
use super::snapshot::Snapshot;
use super::state::State;
use crate::error::Failure;
use crate::machine::StateMachine;
use crate::options::{Members, Options};
use crate::protocol::{Content, Founding, first_membership};

/// The state recovered from a directory.
pub(crate) struct Found {
    pub(crate) founding: Option<Founding>,
    pub(crate) recovered: Recovered,
    pub(crate) addresses: Members,
    pub(crate) snapshot_bytes: u64,
}

/// Checks the directory without changing it, and reads its snapshot into `state`.
pub(crate) fn inspect<S: StateMachine>(
    directory: &Directory,
    options: &Options,
    state: &State<S>,
) -> Result<Found, Failure> {
    let founding = directory.founding(options)?;
    let (log, mut replay) = (directory.path(LOG), Replay::default());
    if directory.has(LOG)? {
        let (disk, identity) = (RealDisk::read_only(&log), Some(identity(options)));
        let report = coracle_wal::inspect(&disk, identity, &mut |_, record| replay.take(record));
        check(&log, &report.map_err(|error| explain(&log, error))?)?;
    }
    let has_snapshot = directory.has(SNAPSHOT)?;
    let Some(Founding { group, founders }) = &founding else {
        if has_snapshot || replay.hard_state.is_some_and(|state| state.term.get() > 0) {
            return Err(Failure::damaged(&directory.path(MEMBER), "it is missing"));
        }
        let membership = first_membership(&options.members);
        let recovered =
            Recovered { hard_state: HardState::FORGOTTEN, membership, ..Recovered::default() };
        return Ok(Found { founding, recovered, addresses: Members::new(), snapshot_bytes: 0 });
    };
    let first = replay.runs.first().map(|run| run.index);
    if replay.hard_state.is_none() || first.is_some_and(|at| at != replay.base.index.next()) {
        return Err(Failure::damaged(&log, "segments are missing"));
    }
    let path = directory.path(SNAPSHOT);
    let snapshot = has_snapshot.then(|| Snapshot::open(&path, *group)).transpose()?;
    let (base, membership, mut addresses) = match snapshot.as_ref().map(|it| it.header.clone()) {
        Some(header) => (header.last, header.membership, header.addresses),
        None => (LogPosition::default(), first_membership(founders), founders.clone()),
    };
    if base.index < replay.base.index {
        return Err(Failure::damaged(&path, "it is missing, or older than the start of the log"));
    }
    if let Some(snapshot) = &snapshot {
        state.restore(snapshot)?;
    }
    addresses.append(&mut replay.addresses);
    let snapshot_bytes = snapshot.map_or(0, |snapshot| snapshot.content.bytes);
    Ok(Found { founding, recovered: replay.after(base, membership), addresses, snapshot_bytes })
}

/// Opens the log of an inspected directory for writing.
pub(crate) fn open_log(directory: &Directory, options: &Options) -> Result<Wal<RealDisk>, Failure> {
    directory.remove_drafts();
    let log = directory.path(LOG);
    let disk = match RealDisk::open(&log, true) {
        Err(OpenError::DirectRefused { .. }) => RealDisk::open(&log, false),
        disk => disk,
    };
    let disk = disk.map_err(|error| Failure::system("open the log", error))?;
    sync_parent(&log).map_err(|error| Failure::file(&log, error))?;
    let options = coracle_wal::Options {
        identity: identity(options),
        segment_bytes: options.segment_bytes,
        batch_bytes_max: (options.segment_bytes / 2).min(1 << 20) as usize,
        groups_max: 1,
        ..coracle_wal::Options::default()
    };
    let opened = coracle_wal::recover(disk, options, &mut Skip);
    let (wal, report) = opened.map_err(|error| explain(&log, error))?;
    check(&log, &report).map(|()| wal)
}

fn identity(options: &Options) -> Identity {
    let hash = hmac_sha256::Hash::hash(options.cluster.as_bytes());
    let cluster = u128::from_le_bytes(*hash.first_chunk().expect("a hash has 32 bytes"));
    Identity { cluster, node: NodeId::new(options.id), core: 0 }
}

fn check(log: &Path, report: &RecoveryReport) -> Result<(), Failure> {
    let lost = report.lost_entries.values().flatten().map(|entry| &entry.damage);
    match report.damaged.values().flatten().chain(&report.unattributed).chain(lost).next() {
        Some(damage) => Err(Failure::damaged(log, damage)),
        None => Ok(()),
    }
}

fn explain(log: &Path, error: RecoverError) -> Failure {
    match error {
        RecoverError::Identity { file, found, .. } => {
            Failure::Foreign { path: file.into(), owner: found.to_string() }
        }
        RecoverError::Version { file, found, known } => {
            Failure::Format { path: file.into(), found, known }
        }
        RecoverError::Gap { .. } | RecoverError::Misplaced { .. } => Failure::damaged(log, error),
        _ => Failure::system("open the log", error),
    }
}

/// A visitor that skips all records, which saves reading them again.
struct Skip;

impl Visitor for Skip {
    fn record(&mut self, _: coracle_raft::LogLocation, _: Record) {}

    fn brief(&mut self, _: &Brief) -> bool {
        true
    }

    fn lost(&mut self, _: coracle_raft::LogLocation, _: coracle_raft::GroupId, _: LogPosition) {}
}

/// Log metadata collected during replay. Commands are read later, when they are applied.
#[derive(Default)]
struct Replay {
    hard_state: Option<HardState>,
    base: LogPosition,
    runs: Vec<LogPosition>,
    last: LogIndex,
    memberships: Vec<Entry>,
    addresses: Members,
}

impl Replay {
    fn take(&mut self, record: Record) {
        match record {
            Record::HardState { hard_state, .. } => self.hard_state = Some(hard_state),
            Record::Purge { base, .. } => (self.base, self.last) = (base, base.index),
            Record::Entry { entry, .. } => self.append(entry),
            Record::State { .. } | Record::Value { .. } | Record::Reset { .. } => {}
        }
    }

    fn append(&mut self, entry: Entry) {
        if entry.index != self.last.next() {
            // What comes before a gap is of no use.
            self.truncate(if entry.index > self.last { LogIndex::ZERO } else { entry.index });
        }
        if self.runs.last().is_none_or(|run| run.term != entry.term) {
            self.runs.push(entry.position());
        }
        self.last = entry.index;
        if let Some(Content::Addresses(addresses)) = Content::of(&entry) {
            self.addresses.extend(addresses);
        } else if entry.kind == EntryKind::Membership {
            self.memberships.push(entry);
        }
    }

    fn truncate(&mut self, from: LogIndex) {
        self.runs.retain(|run| run.index < from);
        self.memberships.retain(|entry| entry.index < from);
    }

    fn position(&self, index: LogIndex) -> Option<LogPosition> {
        let run = self.runs.iter().rfind(|run| run.index <= index).unwrap_or(&self.base);
        (index <= self.last).then_some(LogPosition { term: run.term, index })
    }

    /// Raft's state for the log after the snapshot at `base`. A crash may have come between
    /// installing the snapshot and purging a log that conflicts with it: then all entries are
    /// discarded (Raft paper §7).
    fn after(mut self, base: LogPosition, membership: Membership) -> Recovered {
        if self.position(base.index) != Some(base) {
            self.truncate(LogIndex::ZERO);
            self.last = base.index;
        }
        let first = base.index.next();
        let later = self.runs.iter().copied().filter(|run| run.index > first);
        let runs = self.position(first).into_iter().chain(later).collect();
        self.memberships.retain(|entry| entry.index >= first);
        let Self { hard_state, last, memberships, .. } = self;
        let hard_state = hard_state.unwrap_or_default();
        Recovered { hard_state, base, membership, runs, last, memberships, ..Recovered::default() }
    }
}

#[cfg(test)]
mod tests {
    use coracle_raft::{Payload, Term};

    use super::*;

    fn at((term, index): (u64, u64)) -> LogPosition {
        LogPosition { term: Term::new(term), index: LogIndex::new(index) }
    }

    #[test]
    fn entries_after_a_snapshot_count_only_if_the_log_agrees_with_it() {
        let cases = [
            ("no snapshot", (0, 0), vec![(1, 1), (3, 3)], 4),
            ("inside a term", (1, 1), vec![(1, 2), (3, 3)], 4),
            ("between terms", (1, 2), vec![(3, 3)], 4),
            ("at the end", (3, 4), vec![], 4),
            ("another term", (4, 3), vec![], 3),
            ("past the end", (3, 9), vec![], 9),
        ];
        for (name, base, runs, last) in cases {
            let mut replay = Replay::default();
            for position in [(1, 1), (1, 2), (1, 3), (2, 4), (2, 5), (3, 3), (3, 4)] {
                let (LogPosition { term, index }, kind) = (at(position), EntryKind::Membership);
                replay.append(Entry { term, index, kind, payload: Payload::empty() });
            }
            let found = replay.after(at(base), Membership::default());
            assert_eq!(found.runs, runs.into_iter().map(at).collect::<Vec<_>>(), "{name}");
            assert_eq!(found.last.get(), last, "{name}");
            assert_eq!(found.memberships.len() as u64, last - base.1, "{name}");
        }
    }
}
