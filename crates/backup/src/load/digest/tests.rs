use coracle_rdb::{Consumer, Group, Pending, StreamEntry, StreamHead};

use super::*;

const NOW: u64 = 1_800_000_000_000;

fn bytes(words: &str) -> Vec<Vec<u8>> {
    words.split(' ').map(Vec::from).collect()
}

fn pairs(words: &str) -> Vec<(Vec<u8>, Vec<u8>)> {
    bytes(words).chunks(2).map(|pair| (pair[0].clone(), pair[1].clone())).collect()
}

fn whole(key: &str, value: Value) -> Record {
    let key = key.into();
    Record { database: 0, key, expires_at_ms: None, value, is_first: true, is_last: true }
}

fn in_pieces(values: Vec<Value>) -> Vec<Record> {
    let last = values.len() - 1;
    let piece =
        |(at, value)| Record { is_first: at == 0, is_last: at == last, ..whole("k", value) };
    values.into_iter().enumerate().map(piece).collect()
}

fn digest(records: &[Record]) -> Digest {
    let mut digest = Digest::new(NOW);
    records.iter().for_each(|record| digest.add(record));
    digest
}

fn compare(source: &[Record], cluster: &[Record]) -> Result<u64, String> {
    digest(source).compare(&digest(cluster), NOW)
}

const fn id(ms: u64) -> StreamId {
    StreamId { ms, sequence: 0 }
}

/// Two entries, and two groups, each of which has two consumers with two pending entries.
fn stream() -> Stream {
    let pending = |ms| Pending { id: id(ms), delivered_at_ms: 5, deliveries: 1 };
    let consumer = |(name, first): (&str, u64)| Consumer {
        name: name.into(),
        seen_at_ms: 7,
        active_at_ms: 6,
        pending: vec![pending(first), pending(first + 1)],
    };
    let group = |name: &str| Group {
        name: name.into(),
        last_id: id(4),
        entries_read: Some(4),
        consumers: [("c", 1), ("d", 3)].map(consumer).into(),
    };
    Stream {
        entries: [1, 2].map(|ms| StreamEntry { id: id(ms), fields: pairs("f 1 g 2") }).into(),
        head: StreamHead { last_id: id(4), max_deleted_id: id(4), entries_added: 4 },
        groups: ["a", "b"].map(group).into(),
    }
}

#[test]
fn every_difference_of_keys_and_values_is_noticed() {
    let string = |key, text: &str| whole(key, Value::String(text.into()));
    let scored = |name: &str, score| Value::SortedSet(vec![(name.into(), score)]);
    let values = [
        Value::String(b"a".into()),
        Value::String(b"b".into()),
        Value::String(Vec::new()),
        Value::List(bytes("a")),
        Value::List(bytes("a a")),
        Value::List(bytes("a b")),
        Value::List(bytes("b a")),
        Value::List(bytes("ab")),
        Value::Set(bytes("a")),
        Value::Set(bytes("a b")),
        Value::Set(bytes("a c")),
        Value::hash(pairs("a b")),
        Value::hash(pairs("b a")),
        Value::hash(pairs("ab ")),
        Value::hash(pairs("a 1 b 2")),
        Value::hash(pairs("a 2 b 1")),
        scored("a", 1.0),
        scored("a", -1.0),
        scored("b", 1.0),
        Value::Stream(Stream::default()),
    ];
    let mut states: Vec<Vec<Record>> = values.map(|value| vec![whole("k", value)]).into();
    states.extend([
        Vec::new(),
        vec![string("{k}2", "a")],
        vec![Record { database: 1, ..string("k", "a") }],
        vec![Record { expires_at_ms: Some(2 * NOW), ..string("k", "a") }],
        vec![Record { expires_at_ms: Some(2 * NOW + 1), ..string("k", "a") }],
        vec![Record { expires_at_ms: Some(u64::MAX >> 1), ..string("k", "a") }],
        vec![string("{k}1", "a"), string("{k}2", "b")],
        vec![string("{k}1", "b"), string("{k}2", "a")],
    ]);
    for (i, source) in states.iter().enumerate() {
        for (j, cluster) in states.iter().enumerate() {
            let want = (i == j).then_some(source.len() as u64);
            assert_eq!(compare(source, cluster).ok(), want, "{source:?}\n{cluster:?}");
        }
    }
}

#[test]
fn every_difference_of_streams_is_noticed() {
    let changes: [fn(&mut Stream); 18] = [
        |it| it.entries.truncate(1),
        |it| it.entries[1].id.sequence += 1,
        |it| it.entries[0].fields.reverse(),
        |it| it.head.last_id.ms += 1,
        |it| it.head.max_deleted_id.ms -= 1,
        |it| it.head.entries_added += 1,
        |it| it.groups.truncate(1),
        |it| it.groups[0].name.push(b'x'),
        |it| it.groups[0].last_id.ms -= 1,
        |it| it.groups[0].entries_read = None,
        |it| it.groups[1].consumers[0].name.push(b'x'),
        |it| it.groups[1].consumers[0].seen_at_ms += 1,
        |it| it.groups[1].consumers[0].active_at_ms = -1,
        |it| it.groups[1].consumers[1].pending.truncate(1),
        |it| it.groups[1].consumers[1].pending[1].id.ms += 1,
        |it| it.groups[1].consumers[1].pending[0].delivered_at_ms += 1,
        |it| it.groups[1].consumers[1].pending[0].deliveries += 1,
        |it| {
            let claimed = it.groups[0].consumers[0].pending.remove(1);
            it.groups[0].consumers[1].pending.insert(0, claimed);
        },
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let mut changed = stream();
        change(&mut changed);
        let [source, cluster] = [stream(), changed].map(|it| [whole("k", Value::Stream(it))]);
        assert!(compare(&source, &cluster).is_err(), "change {number}");
    }
}

#[test]
fn pieces_and_order_make_no_difference() {
    let scored = |members: &[(&str, f64)]| {
        Value::SortedSet(members.iter().map(|&(name, score)| (name.into(), score)).collect())
    };
    let all = stream();
    let entry = |entry: &StreamEntry| Stream { entries: vec![entry.clone()], ..Stream::default() };
    let mut parts: Vec<_> = all.entries.iter().map(entry).collect();
    for group in &all.groups {
        for consumer in &group.consumers {
            for &pending in &consumer.pending {
                let consumers = vec![Consumer { pending: vec![pending], ..consumer.clone() }];
                let groups = vec![Group { consumers, ..group.clone() }];
                parts.push(Stream { entries: Vec::new(), head: all.head, groups });
            }
        }
    }
    let cases = [
        (Value::List(bytes("a b c")), vec![Value::List(bytes("a b")), Value::List(bytes("c"))]),
        (Value::Set(bytes("a b c")), vec![Value::Set(bytes("c")), Value::Set(bytes("b a"))]),
        (Value::hash(pairs("a 1 b 2")), vec![Value::hash(pairs("b 2")), Value::hash(pairs("a 1"))]),
        (scored(&[("a", -0.0), ("b", 2.0)]), vec![scored(&[("b", 2.0)]), scored(&[("a", 0.0)])]),
        (Value::Stream(all), parts.into_iter().map(Value::Stream).collect()),
    ];
    for (value, pieces) in cases {
        let (other, pieces) = (whole("other", value.clone()), in_pieces(pieces));
        let mut cluster = digest(&pieces);
        cluster.absorb(digest(std::slice::from_ref(&other)));
        assert_eq!(digest(&[other, whole("k", value)]).compare(&cluster, NOW), Ok(2), "{pieces:?}");
    }
}

#[test]
fn only_keys_that_may_have_expired_are_left_out() {
    let key = |left_ms: u64| Record {
        expires_at_ms: Some(NOW + left_ms),
        ..whole(&format!("{{k}}{left_ms}"), Value::String(Vec::new()))
    };
    let keys: Vec<_> = (1..=10_000).map(|seconds| key(seconds * 1000)).collect();
    let (source, horizon_ms) = (digest(&keys), NOW + 1_000_000);
    assert!(source.sums.len() <= 8 * 14, "{} classes", source.sums.len());
    let compared = source.compare(&digest(&keys[1000..]), horizon_ms).unwrap();
    assert!((8875..=9000).contains(&compared), "{compared}");
    assert!(source.compare(&digest(&keys[1126..]), horizon_ms).is_err());
}

#[test]
fn only_fields_that_may_have_expired_are_left_out() {
    let (soon, late) = (NOW + 1000, NOW + 1_000_000);
    let of = |words: &str, field_times: &[u64]| {
        let mut digest = Digest::new(NOW);
        digest.add(&whole("k", Value::Hash(pairs(words), field_times.into())));
        digest
    };
    let compare = |source: &Digest, cluster| source.compare(&cluster, 2 * soon - NOW).ok();
    let source = of("a 1 b 2 c 3", &[soon, late, 0]);
    assert_eq!(compare(&source, of("b 2 c 3", &[late, 0])), Some(1));
    assert_eq!(compare(&source, of("b 2 c 3", &[late + 1, 0])), None, "another time");
    assert_eq!(compare(&source, of("b 2 c 3", &[])), None, "a time is lost");
    assert_eq!(compare(&source, of("c 3", &[])), None, "a field is lost");
    assert_eq!(compare(&of("a 1 c 3", &[soon, 0]), of("c 3", &[])), Some(1), "no time is left");
    assert_eq!(compare(&of("a 1", &[soon]), Digest::new(NOW)), Some(0), "no field is left");
    assert_eq!(compare(&of("b 2", &[late]), Digest::new(NOW)), None, "the key is lost");
}

#[test]
fn a_difference_is_located() {
    let key = Record { database: 3, ..whole("foo", Value::String(Vec::new())) };
    let want = "of the keys in database 3 and slots 12032 to 12287 that do not expire, the source \
                has 1, and the cluster 0";
    assert_eq!(compare(&[key], &[]), Err(want.to_owned()));
}
