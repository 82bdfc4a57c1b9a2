//! The format, without a cluster: a stored backup, damage of every kind, and pruning.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use coracle_engine::backup::EntryId;
use coracle_rdb::{
    Consumer, Group, Pending, Record, Stream, StreamEntry, StreamHead, StreamId, Value,
};
use coracle_setup::fatal::{Exit, Fatal};
use proptest::prelude::*;

use crate::catalog::{self, Keep};
use crate::create::draft::Draft;
use crate::format::frames::Objects;
use crate::format::layer::{Layer, LayerWriter, Stored};
use crate::format::manifest::Summary;
use crate::format::part::Part;
use crate::{Backup, Source as _, Target};

const TIME_MS: u64 = 1_000_000_000_000;

fn record(key: &str, value: Value) -> Record {
    let key = key.into();
    Record { database: 0, key, expires_at_ms: None, value, is_first: true, is_last: true }
}

fn string(key: &str, value: &str) -> Record {
    record(key, Value::String(value.into()))
}

/// Every type, a key in two pieces, another database, an expiry, and a value that compresses.
fn all_types() -> Vec<Record> {
    let id = StreamId { ms: 5, sequence: 1 };
    let pending = vec![Pending { id, delivered_at_ms: 7, deliveries: 2 }];
    let consumers = vec![Consumer { name: "c".into(), seen_at_ms: 8, active_at_ms: 7, pending }];
    let stream = Stream {
        entries: vec![StreamEntry { id, fields: vec![("f".into(), "v".into())] }],
        head: StreamHead { last_id: id, max_deleted_id: StreamId::default(), entries_added: 1 },
        groups: vec![Group { name: "g".into(), last_id: id, entries_read: Some(1), consumers }],
    };
    vec![
        string("long", &"ab".repeat(300)),
        Record { database: 15, expires_at_ms: Some(TIME_MS + 9), ..string("session", "7") },
        Record { is_last: false, ..record("list", Value::List(vec!["a".into()])) },
        Record { is_first: false, ..record("list", Value::List(vec!["b".into()])) },
        record("set", Value::Set(vec!["m".into()])),
        record("scores", Value::SortedSet(vec![("m".into(), -1.5)])),
        record("hash", Value::hash(vec![("f".into(), "v".into())])),
        record("stream", Value::Stream(stream)),
    ]
}

fn layer(draft: &mut Draft<'_>, index: u64, records: &[Record]) -> Layer {
    let (mut writer, mut body) = (LayerWriter::default(), Vec::new());
    for record in records {
        let id = EntryId { version: index, digest: record.key.len() as u64 };
        writer.add(id, &Stored::of_record(record, &mut body), &mut draft.writers).unwrap();
    }
    writer.finish(index, &mut draft.writers).unwrap()
}

fn publish(mut draft: Draft<'_>, seconds: u64, part: Part, older: &Objects) {
    let summary =
        Summary { cluster_id: 7, time_ms: TIME_MS + 1000 * seconds, ..Summary::default() };
    draft.publish(summary, (1, &[part]), older).unwrap();
}

/// A full backup, and one in which its first key is replaced and its second has expired.
fn write_two(target: &Target) {
    let mut draft = Draft::of_run(target, 0xa).unwrap();
    let first = layer(&mut draft, 10, &all_types());
    let (keys, bytes, clock) = (first.keys, first.bytes, (500, Some(TIME_MS as i64 - 500)));
    let part = Part { index: 10, clock, keys, bytes, layers: vec![first], ..Part::default() };
    publish(draft, 0, part.clone(), &Objects::new());

    let older = Backup::open(target, None).unwrap().manifest.objects;
    let mut draft = Draft::of_run(target, 0xb).unwrap();
    let layers = vec![part.layers[0].clone(), layer(&mut draft, 20, &[string("long", "new")])];
    let live = draft.writers.lists.append_all(&[0b1111_1110]).unwrap();
    publish(draft, 1, Part { index: 20, clock: (1500, clock.1), layers, live, ..part }, &older);
}

fn read(target: &Target, at_ms: Option<u64>) -> Result<Vec<Record>, Fatal> {
    let (backup, mut records) = (Backup::open(target, at_ms)?, Vec::new());
    backup.verify(&())?;
    backup.read(&(), &mut |record| {
        records.push(record);
        Ok(())
    })?;
    Ok(records)
}

fn second() -> Vec<Record> {
    [&all_types()[2..], &[string("long", "new")]].concat()
}

/// The files of a target, but for its lock.
fn files(dir: &Path) -> Vec<PathBuf> {
    let folders = ["backups", "data"].map(|it| fs::read_dir(dir.join(it)).unwrap());
    let mut files: Vec<_> = folders.into_iter().flatten().map(|it| it.unwrap().path()).collect();
    files.sort();
    files
}

fn prune(target: &Target, keep: Keep) -> Result<usize, Fatal> {
    catalog::prune(target, &target.lock().unwrap(), keep, &[].into())
}

fn with_two() -> (tempfile::TempDir, Target) {
    let dir = tempfile::tempdir().unwrap();
    let target = Target::folder(dir.path());
    write_two(&target);
    (dir, target)
}

/// The stored files are those of format 1, which every later version must read. If what is written
/// changes, they stay, and the format gets a new number. In format 3 only that number differs.
#[test]
fn format_1_is_read_and_written_as_format_3() {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/format-1");
    let stored = Target::folder(&golden);
    assert_eq!(read(&stored, Some(TIME_MS + 999)).unwrap(), all_types());
    assert_eq!(read(&stored, None).unwrap(), second());
    let (dir, _) = with_two();
    let contents = |dir: &Path| {
        let content =
            |path: &PathBuf| (path.file_name().unwrap().to_owned(), fs::read(path).unwrap());
        files(dir).iter().map(content).collect::<Vec<_>>()
    };
    let mut wanted = contents(&golden);
    for (_, bytes) in &mut wanted {
        if let Some(rest) = bytes.strip_prefix(br#"{"format":1,"#) {
            *bytes = [&br#"{"format":3,"#[..], rest].concat();
        }
    }
    assert_eq!(contents(dir.path()), wanted);
}

/// A reader of format 1 would restore a piece of a string as the whole.
#[test]
fn pieces_of_a_string_are_joined_and_have_format_3() {
    let piece = |value, is_first, is_last| Record { is_first, is_last, ..string("k", value) };
    let write = |records: &[Record]| {
        let dir = tempfile::tempdir().unwrap();
        let target = Target::folder(dir.path());
        let mut draft = Draft::new(&target).unwrap();
        let layers = vec![layer(&mut draft, 10, records)];
        publish(
            draft,
            0,
            Part { keys: layers[0].keys, layers, ..Part::default() },
            &Objects::new(),
        );
        let manifest = fs::read_to_string(&files(dir.path())[0]).unwrap();
        assert!(manifest.starts_with(r#"{"format":3,"#), "{manifest}");
        read(&target, None)
    };
    let (first, last) = (piece("ab", true, false), piece("e", false, true));
    let records = [first.clone(), piece("007", false, false), last.clone(), string("next", "1")];
    assert_eq!(write(&records).unwrap(), [string("k", "ab007e"), string("next", "1")]);
    let (start, end) = (all_types()[2].clone(), all_types()[3].clone());
    for mixed in [[first, end], [start, last]] {
        assert_eq!(write(&mixed).unwrap_err().exit, Exit::DataDamaged);
    }
}

/// One of the two backups notices, and neither reads anything else than was written.
#[test]
fn every_changed_byte_and_every_cut_is_noticed() {
    let (dir, target) = with_two();
    let is_noticed = || {
        let results = [(Some(TIME_MS), all_types()), (None, second())].map(|(at, wanted)| {
            read(&target, at).map(|found| assert_eq!(found, wanted)).map_err(|error| error.exit)
        });
        results.iter().any(|it| matches!(it, Err(Exit::DataDamaged | Exit::UnknownFormat)))
    };
    for path in files(dir.path()) {
        let whole = fs::read(&path).unwrap();
        // JSON may end with any space.
        let len = whole.len() - usize::from(path.extension().is_some());
        for at in 0..len {
            let mut bytes = whole.clone();
            bytes[at] ^= 1 << (at % 8);
            for damaged in [&bytes, &whole[..at]].into_iter().take(if at % 16 == 0 { 2 } else { 1 })
            {
                fs::write(&path, damaged).unwrap();
                assert!(is_noticed(), "{}, byte {at}", path.display());
            }
        }
        fs::write(&path, whole).unwrap();
    }
}

#[test]
fn a_newer_format_and_another_cluster_are_refused() {
    let (dir, target) = with_two();
    let owner = |cluster_id| Draft::new(&target).unwrap().check_owner(cluster_id);
    assert_eq!((owner(7), owner(8).unwrap_err().exit), (Ok(()), Exit::WrongIdentity));
    fs::write(&files(dir.path())[1], r#"{"format":99,"anything":"else"}"#).unwrap();
    let error = read(&target, None).unwrap_err();
    assert!(error.cause.contains("format 99"), "{error:?}");
    assert_eq!([error.exit, owner(7).unwrap_err().exit], [Exit::UnknownFormat; 2]);
    assert_eq!(read(&target, Some(TIME_MS)).unwrap(), all_types());
    assert!(
        read(&target, Some(TIME_MS - 1)).unwrap_err().cause.contains("2001-09-09T01:46:40.000Z")
    );
}

#[test]
fn an_unpublished_backup_leaves_nothing_for_long() {
    let (dir, target) = with_two();
    let before = files(dir.path());
    let large = [string("large", &"x".repeat(1000))];
    for is_killed in [false, true] {
        let mut draft = Draft::new(&target).unwrap();
        layer(&mut draft, 30, &large);
        draft.writers.records.flush().unwrap();
        assert_ne!(files(dir.path()), before);
        if is_killed {
            draft.writers.records.stored.clear();
        }
        drop(draft);
        assert_eq!(files(dir.path()) != before, is_killed);
    }
    Draft::new(&target).unwrap().remove_leftovers().unwrap();
    assert_eq!(files(dir.path()), before);
}

#[test]
fn pruning_leaves_what_is_needed_and_what_is_not_ours() {
    let (dir, target) = with_two();
    let foreign = ["data/0000000001-notes", "backups/1-2.json"].map(|it| dir.path().join(it));
    foreign.iter().for_each(|path| fs::write(path, "mine").unwrap());
    assert_eq!(prune(&target, Keep::Age(Duration::from_secs(1))), Ok(0));
    assert_eq!(prune(&target, Keep::Count(1)), Ok(1));
    assert_eq!(read(&target, None).unwrap(), second());

    let mut draft = Draft::new(&target).unwrap();
    let layers = vec![layer(&mut draft, 30, &[string("k", "v")])];
    publish(draft, 5, Part { keys: 1, layers, ..Part::default() }, &Objects::new());
    assert_eq!(prune(&target, Keep::Age(Duration::from_secs(3))), Ok(1));
    assert_eq!(read(&target, None).unwrap(), [string("k", "v")]);
    assert_eq!(files(dir.path()).len(), foreign.len() + 3);
}

/// Publishes a third backup with one key, and takes its manifest away as if it were on its way.
fn late_manifest(dir: &Path, target: &Target, seconds: u64) -> (PathBuf, Vec<u8>) {
    let mut draft = Draft::new(target).unwrap();
    let layers = vec![layer(&mut draft, 30, &[string("late", "v")])];
    publish(draft, seconds, Part { keys: 1, layers, ..Part::default() }, &Objects::new());
    let path = dir.join(catalog::choose(target, None).unwrap().manifest());
    let bytes = fs::read(&path).unwrap();
    fs::remove_file(&path).unwrap();
    (path, bytes)
}

#[test]
fn the_late_manifest_of_a_revoked_run_does_not_count() {
    let (dir, target) = with_two();
    let (path, bytes) = late_manifest(dir.path(), &target, 9);
    Draft::new(&target).unwrap().remove_leftovers().unwrap();
    fs::write(&path, bytes).unwrap();
    assert_eq!(prune(&target, Keep::Count(1)), Ok(1));
    assert_eq!(read(&target, None).unwrap(), second());
    Draft::new(&target).unwrap().remove_leftovers().unwrap();
    assert!(!path.exists());
}

/// Earlier versions revoke nothing.
#[test]
fn a_second_manifest_of_one_number_costs_no_backup_its_objects() {
    for (seconds, keep) in [(2, 3), (2, 2), (4, 3), (4, 2)] {
        let (dir, target) = with_two();
        let (path, bytes) = late_manifest(dir.path(), &target, seconds);
        let mut draft = Draft::new(&target).unwrap();
        let layers = vec![layer(&mut draft, 30, &[string("k", "v")])];
        let part = Part { keys: 1, layers, ..Part::default() };
        publish(draft, 3, part.clone(), &Objects::new());
        let older = Backup::open(&target, None).unwrap().manifest.objects;
        publish(Draft::new(&target).unwrap(), 5, part, &older);
        fs::write(&path, bytes).unwrap();
        assert_eq!(prune(&target, Keep::Count(keep)), Ok(2));
        for name in catalog::list(&target).unwrap() {
            Backup::named(&target, name).unwrap().verify(&()).unwrap();
        }
    }
}

#[test]
fn a_backup_whose_objects_are_gone_is_withdrawn() {
    let (dir, target) = with_two();
    let (before, mut draft) = (files(dir.path()), Draft::new(&target).unwrap());
    let layers = vec![layer(&mut draft, 30, &[string("k", "v")])];
    draft.writers.records.flush().unwrap();
    fs::remove_file(files(dir.path()).iter().find(|it| !before.contains(it)).unwrap()).unwrap();
    let parts = [Part { keys: 1, layers, ..Part::default() }];
    let error = draft.publish(Summary::default(), (1, &parts), &Objects::new()).unwrap_err();
    assert!(error.what.contains("withdrawn") && error.cause.contains("missing"), "{error}");
    assert_eq!(read(&target, None).unwrap(), second());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// A right checksum does not make a frame trustworthy.
    #[test]
    fn no_content_panics(
        bytes in prop::collection::vec(prop_oneof![0u8..8, any::<u8>()], 1..40),
        keys in prop_oneof![0u64..3, Just(u64::MAX)],
    ) {
        let dir = tempfile::tempdir().unwrap();
        let target = Target::folder(dir.path());
        let mut draft = Draft::new(&target).unwrap();
        let frames = draft.writers.lists.append_all(&bytes).unwrap();
        let (ids, records) = (frames.clone(), frames.clone());
        let layers = vec![Layer { keys, ids, records, ..Layer::default() }];
        publish(draft, 0, Part { keys, layers, live: frames, ..Part::default() }, &Objects::new());
        let backup = Backup::open(&target, None).unwrap();
        let _ = (backup.verify(&()), backup.read(&(), &mut |_| Ok(())));
    }
}
