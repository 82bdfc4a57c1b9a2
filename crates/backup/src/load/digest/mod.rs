//! A digest of keys that depends neither on their order nor on how values are cut into pieces.
//!
//! It is a sum of hashes, one for each key and one for each element. Keys expire while a load runs,
//! so there is a sum for each class of expiry times, and only those that cannot have passed are
//! compared. A field counts for its own time, and its hash for the latest of those. The sums are
//! also kept by database and range of slots, to say where a difference is.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::{Duration, UNIX_EPOCH};

use ahash::RandomState;
use coracle_engine::SlotId;
use coracle_rdb::{Record, Stream, StreamId, Value};

/// Both digests are made by one process, so the hash need not be the same on all machines.
const HASHER: RandomState = RandomState::with_seeds(
    0x243F_6A88_85A3_08D3,
    0x1319_8A2E_0370_7344,
    0xA409_3822_299F_31D0,
    0x082E_FA98_EC4E_6C89,
);
const RANGE_SLOTS: u16 = 256;
/// A class of expiries has the same leading bits of the time left, so it spans an eighth of that.
const CLASS_BITS: u32 = 4;
const NEVER: u64 = u64::MAX;

/// The keys that share a sum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Class {
    database: u32,
    first_slot: u16,
    /// The earliest expiry that belongs to it.
    expires_from_ms: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Sum {
    keys: u64,
    hashes: u64,
}

impl Sum {
    const fn add(&mut self, other: Self) {
        self.keys += other.keys;
        self.hashes = self.hashes.wrapping_add(other.hashes);
    }
}

/// What the earlier pieces of a key leave for the next one.
#[derive(Default)]
struct Carry {
    list_len: usize,
    /// When the last field of a hash expires.
    fields_end_ms: u64,
    /// The last group of a stream, and its last consumer.
    group: Option<Vec<u8>>,
    consumer: Option<Vec<u8>>,
}

pub(super) struct Digest {
    /// The Unix time from which the time left is counted.
    origin_ms: u64,
    sums: HashMap<Class, Sum, RandomState>,
    carry: Carry,
}

impl Digest {
    /// Digests can be compared if they have the same origin.
    pub(super) fn new(origin_ms: u64) -> Self {
        Self { origin_ms, sums: HashMap::with_hasher(HASHER), carry: Carry::default() }
    }

    pub(super) fn add(&mut self, record: &Record) {
        if record.is_first {
            self.carry = Carry::default();
        }
        let kind = std::mem::discriminant(&record.value);
        let key = hash((record.database, &record.key, kind, record.expires_at_ms));
        let mut hashes = if record.is_last { key } else { 0 };
        let (class, mut end_ms) = (self.class_of(record), record.expires_at_ms.unwrap_or(NEVER));
        let mut add = |element: u64| hashes = hashes.wrapping_add(hash((key, element)));
        match &record.value {
            Value::String(bytes) => add(hash(bytes)),
            Value::List(items) => {
                (self.carry.list_len..).zip(items).for_each(|indexed| add(hash(indexed)));
                self.carry.list_len += items.len();
            }
            Value::Set(members) => members.iter().for_each(|member| add(hash(member))),
            Value::SortedSet(members) => {
                // The sum turns -0 into 0, which is the same score.
                members.iter().for_each(|(name, score)| add(hash((name, (score + 0.0).to_bits()))));
            }
            Value::Hash(fields, times) => {
                let times = times.iter().copied().chain(std::iter::repeat(0));
                for (field, at) in fields.iter().zip(times) {
                    let own_end_ms = if at == 0 { end_ms } else { at.min(end_ms) };
                    self.carry.fields_end_ms = self.carry.fields_end_ms.max(own_end_ms);
                    let sum = Sum { keys: 0, hashes: hash((key, field, at)) };
                    self.sums.entry(class(own_end_ms)).or_default().add(sum);
                }
                end_ms = self.carry.fields_end_ms;
            }
            Value::Stream(stream) => add_stream(stream, record.is_last, &mut self.carry, &mut add),
        }
        let sum = Sum { keys: record.is_last.into(), hashes };
        self.sums.entry(class(end_ms)).or_default().add(sum);
    }

    /// Moves all that `other` has into this digest.
    pub(super) fn absorb(&mut self, other: Self) {
        for (class, sum) in other.sums {
            self.sums.entry(class).or_default().add(sum);
        }
    }

    /// Compares the keys that expire after `horizon_ms`, but for some that do soon after it.
    /// Returns their number, or says where the cluster differs from this source.
    pub(super) fn compare(&self, cluster: &Self, horizon_ms: u64) -> Result<u64, String> {
        let sum = |digest: &Self, class| digest.sums.get(&class).copied().unwrap_or_default();
        let only_there = cluster.sums.keys().filter(|class| !self.sums.contains_key(class));
        let all = self.sums.keys().chain(only_there).copied();
        let lasting = all.filter(|class| class.expires_from_ms > horizon_ms);
        let differing = lasting.clone().filter(|&class| sum(self, class) != sum(cluster, class));
        let Some(class) = differing.clone().min() else {
            return Ok(lasting.map(|class| sum(self, class).keys).sum());
        };
        let Class { database, first_slot, expires_from_ms } = class;
        let last_slot = first_slot + RANGE_SLOTS - 1;
        let how = match (sum(self, class).keys, sum(cluster, class).keys) {
            (ours, theirs) if ours == theirs => format!("both have {ours}, but not the same"),
            (ours, theirs) => format!("the source has {ours}, and the cluster {theirs}"),
        };
        let more = match differing.count() - 1 {
            0 => String::new(),
            count => format!("; more such ranges that differ: {count}"),
        };
        Err(format!(
            "of the keys in database {database} and slots {first_slot} to {last_slot} that {}, \
             {how}{more}",
            expiry_words(expires_from_ms)
        ))
    }

    /// The class of what a record has, by the time at which that expires.
    fn class_of(&self, record: &Record) -> impl Fn(u64) -> Class + use<> {
        let (database, origin_ms) = (record.database, self.origin_ms);
        let first_slot = SlotId::of_key(&record.key).get() / RANGE_SLOTS * RANGE_SLOTS;
        move |end_ms| {
            let left = end_ms.saturating_sub(origin_ms);
            let low_bits = (u64::BITS - left.leading_zeros()).saturating_sub(CLASS_BITS);
            let from_ms = origin_ms + (left >> low_bits << low_bits);
            Class {
                database,
                first_slot,
                expires_from_ms: if end_ms == NEVER { NEVER } else { from_ms },
            }
        }
    }
}

fn add_stream(stream: &Stream, is_last: bool, carry: &mut Carry, add: &mut impl FnMut(u64)) {
    let id = |id: StreamId| (id.ms, id.sequence);
    for entry in &stream.entries {
        add(hash(("entry", id(entry.id), &entry.fields)));
    }
    if is_last {
        let head = stream.head;
        add(hash(("head", id(head.last_id), id(head.max_deleted_id), head.entries_added)));
    }
    for group in &stream.groups {
        if carry.group.as_ref() != Some(&group.name) {
            (carry.group, carry.consumer) = (Some(group.name.clone()), None);
            add(hash(("group", &group.name, id(group.last_id), group.entries_read)));
        }
        for consumer in &group.consumers {
            let owner = hash((&group.name, &consumer.name));
            if carry.consumer.as_ref() != Some(&consumer.name) {
                carry.consumer = Some(consumer.name.clone());
                add(hash(("consumer", owner, consumer.seen_at_ms, consumer.active_at_ms)));
            }
            for it in &consumer.pending {
                add(hash(("pending", owner, id(it.id), it.delivered_at_ms, it.deliveries)));
            }
        }
    }
}

fn hash(value: impl Hash) -> u64 {
    HASHER.hash_one(value)
}

fn expiry_words(from_ms: u64) -> String {
    /// Later ones cannot be written as a date.
    const YEAR_10000_MS: u64 = 253_402_300_800_000;
    match from_ms {
        NEVER => "do not expire".to_owned(),
        YEAR_10000_MS.. => "expire after the year 9999".to_owned(),
        _ => {
            let from =
                humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(from_ms));
            format!("expire at {from} or somewhat later")
        }
    }
}

#[cfg(test)]
mod tests;
