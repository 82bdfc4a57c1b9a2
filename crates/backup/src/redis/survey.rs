//! What dumps hold, what they will cost, and what of it Coracle cannot store.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::ops::{Range, RangeInclusive};

use coracle_engine::command::{
    COMMAND_BYTES_MAX, KEY_BYTES_MAX, STRING_BYTES_MAX, VALUE_BYTES_MAX,
};
use coracle_engine::{Backlog, Database, SlotId};
use coracle_rdb::{Record, Unsupported, Value};
use coracle_setup::fatal::Fatal;
use serde::Serialize;

use super::needs::{Cost, Costs, Needs};
use crate::Cluster;

const EXAMPLES_MAX: usize = 3;
const EXAMPLE_BYTES_MAX: usize = 60;
/// Names of modules come from the file, so there could be any number of them.
const OBSTACLES_MAX: usize = 64;

// What the engine counts (`store::totals`), rounded. An end-to-end test compares the two.
const KEY_BYTES: usize = 96;
/// A key and a string that together are no longer cost nothing more.
const INLINE_BYTES: usize = 53;
/// Nor does a key of this length beside any other value.
const INLINE_KEY_BYTES: usize = 22;
/// Longer strings are on disk, up to [`VALUE_BYTES_MAX`].
const STRING_IN_MEMORY_BYTES_MAX: usize = 64;
const EXPIRY_BYTES: usize = 48;
const COLLECTION_BYTES: usize = 80;
const ROW_BYTES: usize = 2;
/// A row that is found by a name also has its hash and length.
const NAMED_ROW_BYTES: usize = 7;
/// A member of a sorted set has two rows, each with its score.
const SCORED_BYTES: usize = 27;
const ENTRY_BYTES: usize = 18;
/// A field that expires has two more rows, each with its name and time.
const TIMED_BYTES: usize = 39;
const GROUP_BYTES: usize = 48;
const PENDING_BYTES: usize = 80;
/// A collection up to this size is one block without free space.
const LEAF_BYTES: usize = 1024;
/// What a longer one adds for its branch, and for the leaves that stay nearly empty.
const BRANCH_BYTES: u64 = 160;
/// Rows up to this length fill their blocks well.
const SHORT_ROW_BYTES: usize = 64;
/// The allocator rounds the blocks of rows from this length on only to whole pages.
const HUGE_ROW_BYTES: usize = 512 << 10;
/// The free space of a key in its table.
const KEY_SLACK_BYTES: usize = 12;
/// Commands with strings from this length on fill their batches, and leave larger buffers.
const LONG_STRING_BYTES_MIN: usize = 256;
/// What a key adds to its name and value in the log, and in a checkpoint.
const RECORD_BYTES: usize = 96;
const CHECKPOINT_KEY_BYTES: usize = 40;

/// What a string adds at most to a payload or a command, beside its bytes.
const FRAMING_BYTES: usize = 10;
/// The same for the other arguments of a command, and the counters of a stream.
const COMMAND_OVERHEAD_BYTES: usize = 1024;

/// The result of reading dumps once.
#[derive(Debug, Default)]
pub struct Survey {
    /// The dumps, in their order.
    pub origins: Vec<Origin>,
    /// The keys that will be imported, by database.
    pub databases: BTreeMap<u32, Counts>,
    /// Keys that have expired since the dump was made. No other figure includes them.
    pub expired: u64,
    /// The size of keys and values.
    pub data_bytes: u64,
    /// An estimate of the memory that one replica counts for all data, without the value cache.
    pub memory_bytes: u64,
    /// What cannot be moved.
    pub obstacles: BTreeMap<Obstacle, Found>,
    /// Hashes with times of fields that are too far away. They get the latest time instead.
    pub far_field_times: Found,
    /// Slots of a Redis Cluster whose shard is in none of the dumps.
    pub missing_slots: Option<RangeInclusive<u16>>,
    costs: Costs,
}

/// Where a dump is from.
#[derive(Debug, Serialize)]
pub struct Origin {
    /// The path or the address.
    pub name: String,
    /// The server that wrote it, such as `Redis 7.2.4`.
    pub server: Option<String>,
    /// The version of its format.
    pub rdb_version: u16,
    /// Its size.
    pub bytes: u64,
}

/// Keys by type.
#[derive(Clone, Copy, Debug, Default, Serialize)]
#[expect(missing_docs, reason = "the names say it all")]
pub struct Counts {
    pub strings: u64,
    pub lists: u64,
    pub sets: u64,
    pub sorted_sets: u64,
    pub hashes: u64,
    pub streams: u64,
    /// Those of them that have an expiry.
    pub expiring: u64,
}

/// A reason why something cannot be moved.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Obstacle {
    /// Coracle lacks the feature.
    Feature(Unsupported),
    /// The key is in a database that a cluster does not have.
    Database,
    /// The key is too long.
    LongKey,
    /// The key would be taken for one of another database.
    ReservedKey,
    /// A string or an element is too long.
    LongValue,
}

/// How often an [`Obstacle`] occurs.
#[derive(Debug, Default, Serialize)]
pub struct Found {
    /// Keys, or for what belongs to no key, occurrences.
    pub count: u64,
    /// The first few keys, shortened, as `name` or `[db3]name`.
    pub examples: Vec<String>,
}

/// The size of a key, or of a piece.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Size {
    data_bytes: usize,
    /// The elements of a list, and their bytes.
    list: (usize, usize),
    cost: Cost,
}

impl Survey {
    /// What a node with one core needs if it holds all keys.
    pub fn needs(&self) -> Needs {
        self.costs.needs()
    }

    /// Checks that each node of `cluster` could take its share, and writes afterwards. With
    /// `is_copy` the keys are added to those that it has. Returns the most that a node needs.
    ///
    /// # Errors
    /// With what to set, if a node has too little memory or disk space.
    pub fn require_fit(&self, cluster: &Cluster, is_copy: bool) -> Result<Needs, Fatal> {
        self.costs.require_fit(cluster, is_copy)
    }

    /// Counts a key, given its last piece and the size of all.
    pub(super) fn add(&mut self, record: &Record, size: Size) {
        let counts = self.databases.entry(record.database).or_default();
        *match record.value {
            Value::String(_) => &mut counts.strings,
            Value::List(_) => &mut counts.lists,
            Value::Set(_) => &mut counts.sets,
            Value::SortedSet(_) => &mut counts.sorted_sets,
            Value::Hash(..) => &mut counts.hashes,
            Value::Stream(_) => &mut counts.streams,
        } += 1;
        counts.expiring += u64::from(record.expires_at_ms.is_some());
        self.data_bytes += size.data_bytes as u64;
        self.memory_bytes += size.cost.memory_bytes;
        let (memory, (len, bytes)) = (size.cost.memory_bytes as usize, size.list);
        let backlog = match record.value {
            Value::Hash(..) => Backlog::of_hash(memory),
            _ => Backlog::of_list(len, bytes, memory),
        };
        let slot = SlotId::of_key(&stored_key(record));
        self.costs.add((record.database, &record.key), slot, Cost { backlog, ..size.cost });
    }

    pub(super) fn note(&mut self, obstacle: Obstacle, key: Option<(u32, &[u8])>) {
        let other = || "(others)".to_owned();
        let is_full = self.obstacles.len() >= OBSTACLES_MAX;
        let obstacle = match obstacle {
            known if !is_full || self.obstacles.contains_key(&known) => known,
            Obstacle::Feature(Unsupported::ModuleValue(_)) => {
                Obstacle::Feature(Unsupported::ModuleValue(other()))
            }
            Obstacle::Feature(Unsupported::ModuleData(_)) => {
                Obstacle::Feature(Unsupported::ModuleData(other()))
            }
            nameless => nameless,
        };
        self.obstacles.entry(obstacle).or_default().add(key);
    }
}

impl Found {
    pub(super) fn add(&mut self, key: Option<(u32, &[u8])>) {
        self.count += 1;
        if let Some((database, key)) = key.filter(|_| self.examples.len() < EXAMPLES_MAX) {
            let label = if database == 0 { String::new() } else { format!("[db{database}]") };
            let start = coracle_text::one_line(&key[..key.len().min(EXAMPLE_BYTES_MAX)]);
            let dots = if key.len() > EXAMPLE_BYTES_MAX { "..." } else { "" };
            self.examples.push(format!("{label}{start}{dots}"));
        }
    }
}

impl Obstacle {
    /// Whether whole keys are left out for it.
    pub const fn loses_keys(&self) -> bool {
        use Unsupported::{
            Functions, IdempotentIds, KeyMetadata, MemberExpiry, ModuleData, ReleasedEntries,
        };
        !matches!(
            self,
            Self::Feature(
                ModuleData(_)
                    | KeyMetadata
                    | IdempotentIds
                    | Functions
                    | ReleasedEntries
                    | MemberExpiry
            )
        )
    }

    /// What an import does about it, if it is told to go on.
    pub const fn consequence(&self) -> &'static str {
        match self {
            Self::Feature(Unsupported::Functions | Unsupported::ModuleData(_)) => "left out",
            Self::Feature(Unsupported::MemberExpiry) => {
                "the members are imported, and never expire"
            }
            Self::Feature(Unsupported::ReleasedEntries) => "they will not be pending",
            Self::Feature(Unsupported::KeyMetadata | Unsupported::IdempotentIds) => {
                "the keys are imported without that"
            }
            Self::Database => "the keys are left out, unless --map-db gives them another number",
            _ => "the keys are left out",
        }
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Feature(Unsupported::Functions) => {
                f.write_str("libraries of functions that together exceed the limit of size")
            }
            Self::Feature(what) => what.fmt(f),
            Self::Database => {
                let (last, Range { start, end }) = (Database::COUNT - 1, Database::COLOCATED);
                write!(f, "keys in databases above {last}, except {start} to {}", end - 1)
            }
            Self::LongKey => write!(f, "keys of more than {} KiB", KEY_BYTES_MAX >> 10),
            Self::ReservedKey => f.write_str("keys that begin with a reserved prefix"),
            Self::LongValue => {
                let (string, element) = (STRING_BYTES_MAX >> 20, VALUE_BYTES_MAX >> 20);
                write!(
                    f,
                    "strings of more than {string} MiB, or elements of more than {element} MiB"
                )
            }
        }
    }
}

impl Size {
    /// The size of a piece, or why Coracle cannot store it.
    pub(super) fn of(record: &Record) -> Result<Self, Obstacle> {
        let key = record.key.len();
        match record.database {
            number if Database::numbered(number).is_none() => return Err(Obstacle::Database),
            _ if key > KEY_BYTES_MAX => return Err(Obstacle::LongKey),
            0 if Database::of_key(&record.key) != Database::FIRST => {
                return Err(Obstacle::ReservedKey);
            }
            _ => {}
        }
        let (mut strings, mut bytes, mut longest, mut long_bytes) = (0, 0, 0, 0);
        let mut rows_bytes = rows_bytes(&record.value, |string| {
            (strings, bytes, longest) =
                (strings + 1, bytes + string.len(), longest.max(string.len()));
            long_bytes += if string.len() >= LONG_STRING_BYTES_MIN { string.len() } else { 0 };
            string.len()
        });
        if let Value::Hash(fields, times) = &record.value {
            let timed = fields.iter().zip(times).filter(|it| *it.1 != 0);
            rows_bytes += timed.map(|((field, _), _)| TIMED_BYTES + 2 * field.len()).sum::<usize>();
            strings += 2 * times.len();
        }
        let command_bytes = COMMAND_OVERHEAD_BYTES + key + bytes + FRAMING_BYTES * strings;
        let is_too_long = match record.value {
            Value::String(_) => bytes > STRING_BYTES_MAX,
            _ => longest > VALUE_BYTES_MAX || command_bytes > COMMAND_BYTES_MAX,
        };
        if is_too_long {
            return Err(Obstacle::LongValue);
        }
        let mut size = Self::of_rows(record, bytes, rows_bytes);
        size.cost.long_bytes = long_bytes as u64;
        if record.is_first {
            size.add(Self::of_key(record, bytes));
        }
        Ok(size)
    }

    fn of_rows(record: &Record, data_bytes: usize, rows_bytes: usize) -> Self {
        let (rows, is_whole) = (rows_bytes as u64, record.is_first && record.is_last);
        let memory_bytes = rows + rows / 4;
        let mut cost = Cost {
            memory_bytes,
            resident_bytes: memory_bytes,
            checkpoint_bytes: rows,
            ..Cost::default()
        };
        let list =
            if let Value::List(all) = &record.value { (all.len(), data_bytes) } else { (0, 0) };
        let row_count = match &record.value {
            Value::Hash(all, _) => all.len(),
            Value::List(all) | Value::Set(all) => all.len(),
            Value::SortedSet(all) => 2 * all.len(),
            _ => 0,
        };
        match &record.value {
            // The allocator rounds its one block up.
            _ if is_whole && rows_bytes <= LEAF_BYTES => cost.resident_bytes = rows + rows / 5,
            _ if row_count > 0 && rows_bytes >= HUGE_ROW_BYTES * row_count => {
                cost.resident_bytes = rows + rows / 16;
            }
            // Later pieces split the leaves that earlier ones have filled.
            Value::Hash(..) | Value::Set(_) | Value::SortedSet(_) if !is_whole => {
                cost.resident_bytes += memory_bytes / 24;
            }
            _ if rows_bytes <= SHORT_ROW_BYTES * row_count => cost.resident_bytes = rows + rows / 6,
            // Appending fills each leaf.
            Value::List(_) if !is_whole => cost.resident_bytes = rows + rows / 6,
            Value::Stream(it) if rows_bytes > 2 * SHORT_ROW_BYTES * it.entries.len() => {
                cost.resident_bytes = rows + rows / 5;
            }
            _ => {}
        }
        cost.resident_bytes += if rows_bytes > LEAF_BYTES { BRANCH_BYTES } else { 0 };
        Self { data_bytes, list, cost }
    }

    /// What a key adds to its rows. Its first piece has `bytes`.
    fn of_key(record: &Record, bytes: usize) -> Self {
        let key = stored_key(record).len();
        let (short, root, logged) = match &record.value {
            Value::String(_) if bytes <= STRING_IN_MEMORY_BYTES_MAX => (bytes, 0, 0),
            Value::String(_) if bytes <= VALUE_BYTES_MAX => (0, 0, RECORD_BYTES + key + bytes),
            Value::String(_) => (0, 0, 0),
            _ => (0, COLLECTION_BYTES, 0),
        };
        let is_string = matches!(record.value, Value::String(_));
        let outside = match is_string && key + bytes <= INLINE_BYTES {
            true => 0,
            false => short + if key > INLINE_KEY_BYTES { key } else { 0 },
        };
        let expiry = record.expires_at_ms.map_or(0, |_| EXPIRY_BYTES + key);
        let memory_bytes = KEY_BYTES + root + outside + expiry;
        // What is counted for the root of a collection is in the block of its key.
        let cost = Cost {
            keys: 1,
            memory_bytes: memory_bytes as u64,
            resident_bytes: (memory_bytes + KEY_SLACK_BYTES + outside / 4 - root) as u64,
            copied_bytes: (memory_bytes - KEY_BYTES / 3) as u64,
            log_bytes: logged as u64,
            checkpoint_bytes: (CHECKPOINT_KEY_BYTES + key + short) as u64,
            ..Cost::default()
        };
        Self { data_bytes: record.key.len(), list: (0, 0), cost }
    }

    pub(super) fn add(&mut self, other: Self) {
        self.data_bytes += other.data_bytes;
        self.list = (self.list.0 + other.list.0, self.list.1 + other.list.1);
        self.cost += other.cost;
    }
}

/// The key with the prefix of its database, which decides its slot.
fn stored_key(record: &Record) -> Cow<'_, [u8]> {
    Database::numbered(record.database).unwrap_or(Database::FIRST).key(&record.key)
}

/// Bytes of the rows that the engine makes of a value. `len` sees each of its strings once.
fn rows_bytes(value: &Value, mut len: impl FnMut(&[u8]) -> usize) -> usize {
    match value {
        Value::String(string) => Some(len(string)).filter(|&it| it > VALUE_BYTES_MAX).unwrap_or(0),
        Value::List(all) => all.iter().map(|it| ROW_BYTES + len(it)).sum(),
        Value::Set(all) => all.iter().map(|it| NAMED_ROW_BYTES + len(it)).sum(),
        Value::SortedSet(all) => all.iter().map(|(member, _)| 2 * len(member) + SCORED_BYTES).sum(),
        Value::Hash(all, _) => all.iter().map(|it| NAMED_ROW_BYTES + len(&it.0) + len(&it.1)).sum(),
        Value::Stream(stream) => {
            let fields = stream.entries.iter().flat_map(|entry| &entry.fields);
            let mut bytes = fields.map(|it| 2 + len(&it.0) + len(&it.1)).sum::<usize>();
            for group in &stream.groups {
                bytes += GROUP_BYTES + len(&group.name);
                for consumer in &group.consumers {
                    bytes += GROUP_BYTES + len(&consumer.name);
                    bytes += PENDING_BYTES * consumer.pending.len();
                }
            }
            bytes + (ROW_BYTES + ENTRY_BYTES) * stream.entries.len()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn advice_bytes(keys: impl Iterator<Item = (Vec<u8>, Value)>) -> u64 {
        let mut survey = Survey::default();
        for (key, value) in keys {
            let (database, expires_at_ms, is_first, is_last) = (0, None, true, true);
            let record = Record { database, key, expires_at_ms, value, is_first, is_last };
            survey.add(&record, Size::of(&record).unwrap());
        }
        survey.needs().maxmemory_bytes
    }

    fn jobs(count: u32, bytes: usize) -> impl Iterator<Item = (Vec<u8>, Value)> {
        let job = Value::hash(vec![(vec![], vec![0; bytes])]);
        (0..count).map(move |id| (id.to_string().into_bytes(), job.clone()))
    }

    /// BullMQ and RQ keep only ids in their lists. The advice left out the reserve for workers, and
    /// the import failed at its end. A small node reserves more than an eighth.
    #[test]
    fn jobs_whose_ids_wait_in_a_list_need_the_reserve_for_workers() {
        for (bytes, reserve_mib) in [(100_000, 34), (10_000, 8)] {
            let advice = |queue: fn(Vec<Vec<u8>>) -> Value| {
                let ids = jobs(2000, 0).map(|it| it.0).collect();
                advice_bytes(jobs(2000, bytes).chain([(b"wait".into(), queue(ids))]))
            };
            let (waiting, done) = (advice(Value::List), advice(Value::Set));
            assert!(waiting >= done + (reserve_mib << 20), "{waiting} and {done} for {bytes}");
        }
    }

    /// A node takes about 200 bytes more for each. An import of such jobs failed at its end.
    #[test]
    fn hashes_just_above_one_leaf_need_their_branches() {
        let [below, above] = [1000, 1030].map(|bytes| advice_bytes(jobs(50_000, bytes)));
        assert!(above >= below + 50_000 * (30 + 200), "{above} and {below}");
    }
}
