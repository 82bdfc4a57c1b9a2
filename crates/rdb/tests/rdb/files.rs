//! Reading and writing dump files.

use std::io::ErrorKind;

use coracle_rdb::{
    Consumer, DisputedForm, Entry, Group, Needs, Outline, Pending, Reader, Record, Stream,
    StreamEntry, StreamHead, Unsupported, Value, Version, Writer, payload,
};
use proptest::prelude::*;

use crate::payloads::value;
use crate::samples::{self, events, file, id, keyed, pairs};

/// Everything that a file can have between its keys, and three keys.
pub(crate) const OPCODES: &[u8] = b"\xFA\x09redis-ver\x058.8.0\xFA\x04bits\xC0\x40\
    \xF5\x04code\xF7\x81\x45\xE2\x52\x38\xDF\x91\x2C\x03\x02\x01\x00\
    \xFE\x03\xFB\x02\x02\xF4\x01\x02\x02\
    \xFC\x07\0\0\0\0\0\0\0\xF8\x41\x00\xF3\x01name\x02\x05\x00\x00\x01k\x01a\
    \xFD\x02\0\0\0\xF9\xFF\x00\x01k\x01b\
    \xFC\x09\0\0\0\0\0\0\0\x02\x05empty\x00\
    \xFE\x40\x40\x00\x01k\x01c";

fn record(value: Value) -> Record {
    let key = b"k".to_vec();
    Record { database: 0, key, expires_at_ms: None, value, is_first: true, is_last: true }
}

fn write(records: &[Record], version: Version) -> (Vec<u8>, Needs) {
    write_in(records, version, DisputedForm::New)
}

fn write_in(records: &[Record], version: Version, form: DisputedForm) -> (Vec<u8>, Needs) {
    let (mut bytes, mut outline) = (Vec::new(), Outline::default());
    records.iter().for_each(|record| outline.add(record));
    let needs = outline.needs();
    let mut writer = Writer::outlined(&mut bytes, version, form, outline);
    records.iter().for_each(|record| writer.write(record).unwrap());
    writer.finish().unwrap();
    (bytes, needs)
}

fn records(file: &[u8]) -> Vec<Record> {
    let record = |event| match event {
        Entry::Record(record) => record,
        other => panic!("{other:?}"),
    };
    events(file).unwrap().into_iter().map(record).collect()
}

#[test]
fn every_encoding_is_read_and_what_it_loses_follows_it() {
    for sample in samples::all() {
        let key = Some((0, b"k".to_vec()));
        let loss = sample.loss.map(|what| Entry::Unsupported { what, key });
        let want = sample.value.map(record).map(Entry::Record).into_iter().chain(loss);
        let got = events(&file(&keyed(&sample.body), sample.version));
        assert_eq!(got.unwrap(), Vec::from_iter(want), "{}", sample.name);
    }
}

#[test]
fn a_field_that_had_expired_before_the_dump_does_not_come_back() {
    for sample in samples::all().iter().filter(|it| it.name == "expiring fields") {
        let at = |seconds: &[u8]| {
            file(&[b"\xFA\x05ctime\xC0", seconds, &keyed(&sample.body)].concat(), sample.version)
        };
        assert_eq!(records(&at(&[9])), [record(Value::Hash(pairs("a 1"), vec![0]))]);
        assert_eq!(records(&at(&[8])), [record(sample.value.clone().unwrap())]);
    }
}

#[test]
fn opcodes_apply_to_the_next_key_or_are_reported() {
    let string = |database, expires_at_ms, text: &str| {
        Entry::Record(Record { database, expires_at_ms, ..record(Value::String(text.into())) })
    };
    let want = [
        Entry::Library(b"code".into()),
        Entry::Unsupported { what: Unsupported::ModuleData("ReJSON-RL".into()), key: None },
        string(3, Some(7), "a"),
        Entry::Unsupported { what: Unsupported::KeyMetadata, key: Some((3, b"k".into())) },
        string(3, Some(2000), "b"),
        string(64, None, "c"),
    ];
    let bytes = file(OPCODES, 14);
    assert_eq!(events(&bytes).unwrap(), want);
    let mut reader = Reader::new(&bytes[..], bytes.len() as u64).unwrap();
    while reader.next_entry().unwrap().is_some() {}
    assert_eq!((reader.server(), reader.version()), (Some("Redis 8.8.0"), 14));
    assert_eq!(reader.offset(), bytes.len() as u64);
    assert_eq!(reader.checksum().unwrap().to_le_bytes(), bytes[bytes.len() - 8..]);
}

#[test]
fn a_checksum_may_be_zero_or_in_old_versions_absent() {
    for bytes in
        [&b"REDIS0009\x00\x01k\x01a\xFF\0\0\0\0\0\0\0\0"[..], b"REDIS0004\x00\x01k\x01a\xFF"]
    {
        assert_eq!(records(bytes), [record(Value::String(b"a".into()))]);
    }
}

#[test]
fn bad_files_are_refused_with_their_reason() {
    let good = file(b"\x00\x01k\x01a", 9);
    let cases: &[(&[u8], &str)] = &[
        (b"", "it is empty"),
        (b"REDIS", "not an RDB file"),
        (b"\x1F\x8B\x08\0\0\0\0\0\0\x03", "gzip"),
        (b"*2\r\n$6\r\nSELECT\r\n", "append-only file"),
        (b"file appendonly.aof.1.base.rdb", "manifest"),
        (&[&good[..], b"*1\r\n"].concat(), "commands behind the dump"),
        (&[&good[..], &good].concat(), "bytes follow the end"),
        (&[&good[..13], b"b", &good[14..]].concat(), "checksum is wrong"),
        (&file(b"", 16), "version 16 is newer"),
        (&file(b"", 82), "version 82 is newer"),
        (&file(b"\x00\x01k\x81\x7F\0\0\0\0\0\0\0", 9), "but only 9 do"),
        (&file(b"\xF3", 80), "slot migration"),
        (&file(b"\x18\x01k", 80), "RDB type 24"),
        (&file(b"\xF2", 15), "RDB type 242"),
    ];
    for (bytes, want) in cases {
        let text = events(bytes).expect_err(want).to_string();
        assert!(text.contains(want), "{bytes:?}: {text}");
    }
}

/// Collections that need several pieces, for each reason.
fn large_values() -> Vec<Value> {
    let short = || (0..20_000).map(|it: u32| it.to_string().into_bytes());
    let entry = |ms| StreamEntry { id: id(ms, 0), fields: vec![(b"f".into(), vec![1; 1000])] };
    let consumer = |name: &str, ids: std::ops::Range<u64>| {
        let pending = ids.map(|ms| Pending { id: id(ms, 0), delivered_at_ms: 5, deliveries: ms });
        Consumer { name: name.into(), seen_at_ms: 2, active_at_ms: 1, pending: pending.collect() }
    };
    let group = |name: Vec<u8>, consumers| Group {
        name,
        last_id: id(9, 0),
        entries_read: Some(9),
        consumers,
    };
    let groups = vec![
        group(b"a".into(), vec![consumer("x", 9..20_000), consumer("y", 1..9)]),
        group(b"b".into(), vec![consumer("y", 1..2), consumer(&"z".repeat(300_000), 0..0)]),
        group(vec![b'c'; 300_000], Vec::new()),
    ];
    let head = StreamHead { last_id: id(900, 0), max_deleted_id: id(700, 0), entries_added: 900 };
    vec![
        Value::List(vec![vec![1; 10], vec![2; 300_000], vec![3; 10]]),
        Value::Set(short().collect()),
        Value::SortedSet(short().map(|member| (member, 0.5)).collect()),
        Value::hash(short().map(|field| (field, vec![4; 20])).collect()),
        Value::Stream(Stream { entries: (1..600).map(entry).collect(), head, groups }),
    ]
}

#[test]
fn large_collections_come_in_pieces_that_make_the_same_value() {
    for value in large_values() {
        let pieces = records(&write(&[record(value.clone())], Version::V11).0);
        assert!(pieces.len() > 1);
        for (index, piece) in pieces.iter().enumerate() {
            assert_eq!((piece.is_first, piece.is_last), (index == 0, index + 1 == pieces.len()));
            let encoded = payload::encode(&piece.value);
            assert!(encoded.len() < 700_000, "{}", encoded.len());
            assert!(payload::decode(&encoded, 310_000).unwrap() == piece.value);
        }
        // Between header and key on one side, and the end on the other, a file has a body.
        let joined = write(&pieces, Version::V11).0;
        let body = [&joined[11..12], &joined[14..joined.len() - 9]].concat();
        assert!(payload::decode_body(&body, usize::MAX).unwrap() == value);
        assert!(records(&joined) == pieces);
    }
}

#[test]
fn a_version_drops_only_what_the_outline_has_counted() {
    let new = [record(Value::Stream(samples::stream(21)))];
    let all = Needs { stream_counters: 1, group_counters: 1, active_times: 1, ..Needs::default() };
    let cases = [
        (Version::V9, b"REDIS0009\xFE\x00\x0F", Needs::default()),
        (Version::V10, b"REDIS0010\xFE\x00\x13", Needs { active_times: 0, ..all }),
        (Version::V11, b"REDIS0011\xFE\x00\x15", all),
        (Version::V12, b"REDIS0012\xFE\x00\x15", all),
        (Version::V80, b"VALKEY080\xFE\x00\x15", all),
    ];
    for (version, start, kept) in cases {
        let (bytes, needs) = write(&new, version);
        assert!(bytes.starts_with(start) && needs == all, "{version:?}: {needs:?}");
        assert_eq!(records(&bytes), [record(Value::Stream(samples::stream(start[11])))]);
        assert_eq!(write(&records(&bytes), version), (bytes, kept));
    }
}

#[test]
fn both_forms_of_a_disputed_length_are_written_and_read() {
    let cases: [(_, _, &[u8]); _] = [
        (16_378, DisputedForm::Old, b"x\x00\xFF\xFF\x04"),
        (16_378, DisputedForm::New, b"x\x7F\xFF\x04"),
        (2_097_146, DisputedForm::Old, b"x\x00\xFF\xFF\xFF\x04"),
        (2_097_146, DisputedForm::New, b"x\x7F\xFF\xFF\x04"),
    ];
    for (len, form, end) in cases {
        let entry = StreamEntry { id: id(1, 1), fields: vec![(b"f".into(), vec![b'x'; len])] };
        let head = StreamHead { last_id: entry.id, entries_added: 1, ..StreamHead::default() };
        let want = [record(Value::Stream(Stream { entries: vec![entry], head, groups: vec![] }))];
        let (bytes, needs) = write_in(&want, Version::V11, form);
        assert_eq!(needs, Needs { disputed_entries: 1, ..Needs::default() });
        assert!(bytes[len..].windows(end.len()).any(|it| it == end), "{len} {form:?}");
        assert!(records(&bytes) == want, "{len} {form:?}");
    }
}

#[test]
fn a_missing_piece_is_an_error() {
    let piece = |is_first| Record { is_first, is_last: false, ..record(Value::Set(vec![vec![]])) };
    let last = Record { is_last: true, ..piece(false) };
    let new = || {
        let mut outline = Outline::default();
        [piece(true), piece(false), last.clone()].iter().for_each(|it| outline.add(it));
        Writer::outlined(Vec::new(), Version::V9, DisputedForm::New, outline)
    };
    let mut writer = new();
    writer.write(&piece(true)).unwrap();
    assert_eq!(writer.write(&last).unwrap_err().kind(), ErrorKind::InvalidInput);
    assert_eq!(new().write(&piece(false)).unwrap_err().kind(), ErrorKind::InvalidInput);
    let mut writer = new();
    writer.write(&piece(true)).unwrap();
    assert_eq!(writer.finish().unwrap_err().kind(), ErrorKind::InvalidInput);
}

fn any_record() -> impl Strategy<Value = Record> {
    let expiry = prop::option::of(1..1u64 << 62);
    (0..3u32, any::<Vec<u8>>(), expiry, value()).prop_map(
        |(database, key, expires_at_ms, value)| Record {
            database,
            key,
            expires_at_ms,
            ..record(value)
        },
    )
}

proptest! {
    #[test]
    fn version_11_holds_everything(want in prop::collection::vec(any_record(), 0..4)) {
        prop_assert_eq!(records(&write(&want, Version::V11).0), want);
    }
}
