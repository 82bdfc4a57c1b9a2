//! The payloads of `DUMP` and `RESTORE`.

use coracle_rdb::payload::{STRING_OVERHEAD_BYTES, decode, decode_body, encode, encode_body};
use coracle_rdb::{Consumer, Group, Pending, Stream, StreamEntry, StreamHead, StreamId, Value};
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;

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
        4 => (any::<i64>(), 0..64u32).prop_map(|(it, shift)| (it >> shift).to_string().into_bytes()),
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
        Stream {
            entries: entries.into_iter().map(|(id, fields)| StreamEntry { id, fields }).collect(),
            head: StreamHead { last_id, max_deleted_id, entries_added },
            groups: groups.into_iter().map(|(name, group)| Group { name, ..group }).collect(),
        }
    })
}

pub(crate) fn value() -> impl Strategy<Value = Value> {
    let score = any::<u64>().prop_map(f64::from_bits).prop_filter("NaN", |it| !it.is_nan());
    prop_oneof![
        string().prop_map(Value::String),
        vec(string(), 1..5).prop_map(Value::List),
        vec(string(), 1..5).prop_map(Value::Set),
        vec((string(), score), 1..5).prop_map(Value::SortedSet),
        vec((string(), string()), 1..5).prop_map(Value::Hash),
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
