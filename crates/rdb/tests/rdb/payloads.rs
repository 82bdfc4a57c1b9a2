//! The payloads of `DUMP` and `RESTORE`.

use coracle_rdb::payload::{STRING_OVERHEAD_BYTES, decode, decode_body, encode, encode_body};
use coracle_rdb::{
    Consumer, Error, Group, Pending, Stream, StreamEntry, StreamHead, StreamId, Value,
};
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;

use crate::samples::{self, listpack, pairs, payload, raw_id, stream_body, words};

#[test]
fn every_encoding_is_decoded_or_named_as_unsupported() {
    for sample in samples::all() {
        let (got, name) = (decode(&payload(&sample.body, sample.version), 1000), sample.name);
        match (got, sample.loss) {
            (Ok(value), None) => assert_eq!(Some(value), sample.value, "{name}"),
            (Err(Error::Unsupported(what)), Some(loss)) => assert_eq!(what, loss, "{name}"),
            (got, _) => panic!("{name}, type {}: {got:?}", sample.body[0]),
        }
    }
}

/// Backups store these bytes.
#[test]
fn bodies_keep_their_bytes() {
    #[rustfmt::skip]
    let node = [
        &b"\x2E\x2E\0\0\0\x11\0"[..],
        b"\x02\x01\x00\x01\x01\x01\x81f\x02\x00\x01",
        b"\x02\x01\x00\x01\x00\x01\x81a\x02\x04\x01",
        b"\x00\x01\x01\x01\xDF\xFD\x02\x01\x01\x81g\x02\x817\x02\x06\x01\xFF",
    ];
    #[rustfmt::skip]
    let stream = [
        &b"\x15\x01\x10"[..], &raw_id(5, 3), &node.concat(), b"\x02\x06\x00\x05\x03\x05\x04\x03",
        b"\x01\x01G\x06\x00\x03\x01", &raw_id(6, 0), b"\x46\0\0\0\0\0\0\0\x02",
        b"\x01\x01C\x5A\0\0\0\0\0\0\0\x50\0\0\0\0\0\0\0\x01", &raw_id(6, 0),
    ];
    let cases: [(Value, &[u8], u8); _] = [
        (Value::String(b"-129".into()), b"\x00\xC1\x7F\xFF", 6),
        (Value::List(words("a 1 ")), b"\x01\x03\x01a\xC0\x01\x00", 6),
        (Value::Set(words("65536")), b"\x02\x01\xC2\x00\x00\x01\x00", 6),
        (Value::hash(pairs("a b")), b"\x04\x01\x01a\x01b", 6),
        (Value::SortedSet(vec![(b"a".into(), -0.0)]), b"\x05\x01\x01a\0\0\0\0\0\0\0\x80", 8),
        (Value::Stream(samples::stream(21)), &stream.concat(), 11),
    ];
    for (value, want, version) in cases {
        let mut body = Vec::new();
        encode_body(&value, &mut body);
        assert_eq!(body, want, "{value:?}");
        assert_eq!(encode(&value), payload(want, version.into()), "{value:?}");
    }
}

/// The sample stream, with the last occurrence of `from` replaced.
fn changed_stream(from: &[u8], to: &[u8]) -> Vec<u8> {
    let body = stream_body(21);
    let at = body.windows(from.len()).rposition(|it| it == from).unwrap();
    [&body[..at], to, &body[at + from.len()..]].concat()
}

#[test]
fn bad_payloads_are_refused_with_their_reason() {
    let mut flipped = encode(&Value::String(b"value".into()));
    flipped[3] ^= 1;
    for bad in [&b""[..], &flipped] {
        assert!(matches!(decode(bad, 100), Err(Error::Checksum)), "{bad:?}");
    }
    assert!(matches!(decode(&payload(b"\x02\x00", 16), 100), Err(Error::Version(16))));
    assert_eq!(decode(&payload(b"\x00\x01a", 16), 100).unwrap(), Value::String(b"a".into()));
    let owned = [&[1][..], &raw_id(6, 0)].concat();
    let twice = [&[2][..], &raw_id(6, 0), &raw_id(6, 0)].concat();
    let cases: &[(&[u8], &str)] = &[
        (b"", "1 more bytes"),
        (b"\x00\x05four", "5 more bytes should follow, but only 4"),
        (b"\x00\x01ab", "bytes follow the value"),
        (b"\x00\xC1\x01", "2 more bytes"),
        (b"\x00\xC3\x02\x09\x20\x05", "compressed string is damaged"),
        (b"\x00\xC3\x02\x80\x7F\x00\x00\x00\x00a", "too large"),
        (b"\x01\x81\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF", "18446744073709551615 more bytes"),
        (b"\x03\x01\x01a\xFD", "not a number"),
        (b"\x05\x01\x01a\0\0\0\0\0\0\xF8\x7F", "not a number"),
        (&[&b"\x11"[..], &listpack(&[b"\x81a", b"\x83nan"])].concat(), "not a number"),
        (&[&b"\x10"[..], &listpack(&[b"\x81a"])].concat(), "exceeds its packed collection"),
        (b"\x0B\x08\x00\0\0\0\xFF\xFF\xFF\xFF", "wrong length"),
        (b"\x06\x00", "module type AAAAAAAAA"),
        (b"\x08", "RDB type 8"),
        (b"\xF3\x01name\x00\x00\x01a", "metadata"),
        (&changed_stream(b"\x01\x01\xDF\xFD", b"\x00\x01\xC0\x00"), "out of order"),
        (&changed_stream(b"\xFF\x02\x06\x00", b"\xFF\x02\x05\x09"), "out of order"),
        (&changed_stream(b"\xFF\x02", b"\xFF\x03"), "wrong number of entries"),
        (&changed_stream(&owned, &[0]), "has no consumer"),
        (&changed_stream(&owned, &twice), "two consumers"),
        (&changed_stream(&raw_id(6, 0), &raw_id(7, 0)), "its group lacks"),
    ];
    for (body, want) in cases {
        let text = decode(&payload(body, 14), 1000).expect_err(want).to_string();
        assert!(text.contains(want), "{body:?}: {text}");
    }
}

#[test]
fn the_limit_counts_what_is_decoded() {
    let list = encode(&Value::List(words("ab c")));
    assert!(decode(&list, 11).is_ok());
    assert!(matches!(decode(&list, 10), Err(Error::TooLarge)));
    assert!(matches!(decode_body(b"\x00\x02ab", 1), Err(Error::TooLarge)));
    // The entries of a node share their fields, so a short payload can be a large value.
    let entry =
        |ms| StreamEntry { id: samples::id(ms, 0), fields: vec![(vec![b'f'; 1000], vec![])] };
    let head = StreamHead { last_id: samples::id(4, 0), ..StreamHead::default() };
    let stream = Stream { entries: (1..=4).map(entry).collect(), head, groups: Vec::new() };
    let shared = encode(&Value::Stream(stream));
    assert!(shared.len() < 1200, "{}", shared.len());
    assert!(matches!(decode(&shared, 4000), Err(Error::TooLarge)));
    // Too many fields are refused before the first is read.
    let node = listpack(&[b"\x01", b"\x00", b"\xF2\x00\x00\x01"]);
    let wide = [&b"\x15\x01\x10"[..], &raw_id(1, 0), &node].concat();
    assert!(matches!(decode_body(&wide, 100_000), Err(Error::TooLarge)));
}

#[test]
fn strings_round_trip_at_every_border_of_the_format() {
    let numbers = [0, 127, 128, -128, -129, 32767, 32768, 1 << 31, -(1i64 << 31)];
    let numbers = numbers.map(|number| number.to_string().into_bytes());
    let texts = [0, 63, 64, 16383, 16384].map(|len| vec![b'x'; len]);
    let almost = [&b"007"[..], b"-0", b"+1", b"1 ", b"-"].map(<[u8]>::to_vec);
    for string in numbers.iter().chain(&texts).chain(&almost) {
        let value = Value::String(string.clone());
        let payload = encode(&value);
        assert!(payload.len() <= string.len() + STRING_OVERHEAD_BYTES);
        assert_eq!(decode(&payload, string.len()).unwrap(), value);
    }
}

fn string() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![
        8 => vec(any::<u8>(), 0..3),
        4 => (any::<i64>(), 0..64u32).prop_map(|(it, bits)| (it >> bits).to_string().into_bytes()),
        1 => prop::sample::select(&[63, 64, 125, 126, 4095, 4096, 16_377, 16_378, 16_379][..])
            .prop_map(|len| vec![b'x'; len]),
    ]
}

fn id() -> impl Strategy<Value = StreamId> {
    let part = || (any::<u64>(), 0..64u32).prop_map(|(it, shift)| it >> shift);
    (part(), part()).prop_map(|(ms, sequence)| StreamId { ms, sequence: sequence.max(1) })
}

fn group() -> impl Strategy<Value = Group> {
    let consumers = btree_map(string(), any::<(i64, i64)>(), 0..4);
    let pending = btree_map(id(), any::<(usize, i64, u64)>(), 0..6);
    (id(), prop::option::of(0..u64::MAX), consumers, pending).prop_map(|parts| {
        let (last_id, entries_read, consumers, pending) = parts;
        let mut consumers = Vec::from_iter(consumers.into_iter().map(|(name, times)| Consumer {
            name,
            seen_at_ms: times.0,
            active_at_ms: times.1,
            pending: Vec::new(),
        }));
        for (id, (owner, delivered_at_ms, deliveries)) in pending {
            if let Some(owner) = owner.checked_rem(consumers.len()) {
                consumers[owner].pending.push(Pending { id, delivered_at_ms, deliveries });
            }
        }
        Group { name: Vec::new(), last_id, entries_read, consumers }
    })
}

fn stream() -> impl Strategy<Value = Stream> {
    let field = prop_oneof![3 => Just(b"f".to_vec()), 1 => string()];
    let entries = btree_map(id(), vec((field, string()), 1..3), 0..8);
    (entries, id(), id(), any::<u64>(), btree_map(string(), group(), 0..3)).prop_map(|parts| {
        let (entries, last_id, max_deleted_id, entries_added, groups) = parts;
        let last_id = entries.keys().copied().fold(last_id, StreamId::max);
        let named = |(name, group): (_, Group)| Group {
            name,
            entries_read: group.entries_read.map(|it| it.min(entries_added)),
            ..group
        };
        Stream {
            entries: entries.into_iter().map(|(id, fields)| StreamEntry { id, fields }).collect(),
            head: StreamHead { last_id, max_deleted_id, entries_added },
            groups: groups.into_iter().map(named).collect(),
        }
    })
}

#[test]
fn a_count_of_entries_read_above_that_of_the_stream_is_unknown() {
    let stream = |entries_read| {
        let last_id = StreamId::default();
        let groups = vec![Group { name: "g".into(), last_id, entries_read, consumers: Vec::new() }];
        let head = StreamHead { entries_added: 3, ..StreamHead::default() };
        Value::Stream(Stream { entries: Vec::new(), head, groups })
    };
    for (stored, want) in [(3, Some(3)), (4, None)] {
        let decoded = decode(&encode(&stream(Some(stored))), usize::MAX);
        assert_eq!(decoded.expect("it is valid"), stream(want));
    }
}

pub(crate) fn value() -> impl Strategy<Value = Value> {
    let score = any::<u64>().prop_map(f64::from_bits).prop_filter("NaN", |it| !it.is_nan());
    prop_oneof![
        string().prop_map(Value::String),
        vec(string(), 1..5).prop_map(Value::List),
        vec(string(), 1..5).prop_map(Value::Set),
        vec((string(), score), 1..5).prop_map(Value::SortedSet),
        vec((string(), string()), 1..5).prop_map(Value::hash),
        stream().prop_map(Value::Stream),
    ]
}

proptest! {
    #[test]
    fn every_value_round_trips(value in value()) {
        prop_assert_eq!(&decode(&encode(&value), usize::MAX).unwrap(), &value);
        let mut body = Vec::new();
        encode_body(&value, &mut body);
        prop_assert_eq!(decode_body(&body, usize::MAX).unwrap(), value);
    }
}
