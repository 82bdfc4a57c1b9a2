//! What dumps hold, what they will cost, and what of it Coracle cannot store.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use coracle_dial::Info;
use coracle_engine::Database;
use coracle_engine::command::{
    COMMAND_BYTES_MAX, KEY_BYTES_MAX, STRING_BYTES_MAX, VALUE_BYTES_MAX,
};
use coracle_rdb::{Record, Timed, Unsupported, Value};
use coracle_setup::fatal::Fatal;
use serde::Serialize;

use crate::Cluster;

const EXAMPLES_MAX: usize = 3;
const EXAMPLE_BYTES_MAX: usize = 60;
/// Names of modules come from the file, so there could be any number of them.
const OBSTACLES_MAX: usize = 64;

// What the engine counts (`store::totals`), rounded. An end-to-end test compares the two.
const KEY_BYTES: usize = 96;
/// A key and a string that together are no longer cost nothing more.
const INLINE_BYTES: usize = 53;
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
    /// An estimate of the memory for one replica of all data, without the value cache.
    pub memory_bytes: u64,
    /// What cannot be moved.
    pub obstacles: BTreeMap<Obstacle, Found>,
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
#[derive(Debug, Default)]
pub struct Found {
    /// Keys, or for what belongs to no key, occurrences.
    pub count: u64,
    /// The first few keys, shortened, as `name` or `[db3]name`.
    pub examples: Vec<String>,
}

/// The memory of one node, against its part of an import.
#[derive(Clone, Copy, Debug)]
pub struct NodeMemory {
    /// The node that was asked.
    pub node: u32,
    /// Its part of [`Survey::memory_bytes`], by the shards that it has.
    pub needed_bytes: u64,
    /// Its `maxmemory`.
    pub limit_bytes: u64,
}

/// The size of a key, or of a piece.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Size {
    data_bytes: usize,
    memory_bytes: usize,
}

impl Survey {
    /// Asks one node for its limit. `None` if it has none.
    ///
    /// # Errors
    /// If the cluster does not answer.
    pub fn node_memory(&self, cluster: &Cluster) -> Result<Option<NodeMemory>, Fatal> {
        let configuration = cluster.configuration()?;
        let info = Info::of(&cluster.call(&[b"INFO"])?);
        let node = info.get::<u32>("coracle_node");
        let limit = info.get::<u64>("maxmemory").filter(|&limit| limit > 0);
        Ok(node.zip(limit).map(|(node, limit_bytes)| {
            let shards = configuration.shards.len() as u32;
            let held = (0..shards).filter(|&it| configuration.replicas(it).contains(&node)).count();
            let needed_bytes = self.memory_bytes / u64::from(shards.max(1)) * held as u64;
            NodeMemory { node, needed_bytes, limit_bytes }
        }))
    }

    /// Counts a key, given its last piece and the size of all.
    pub(super) fn add(&mut self, record: &Record, size: Size) {
        let counts = self.databases.entry(record.database).or_default();
        *match record.value {
            Value::String(_) => &mut counts.strings,
            Value::List(_) => &mut counts.lists,
            Value::Set(_) => &mut counts.sets,
            Value::SortedSet(_) => &mut counts.sorted_sets,
            Value::Hash(_) => &mut counts.hashes,
            Value::Stream(_) => &mut counts.streams,
        } += 1;
        counts.expiring += u64::from(record.expires_at_ms.is_some());
        self.data_bytes += size.data_bytes as u64;
        self.memory_bytes += size.memory_bytes as u64;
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
        let found = self.obstacles.entry(obstacle).or_default();
        found.count += 1;
        if let Some((database, key)) = key.filter(|_| found.examples.len() < EXAMPLES_MAX) {
            let label = if database == 0 { String::new() } else { format!("[db{database}]") };
            let start = coracle_text::one_line(&key[..key.len().min(EXAMPLE_BYTES_MAX)]);
            let dots = if key.len() > EXAMPLE_BYTES_MAX { "..." } else { "" };
            found.examples.push(format!("{label}{start}{dots}"));
        }
    }
}

impl Obstacle {
    /// Whether whole keys are left out for it.
    pub const fn loses_keys(&self) -> bool {
        use Unsupported::{Functions, IdempotentIds, KeyMetadata, ModuleData, ReleasedEntries};
        !matches!(
            self,
            Self::Feature(
                ModuleData(_) | KeyMetadata | IdempotentIds | Functions | ReleasedEntries
            )
        )
    }

    /// What an import does about it, if it is told to go on.
    pub const fn consequence(&self) -> &'static str {
        match self {
            Self::Feature(Unsupported::Functions | Unsupported::ModuleData(_)) => "left out",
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
    pub(super) fn of(record: &Timed<Record>) -> Result<Self, Obstacle> {
        let key = record.key.len();
        match record.database {
            number if Database::numbered(number).is_none() => return Err(Obstacle::Database),
            _ if key > KEY_BYTES_MAX => return Err(Obstacle::LongKey),
            0 if Database::of_key(&record.key) != Database::FIRST => {
                return Err(Obstacle::ReservedKey);
            }
            _ => {}
        }
        let (mut strings, mut bytes, mut longest) = (0, 0, 0);
        let mut rows_bytes = rows_bytes(&record.value, |string| {
            (strings, bytes, longest) =
                (strings + 1, bytes + string.len(), longest.max(string.len()));
            string.len()
        });
        if let Value::Hash(fields) = &record.value {
            let timed = fields.iter().zip(&record.field_times).filter(|it| *it.1 != 0);
            rows_bytes += timed.map(|((field, _), _)| TIMED_BYTES + 2 * field.len()).sum::<usize>();
            strings += 2 * record.field_times.len();
        }
        let command_bytes = COMMAND_OVERHEAD_BYTES + key + bytes + FRAMING_BYTES * strings;
        let is_too_long = match record.value {
            Value::String(_) => bytes > STRING_BYTES_MAX,
            _ => longest > VALUE_BYTES_MAX || command_bytes > COMMAND_BYTES_MAX,
        };
        if is_too_long {
            return Err(Obstacle::LongValue);
        }
        let mut size = Self { data_bytes: bytes, memory_bytes: rows_bytes + rows_bytes / 4 };
        if record.is_first {
            let (short, root) = match &record.value {
                Value::String(_) if bytes <= STRING_IN_MEMORY_BYTES_MAX => (bytes, 0),
                Value::String(_) => (0, 0),
                _ => (0, COLLECTION_BYTES),
            };
            let outside = if key + short > INLINE_BYTES { key + short } else { 0 };
            let expiry = record.expires_at_ms.map_or(0, |_| EXPIRY_BYTES + key);
            size.add(Self { data_bytes: key, memory_bytes: KEY_BYTES + root + outside + expiry });
        }
        Ok(size)
    }

    pub(super) const fn add(&mut self, other: Self) {
        self.data_bytes += other.data_bytes;
        self.memory_bytes += other.memory_bytes;
    }
}

/// Bytes of the rows that the engine makes of a value. `len` sees each of its strings once.
fn rows_bytes(value: &Value, mut len: impl FnMut(&[u8]) -> usize) -> usize {
    match value {
        Value::String(string) => Some(len(string)).filter(|&it| it > VALUE_BYTES_MAX).unwrap_or(0),
        Value::List(all) => all.iter().map(|it| ROW_BYTES + len(it)).sum(),
        Value::Set(all) => all.iter().map(|it| NAMED_ROW_BYTES + len(it)).sum(),
        Value::SortedSet(all) => all.iter().map(|(member, _)| 2 * len(member) + SCORED_BYTES).sum(),
        Value::Hash(all) => all.iter().map(|it| NAMED_ROW_BYTES + len(&it.0) + len(&it.1)).sum(),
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
