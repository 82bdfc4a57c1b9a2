//! Recovery from records and sections that are made by hand.

use coracle_raft::{Entry, EntryKind, LogIndex, NodeId, Payload, Term};

use super::*;
use crate::testing::{addr, map_of};

fn entry(index: u64, term: u64) -> Record {
    let entry = Entry {
        term: Term::new(term),
        index: LogIndex::new(index),
        kind: EntryKind::Empty,
        payload: Payload::empty(),
    };
    Record::Entry { group: GroupId::new(0), entry }
}

fn purge(index: u64, term: u64) -> Record {
    Record::Purge { group: GroupId::new(0), base: position(index, term) }
}

fn position(index: u64, term: u64) -> LogPosition {
    LogPosition { term: Term::new(term), index: LogIndex::new(index) }
}

fn recover(records: impl IntoIterator<Item = Record>) -> Recovered {
    let mut recovery = Recovery::new(map_of(1, 1, 1, 1), addr(1, 0));
    let location = |n: usize| LogLocation::new(1, n as u64 * 8);
    records.into_iter().enumerate().for_each(|(n, record)| recovery.record(location(n), record));
    let map = recovery.map.clone();
    recovery.take((GroupId::new(0), &map), false, &RandomState::with_seeds(1, 2, 3, 4)).0
}

fn runs(recovered: &Recovered) -> Vec<(u64, u64)> {
    recovered.runs.iter().map(|run| (run.index.get(), run.term.get())).collect()
}

/// An entry replaces whatever was at its index and after it.
#[test]
fn later_entries_replace_earlier_ones() {
    let recovered =
        recover([entry(1, 1), entry(2, 1), entry(3, 1), entry(4, 2), entry(2, 3), entry(3, 3)]);
    assert_eq!(runs(&recovered), [(1, 1), (2, 3)]);
    assert_eq!(recovered.last, LogIndex::new(3));
    let terms: Vec<_> = recovered.tail.iter().map(|entry| entry.term.get()).collect();
    assert_eq!(terms, [1, 3, 3]);
}

/// A purge cuts inside a run, at its end, and past the log; a mismatch replaces the log.
#[test]
fn purges_move_the_base() {
    let log = || [entry(1, 1), entry(2, 1), entry(3, 1), entry(4, 2), entry(5, 2)];
    type Case = (Record, &'static [(u64, u64)], u64);
    let cases: &[Case] = &[
        (purge(2, 1), &[(3, 1), (4, 2)], 5),
        (purge(3, 1), &[(4, 2)], 5),
        (purge(4, 2), &[(5, 2)], 5),
        (purge(5, 2), &[], 5),
        (purge(9, 4), &[], 9),
        (purge(4, 3), &[], 4),
    ];
    for (record, want, last) in cases {
        let recovered = recover(log().into_iter().chain([record.clone()]));
        assert_eq!(runs(&recovered), *want, "{record:?}");
        assert_eq!(recovered.last, LogIndex::new(*last), "{record:?}");
        let first = recovered.tail.first().map(|entry| entry.index);
        assert_eq!(first, want.first().map(|&(index, _)| LogIndex::new(index)), "{record:?}");
    }
}

/// A snapshot has replaced entries, of which those before its base are gone with their segment
/// and those after it are not: they are no part of the log either.
#[test]
fn a_snapshot_replaces_what_follows_it_too() {
    let replaced = recover([entry(7, 2), entry(8, 2), purge(6, 3)]);
    assert_eq!((runs(&replaced), replaced.last), (vec![], LogIndex::new(6)));
    let kept = recover([entry(7, 3), entry(8, 4), purge(6, 3)]);
    assert_eq!((runs(&kept), kept.last), (vec![(7, 3), (8, 4)], LogIndex::new(8)));
}

/// Old segments go one by one: entries missing before a later base are no damage; entries
/// missing after it are.
#[test]
fn gaps_before_the_base_are_healed_by_it() {
    let gap = [purge(2, 1), entry(3, 1), entry(7, 1), entry(8, 2)];
    let damaged = |records: Vec<Record>| {
        let mut recovery = Recovery::new(map_of(1, 1, 1, 1), addr(1, 0));
        let location = |n: usize| LogLocation::new(1, n as u64 * 8);
        records
            .into_iter()
            .enumerate()
            .for_each(|(n, record)| recovery.record(location(n), record));
        recovery.damaged().remove(&GroupId::new(0)).unwrap_or_default()
    };
    let why = damaged(gap.to_vec());
    assert_eq!(why, "entries between 2 and 7 are missing");
    let healed: Vec<Record> = gap.into_iter().chain([purge(7, 1)]).collect();
    let why = damaged(healed.clone());
    assert_eq!(why, "bucket 0 has no snapshot at or after 7");
    assert_eq!(runs(&recover(healed)), [(8, 2)]);
}

/// A bucket that was snapshotted after the base shows that the log is committed up to there,
/// if the log holds the same entry.
#[test]
fn snapshots_show_what_is_committed() {
    let map = map_of(1, 1, 1, 1);
    let hasher = RandomState::with_seeds(1, 2, 3, 4);
    let group = GroupId::new(0);
    for (at, want) in [(position(3, 1), 3), (position(3, 2), 0), (position(9, 2), 0)] {
        let mut bucket = Bucket::new(BucketId(0), &map, hasher.clone());
        let cache = crate::values::cache::Cache::new(0, hasher.clone());
        let mut reader = crate::snapshot::pieces::SnapshotReader::new(&mut bucket, at, 0.into());
        while reader.fill(&mut bucket, 1) == crate::store::Part::More {}
        let (end, whole) = reader.next(1, &cache).unwrap();
        assert!(whole, "it is empty");
        let state = [reader.begin.encode(), end];
        let state = state.map(|payload| Record::State { group, payload });
        let log = [entry(1, 1), entry(2, 1), entry(3, 1), entry(4, 2)];
        let recovered = recover(log.into_iter().chain(state));
        assert_eq!(recovered.commit, LogIndex::new(want), "{at:?}");
        assert_eq!(recovered.applied, LogIndex::new(want), "{at:?}: the only bucket holds it");
    }
}

/// Buckets from checkpoints once had fixed seeds, so after a restart keys could be made to collide.
#[test]
fn recovered_keys_are_hashed_by_the_seed() {
    let group = GroupId::new(0);
    let hash_with = |seed| {
        let mut recovery = Recovery::new(map_of(1, 1, 1, 1), addr(1, 0)).with_seed(seed);
        let (at, clock) = (position(7, 1), 0.into());
        let about = About { group, bucket: BucketId(0), at, clock, values_from: 1 };
        recovery.section(1, &section::SectionDraft::new(about).encode(), &|| ());
        let found = recovery.groups.get(&group).and_then(|it| it.buckets.get(&BucketId(0)));
        found.expect("a bucket").bucket.hasher.hash_one(b"key")
    };
    assert_eq!(hash_with(1), hash_with(1));
    assert_ne!(hash_with(1), hash_with(2));
}

/// The log before a checkpoint may go only once another one holds the bucket as well.
#[test]
fn one_checkpoint_alone_is_no_reason_to_forget_the_log() {
    let (map, group) = (map_of(1, 1, 1, 1), GroupId::new(0));
    let mut recovery = Recovery::new(map, addr(1, 0));
    for (file, index, fallback) in [(9, 70, 0), (8, 50, 50)] {
        let about = About {
            group,
            bucket: BucketId(0),
            at: position(index, 1),
            clock: 0.into(),
            values_from: 1,
        };
        recovery.section(file, &section::SectionDraft::new(about).encode(), &|| ());
        let found = recovery.groups.get(&group).and_then(|it| it.buckets.get(&BucketId(0)));
        let snapshots = &found.expect("a bucket").snapshots;
        let (older, newer) = (snapshots.fallback(), snapshots.newer.index);
        assert_eq!((older.get(), newer.get()), (fallback, 70));
    }
}

/// What is lost leaves its position, and the entries behind it are kept in memory; but what
/// an earlier log had there is gone as ever.
#[test]
fn lost_entries_keep_their_positions() {
    let group = GroupId::new(0);
    // Index, term, whether it is lost; then runs, the last entry, and what is in memory.
    type Log = &'static [(u64, u64, bool)];
    type Case = (Log, &'static [(u64, u64)], u64, &'static [u64]);
    let cases: &[Case] = &[
        (&[(1, 1, false), (2, 1, true), (3, 1, false)], &[(1, 1)], 3, &[3]),
        (&[(1, 1, false), (2, 1, false), (3, 2, true)], &[(1, 1), (3, 2)], 3, &[]),
        (&[(1, 1, true), (2, 1, true), (3, 1, true)], &[(1, 1)], 3, &[]),
        (&[(1, 1, false), (2, 1, true), (2, 3, false)], &[(1, 1), (2, 3)], 2, &[2]),
        (&[(1, 1, false), (2, 1, false), (3, 1, false), (2, 2, true)], &[(1, 1), (2, 2)], 2, &[]),
    ];
    for (log, want, last, tail) in cases {
        let mut recovery = Recovery::new(map_of(1, 1, 1, 1), addr(1, 0));
        for (n, &(index, term, is_missing)) in log.iter().enumerate() {
            let location = LogLocation::new(1, n as u64 * 8);
            match is_missing {
                true => recovery.lost(location, group, position(index, term)),
                false => recovery.record(location, entry(index, term)),
            }
        }
        assert_eq!((recovery.damaged().len(), recovery.ignored()), (0, 0), "{log:?}");
        let hasher = RandomState::with_seeds(1, 2, 3, 4);
        let map = recovery.map.clone();
        let (recovered, state) = recovery.take((group, &map), false, &hasher);
        assert_eq!(runs(&recovered), *want, "{log:?}");
        assert_eq!(recovered.last, LogIndex::new(*last), "{log:?}");
        let kept: Vec<_> = recovered.tail.iter().map(|entry| entry.index.get()).collect();
        assert_eq!(kept, *tail, "{log:?}");
        let newest = recovered.runs.last().map_or(0, |run| run.term.get());
        assert!(state.entry_locations.get(position(*last, newest)).is_some(), "{log:?}");
        coracle_raft::Raft::new(coracle_raft::Config::new(NodeId::new(1), 1), recovered);
    }
}

/// Memory at the start is bounded; what is left out is loaded on demand.
#[test]
fn only_the_tail_is_kept() {
    let payload = Payload::new(vec![0; 1 << 20], 0);
    let big = (1..=80).map(|index| Record::Entry {
        group: GroupId::new(0),
        entry: Entry {
            term: Term::new(1),
            index: LogIndex::new(index),
            kind: EntryKind::Command,
            payload: payload.clone(),
        },
    });
    let recovered = recover(big);
    assert_eq!(recovered.last, LogIndex::new(80));
    let bytes: usize = recovered.tail.iter().map(Entry::size_bytes).sum();
    assert!(bytes <= TAIL_BYTES_TOTAL, "{bytes}");
    assert_eq!(recovered.tail.last().map(|entry| entry.index), Some(LogIndex::new(80)));
    assert_eq!(runs(&recovered), [(1, 1)]);
}

/// A leader that has just restarted may send a snapshot of less than the predecessor had applied.
#[test]
fn a_snapshot_that_fills_a_replica_beats_a_later_section_of_its_predecessor() {
    let (map, group, bucket) = (map_of(3, 1, 1, 1), GroupId::new(0), BucketId(0));
    let hasher = RandomState::with_seeds(1, 2, 3, 4);
    for incarnation in [0, 10].map(Incarnation::new) {
        let mut recovery = Recovery::new(map.clone(), addr(1, 0));
        let about = About { group, bucket, at: position(70, 1), clock: 0.into(), values_from: 1 };
        recovery.section(9, &section::SectionDraft::new(about).encode(), &|| ());
        recovery.incarnation(group, incarnation);
        let mut content = Bucket::new(bucket, &map, hasher.clone());
        let mut reader =
            crate::snapshot::pieces::SnapshotReader::new(&mut content, position(50, 1), 0.into());
        while reader.fill(&mut content, 1) == crate::store::Part::More {}
        let (end, _) =
            reader.next(1, &crate::values::cache::Cache::new(0, hasher.clone())).unwrap();
        let state = [reader.begin.encode(), end].map(|payload| Record::State { group, payload });
        let hard_state = HardState { term: Term::new(2), ..HardState::FORGOTTEN };
        for record in
            [purge(50, 1), Record::HardState { group, hard_state }].into_iter().chain(state)
        {
            recovery.record(LogLocation::new(1, 8), record);
        }
        recovery.log_ends_in(1);
        assert_eq!((recovery.sections_in_use().count(), recovery.damaged().len()), (0, 0));
    }
}
