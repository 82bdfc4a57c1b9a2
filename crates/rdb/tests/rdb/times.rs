//! Expiring fields and libraries of functions, in payloads and in files.

use coracle_rdb::{
    DisputedForm, Entry, Error, Outline, Reader, Record, Value, Version, Writer, payload,
};

const AT: u64 = 4_000_000_000_000;

fn hash(fields: &[(&str, u64)]) -> Value {
    let pairs = fields.iter().map(|(field, _)| (field.as_bytes().into(), b"v".into()));
    Value::Hash(pairs.collect(), fields.iter().map(|it| it.1).collect())
}

fn piece(value: Value, is_first: bool, is_last: bool) -> Record {
    let (database, key, expires_at_ms) = (0, b"h".to_vec(), None);
    Record { database, key, expires_at_ms, value, is_first, is_last }
}

fn file(version: Version, libraries: &[&str], pieces: &[Record]) -> Vec<u8> {
    let (mut bytes, mut outline) = (Vec::new(), Outline::default());
    pieces.iter().for_each(|it| outline.add(it));
    let mut writer = Writer::outlined(&mut bytes, version, DisputedForm::New, outline);
    libraries.iter().for_each(|it| writer.write_library(it.as_bytes()).unwrap());
    pieces.iter().for_each(|it| writer.write(it).unwrap());
    writer.finish().unwrap();
    bytes
}

#[test]
fn a_payload_keeps_the_times() {
    let value = hash(&[("a", AT), ("b", 0), ("c", 1)]);
    let bytes = payload::encode(&value);
    assert_eq!(payload::decode(&bytes, 1000).unwrap(), value);
    assert!(matches!(payload::decode(&bytes, 3 * 22 - 1), Err(Error::TooLarge)));
}

#[test]
fn a_hash_is_plain_if_it_has_no_time_or_the_version_has_none() {
    let plain = [piece(Value::hash(vec![("a".into(), "v".into())]), true, true)];
    for (version, at) in [(Version::V11, AT), (Version::V12, 0), (Version::V80, 0)] {
        let timed = [piece(hash(&[("a", at)]), true, true)];
        assert_eq!(file(version, &[], &timed), file(version, &[], &plain));
    }
}

#[test]
fn times_that_begin_in_a_later_piece_are_read_back_in_both_dialects() {
    let pieces = [piece(hash(&[("a", 0)]), true, false), piece(hash(&[("b", AT)]), false, true)];
    let whole = piece(hash(&[("a", 0), ("b", AT)]), true, true);
    for version in [Version::V12, Version::V80] {
        let bytes = file(version, &["code"], &pieces);
        let mut reader = Reader::new(&bytes[..], bytes.len() as u64).unwrap();
        let entries = Vec::from_iter(std::iter::from_fn(|| reader.next_entry().unwrap()));
        assert_eq!(entries, [Entry::Library(b"code".into()), Entry::Record(whole.clone())]);
    }
}

#[test]
fn version_9_takes_no_library() {
    assert!(Writer::new(Vec::new(), Version::V9).write_library(b"code").is_err());
}

#[test]
fn a_payload_of_libraries_holds_nothing_else() {
    let bytes = payload::encode_libraries([&b"one"[..], b"two"]);
    assert_eq!(payload::decode_libraries(&bytes, 6).unwrap(), [b"one", b"two"]);
    assert!(matches!(payload::decode_libraries(&bytes, 5), Err(Error::TooLarge)));
    let of_key = payload::decode_libraries(&payload::encode_string(b"text"), 9);
    assert!(matches!(of_key, Err(Error::Unsupported(_))), "{of_key:?}");
}
