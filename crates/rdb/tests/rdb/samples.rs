//! A value in each encoding, written byte by byte, and ways to wrap and read them.

use coracle_rdb::{
    Consumer, Entry, Error, Group, Pending, Reader, Stream, StreamEntry, StreamHead, StreamId,
    Unsupported, Value,
};
use crc::{CRC_64_REDIS, Crc};

/// A type and a value, and what they mean.
pub(crate) struct Sample {
    pub(crate) name: &'static str,
    pub(crate) version: u16,
    pub(crate) body: Vec<u8>,
    pub(crate) value: Option<Value>,
    pub(crate) loss: Option<Unsupported>,
}

pub(crate) fn checksummed(bytes: &[u8]) -> Vec<u8> {
    static CRC: Crc<u64> = Crc::<u64>::new(&CRC_64_REDIS);
    [bytes, &CRC.checksum(bytes).to_le_bytes()].concat()
}

pub(crate) fn payload(body: &[u8], version: u16) -> Vec<u8> {
    checksummed(&[body, &version.to_le_bytes()].concat())
}

pub(crate) fn file(content: &[u8], version: u16) -> Vec<u8> {
    let header =
        if version < 80 { format!("REDIS{version:04}") } else { format!("VALKEY{version:03}") };
    checksummed(&[header.as_bytes(), content, b"\xFF"].concat())
}

/// A body as the key `k` of a file.
pub(crate) fn keyed(body: &[u8]) -> Vec<u8> {
    [&body[..1], b"\x01k", &body[1..]].concat()
}

pub(crate) fn events(file: &[u8]) -> Result<Vec<Entry>, Error> {
    let mut reader = Reader::new(file, file.len() as u64)?;
    std::iter::from_fn(|| reader.next_entry().transpose()).collect()
}

pub(crate) fn words(text: &str) -> Vec<Vec<u8>> {
    text.split(' ').map(Vec::from).collect()
}

pub(crate) fn pairs(text: &str) -> Vec<(Vec<u8>, Vec<u8>)> {
    words(text).chunks(2).map(|pair| (pair[0].clone(), pair[1].clone())).collect()
}

pub(crate) const fn id(ms: u64, sequence: u64) -> StreamId {
    StreamId { ms, sequence }
}

pub(crate) fn raw_id(ms: u64, sequence: u64) -> Vec<u8> {
    [ms.to_be_bytes(), sequence.to_be_bytes()].concat()
}

fn string(bytes: &[u8]) -> Vec<u8> {
    [&(0x4000 | bytes.len() as u16).to_be_bytes(), bytes].concat()
}

/// A string with a listpack of these encoded elements.
pub(crate) fn listpack(elements: &[&[u8]]) -> Vec<u8> {
    let content = elements.iter().flat_map(|it| [it, &[it.len() as u8][..]].concat());
    let content: Vec<u8> = content.collect();
    let (len, count) = (content.len() as u32 + 7, elements.len() as u16);
    string(&[&len.to_le_bytes()[..], &count.to_le_bytes(), &content, b"\xFF"].concat())
}

/// The same for a ziplist.
fn ziplist(elements: &[&[u8]]) -> Vec<u8> {
    let (mut content, mut previous) = (Vec::new(), 0);
    for element in elements {
        content.push(previous);
        content.extend(*element);
        previous = element.len() as u8 + 1;
    }
    let len = content.len() as u32 + 11;
    let (tail, count) = (len - 1 - u32::from(previous), elements.len() as u16);
    let header = [&len.to_le_bytes()[..], &tail.to_le_bytes(), &count.to_le_bytes()].concat();
    string(&[&header[..], &content, b"\xFF"].concat())
}

/// Entries 5-3, 5-4 (deleted) and 6-0, of which a consumer has the last pending.
pub(crate) fn stream_body(kind: u8) -> Vec<u8> {
    let since = |first: u8, bytes: &[u8]| if kind >= first { bytes.to_vec() } else { Vec::new() };
    #[rustfmt::skip]
    let node = listpack(&[
        b"\x02", b"\x01", b"\x01", b"\x81f", b"\x00",
        b"\x02", b"\x00", b"\x00", b"\x81a", b"\x04",
        b"\x03", b"\x00", b"\x01", b"\x81b", b"\x04",
        b"\x00", b"\x01", b"\xDF\xFD", b"\x01", b"\x81g", b"\x07", b"\x06",
    ]);
    let time = |ms: i64| ms.to_le_bytes().to_vec();
    let entries =
        [vec![kind, 1, 16], raw_id(5, 3), node, vec![2, 6, 0], since(19, &[5, 3, 5, 4, 3])];
    let group = [b"\x01\x01G\x06\x00".to_vec(), since(19, &[3])];
    let pending = [vec![1], raw_id(6, 0), time(70), vec![2]];
    let consumer = [b"\x01\x01C".to_vec(), time(90), since(21, &time(80)), vec![1], raw_id(6, 0)];
    let newer = [since(27, &[0]), since(26, &[60, 50, 0, 0, 0])];
    [entries.concat(), group.concat(), pending.concat(), consumer.concat(), newer.concat()].concat()
}

pub(crate) fn stream(kind: u8) -> Stream {
    let entry = |id, fields| StreamEntry { id, fields: pairs(fields) };
    let (max_deleted_id, entries_added) = if kind >= 19 { (id(5, 4), 3) } else { (id(0, 0), 2) };
    let consumer = Consumer {
        name: b"C".to_vec(),
        seen_at_ms: 90,
        active_at_ms: if kind >= 21 { 80 } else { 90 },
        pending: vec![Pending { id: id(6, 0), delivered_at_ms: 70, deliveries: 2 }],
    };
    let (last_id, entries_read) = (id(6, 0), Some(entries_added));
    Stream {
        entries: vec![entry(id(5, 3), "f a"), entry(id(6, 0), "g 7")],
        head: StreamHead { last_id, max_deleted_id, entries_added },
        groups: vec![Group {
            name: b"G".to_vec(),
            last_id,
            entries_read,
            consumers: vec![consumer],
        }],
    }
}

pub(crate) fn all() -> Vec<Sample> {
    let sample = |(name, parts, value): (_, &[&[u8]], _)| Sample {
        name,
        version: 14,
        body: parts.concat(),
        value: Some(value),
        loss: None,
    };
    let (list, set) = (|text| Value::List(words(text)), |text| Value::Set(words(text)));
    let (hash, text) = (|| Value::hash(pairs("a 1 b x")), |it: &str| Value::String(it.into()));
    let sorted = || Value::SortedSet(vec![(b"a".into(), 1.5), (b"b".into(), f64::NEG_INFINITY)]);
    #[rustfmt::skip]
    let zip_numbers = ziplist(&[
        b"\xF1", b"\xFD", b"\xFE\xFF", b"\xC0\xFE\xFF", b"\xF0\xFD\xFF\xFF", b"\xD0\0\0\0\x80",
        b"\xE0\xFF\xFF\xFF\xFF\xFF\xFF\xFF\x7F", b"\x01a", b"\x40\x01b", b"\x80\x00\x00\x00\x01c",
    ]);
    #[rustfmt::skip]
    let pack_numbers = listpack(&[
        b"\x00", b"\x0C", b"\xDF\xFF", b"\xF1\xFE\xFF", b"\xF2\xFD\xFF\xFF", b"\xF3\0\0\0\x80",
        b"\xF4\xFF\xFF\xFF\xFF\xFF\xFF\xFF\x7F", b"\x81a", b"\xE0\x01b", b"\xF0\x01\x00\x00\x00c",
    ]);
    let numbers = "0 12 -1 -2 -3 -2147483648 9223372036854775807 a b c";
    let (zip_a, pack_a) = (ziplist(&[b"\x01a"]), listpack(&[b"\x81a"]));
    let (score, infinity) = (1.5f64.to_le_bytes(), f64::NEG_INFINITY.to_le_bytes());
    #[rustfmt::skip]
    let whole: [(_, &[&[u8]], _); _] = [
        ("string", &[b"\x00\x81\0\0\0\0\0\0\0\x02ab"], text("ab")),
        ("integer", &[b"\x00\xC1\x00\x80"], text("-32768")),
        ("compressed", &[b"\x00\xC3\x05\x08\x01ab\x80\x01"], text("abababab")),
        ("list", &[b"\x01\x02\x01a\xC0\xFF"], list("a -1")),
        ("list, ziplist", &[b"\x0A", &zip_numbers], list(numbers)),
        ("quicklist 1", &[b"\x0E\x03", &zip_a, &ziplist(&[]), &zip_a], list("a a")),
        ("quicklist 2", &[b"\x12\x03\x02", &pack_a, b"\x01\x01b\x02", &pack_a], list("a b a")),
        ("set", &[b"\x02\x02\x01a\x01b"], set("a b")),
        ("intset 16", &[b"\x0B\x0C\x02\0\0\0\x02\0\0\0\xFF\xFF\x07\0"], set("-1 7")),
        ("intset 32", &[b"\x0B\x0C\x04\0\0\0\x01\0\0\0\0\0\x01\0"], set("65536")),
        ("intset 64", &[b"\x0B\x10\x08\0\0\0\x01\0\0\0\0\0\0\0\x01\0\0\0"], set("4294967296")),
        ("set, listpack", &[b"\x14", &pack_numbers], set(numbers)),
        ("sorted set 1", &[b"\x03\x02\x01a\x031.5\x01b\xFF"], sorted()),
        ("sorted set 2", &[b"\x05\x02\x01a", &score, b"\x01b", &infinity], sorted()),
        ("sorted set, ziplist",
            &[b"\x0C", &ziplist(&[b"\x01a", b"\x031.5", b"\x01b", b"\x04-inf"])], sorted()),
        ("sorted set, listpack",
            &[b"\x11", &listpack(&[b"\x81a", b"\x831.5", b"\x81b", b"\x84-inf"])], sorted()),
        ("hash", &[b"\x04\x02\x01a\xC0\x01\x01b\x01x"], hash()),
        ("zipmap", &[b"\x09\x12\x02\x01a\x01\x021??\xFE\x01\0\0\0b\x01\x00x\xFF"], hash()),
        ("hash, ziplist", &[b"\x0D", &ziplist(&[b"\x01a", b"\xF2", b"\x01b", b"\x01x"])], hash()),
        ("hash, listpack", &[b"\x10", &listpack(&[b"\x81a", b"\x01", b"\x81b", b"\x81x"])], hash()),
    ];
    let mut all = Vec::from(whole.map(sample));
    for kind in [15, 19, 21, 26, 27] {
        all.push(sample(("stream", &[&stream_body(kind)], Value::Stream(stream(kind)))));
    }
    // In all of them, `b` expires at 9,000 ms.
    let time = 9000i64.to_le_bytes();
    let triples = listpack(&[b"\x81a", b"\x01", b"\x00", b"\x81b", b"\x81x", b"\xF1\x28\x23"]);
    let expiring: [(u16, &[&[u8]]); _] = [
        (12, &[b"\x16\x02\x00\x01a\x011\x63\x28\x01b\x01x"]),
        (12, &[b"\x17", &triples]),
        (12, &[b"\x18", &time, b"\x02\x00\x01a\x011\x01\x01b\x01x"]),
        (12, &[b"\x19", &time, &triples]),
        (80, &[b"\x16\x02\x01a\x011", &[0xFF; 8], b"\x01b\x01x", &time]),
    ];
    for (version, parts) in expiring {
        let value = Value::Hash(pairs("a 1 b x"), vec![0, 9000]);
        all.push(Sample { version, ..sample(("expiring fields", parts, value)) });
    }
    all.extend(partly_unsupported());
    all
}

fn partly_unsupported() -> [Sample; 4] {
    let sample = |name, parts: &[&[u8]], value: Option<Stream>, loss| {
        let (body, value) = (parts.concat(), value.map(Value::Stream));
        Sample { name, version: 14, body, value, loss: Some(loss) }
    };
    let (body, mut released) = (stream_body(27), stream(27));
    released.groups[0].consumers[0].pending.clear();
    // Without the producers; and also without the consumer's id and the released ones.
    let (groups, consumer) = (&body[..body.len() - 5], &body[..body.len() - 23]);
    let module =
        b"\x07\x81\x45\xE2\x52\x38\xDF\x91\x2C\x03\x01\x09\x03four\x04eight...\x05\x01s\x00";
    let array = b"\x1C\x02\x01\x07\x00\x03\x01a\x09\x01eight...";
    [
        sample("module", &[module], None, Unsupported::ModuleValue("ReJSON-RL".to_owned())),
        sample("array", &[array], None, Unsupported::Array),
        sample(
            "producers",
            &[groups, b"\x3C\x32\x01\x01p\x01\x01i\x06\x00\x01\x00"],
            Some(stream(27)),
            Unsupported::IdempotentIds,
        ),
        sample(
            "released",
            &[consumer, b"\x00\x01", &raw_id(6, 0), b"\x3C\x32\x00\x00\x00"],
            Some(released),
            Unsupported::ReleasedEntries,
        ),
    ]
}
