//! Expiring fields and libraries of functions, in payloads and in files.

use std::io::Cursor;

use coracle_rdb::{
    Dialect, Entry, Error, Event, Reader, Record, Timed, Unsupported, Value, Version, Writer,
    payload,
};

const AT: u64 = 4_000_000_000_000;

fn hash(fields: &[(&str, u64)]) -> Timed<Value> {
    let pairs = fields.iter().map(|(field, _)| (field.as_bytes().into(), b"v".into()));
    Timed {
        inner: Value::Hash(pairs.collect()),
        field_times: fields.iter().map(|it| it.1).collect(),
    }
}

fn piece(value: Timed<Value>, is_first: bool, is_last: bool) -> Timed<Record> {
    let Timed { inner: value, field_times } = value;
    let (database, key, expires_at_ms) = (0, b"h".to_vec(), None);
    Timed { inner: Record { database, key, expires_at_ms, value, is_first, is_last }, field_times }
}

fn file(dialect: Dialect, libraries: &[&str], pieces: &[Timed<Record>]) -> Vec<u8> {
    let mut bytes = Cursor::new(Vec::new());
    let mut writer = Writer::in_dialect(&mut bytes, Version::V9, dialect);
    libraries.iter().for_each(|it| writer.write_library(it.as_bytes()).unwrap());
    pieces.iter().for_each(|it| writer.write_timed(it, &it.field_times).unwrap());
    writer.finish().unwrap();
    bytes.into_inner()
}

#[test]
fn a_payload_keeps_the_times_or_is_refused() {
    let value = hash(&[("a", AT), ("b", 0), ("c", 1)]);
    let bytes = payload::encode_timed(&value, &value.field_times);
    assert_eq!(payload::decode_timed(&bytes, 1000).unwrap(), value);
    let refusal = payload::decode(&bytes, 1000);
    assert!(matches!(refusal, Err(Error::Unsupported(Unsupported::FieldExpiry))), "{refusal:?}");
    assert!(matches!(payload::decode_timed(&bytes, 3 * 22 - 1), Err(Error::TooLarge)));
}

#[test]
fn a_file_has_the_lowest_version_that_holds_its_content() {
    let plain = [piece(hash(&[("a", 0)]).inner.into(), true, true)];
    let timed = [piece(hash(&[("a", AT)]), true, true)];
    let cases: [(_, &[&str], _, &[u8]); 5] = [
        (Dialect::Valkey, &[], &plain, b"REDIS0009"),
        (Dialect::Valkey, &["code"], &plain, b"REDIS0010"),
        (Dialect::Redis, &["code"], &timed, b"REDIS0012"),
        (Dialect::Redis, &[], &timed, b"REDIS0012"),
        (Dialect::Valkey, &["code"], &timed, b"VALKEY080"),
    ];
    for (dialect, libraries, pieces, want) in cases {
        assert_eq!(&file(dialect, libraries, pieces)[..9], want);
    }
}

#[test]
fn times_that_begin_in_a_later_piece_are_read_back_in_both_dialects() {
    let pieces = [piece(hash(&[("a", 0)]), true, false), piece(hash(&[("b", AT)]), false, true)];
    let whole = piece(hash(&[("a", 0), ("b", AT)]), true, true);
    for dialect in [Dialect::Redis, Dialect::Valkey] {
        let bytes = file(dialect, &["code"], &pieces);
        let reader = || Reader::new(&bytes[..], bytes.len() as u64).unwrap();
        let (mut new, mut old) = (reader(), reader());
        let entries = Vec::from_iter(std::iter::from_fn(|| new.next_entry().unwrap()));
        assert_eq!(entries, [Entry::Library(b"code".into()), Entry::Record(whole.clone())]);
        let events = [
            Event::Unsupported { what: Unsupported::Functions, key: None },
            Event::Record(whole.inner.clone()),
            Event::Unsupported { what: Unsupported::FieldExpiry, key: Some((0, b"h".into())) },
        ];
        assert_eq!(Vec::from_iter(std::iter::from_fn(|| old.read().unwrap())), events);
    }
}

#[test]
fn a_hash_that_began_without_times_takes_none() {
    let mut writer = Writer::new(Cursor::new(Vec::new()), Version::V9);
    writer.write(&piece(hash(&[("a", 0)]), true, false)).unwrap();
    assert!(writer.write_timed(&piece(hash(&[("b", AT)]), false, true), &[AT]).is_err());
}

#[test]
fn a_payload_of_libraries_holds_nothing_else() {
    let bytes = payload::encode_libraries([&b"one"[..], b"two"]);
    assert_eq!(payload::decode_libraries(&bytes, 6).unwrap(), [b"one", b"two"]);
    assert!(matches!(payload::decode_libraries(&bytes, 5), Err(Error::TooLarge)));
    let of_key = payload::decode_libraries(&payload::encode_string(b"text"), 9);
    assert!(matches!(of_key, Err(Error::Unsupported(_))), "{of_key:?}");
}
