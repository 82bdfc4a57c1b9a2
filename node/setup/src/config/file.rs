//! The configuration file (TOML): its schema, and error messages with suggestions for unknown keys.

use std::ops::Range;
use std::path::{Path, PathBuf};

use coracle_control::Role;
use coracle_text::{Unusable, lookalike, read_file};
use serde::de::{self, DeserializeOwned, Visitor};
use serde::{Deserialize, Deserializer};
use toml::de::DeTable;

use super::size::ByteSize;
use super::tls::TlsTable;
use crate::data_dir::Hex;
use crate::fatal::Fatal;
use crate::logging::LogFormat;
use crate::spelling::closest;

/// The schema of the file. Everything is optional here; `super::resolve` checks what is required.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct File {
    pub(super) id: Option<u32>,
    pub(super) cluster: Option<String>,
    pub(super) data_dir: Option<PathBuf>,
    pub(super) cores: Option<Vec<u16>>,
    pub(super) core_count: Option<u16>,
    pub(super) shards: Option<u16>,
    pub(super) groups: Option<u32>,
    pub(super) shard_count: Option<u32>,
    pub(super) bucket_count: Option<u16>,
    pub(super) join: Option<Vec<String>>,
    pub(super) role: Option<Role>,
    pub(super) zone: Option<String>,
    pub(super) advertise_replicas: Option<bool>,
    pub(super) follower_reads: Option<FollowerReads>,
    pub(super) pipeline_order: Option<Order>,
    pub(super) bind: Option<Vec<std::net::IpAddr>>,
    pub(super) host: Option<String>,
    pub(super) port: Option<u16>,
    pub(super) core_port: Option<u16>,
    pub(super) peer_port: Option<u16>,
    pub(super) admin_port: Option<u16>,
    pub(super) console: Option<bool>,
    pub(super) requirepass_file: Option<PathBuf>,
    pub(super) peer_secret_file: Option<PathBuf>,
    pub(super) allow_insecure: Option<bool>,
    pub(super) allow_founding: Option<bool>,
    pub(super) maxclients: Option<u32>,
    pub(super) timeout: Option<u32>,
    pub(super) slowlog_log_slower_than: Option<i64>,
    pub(super) slowlog_max_len: Option<u32>,
    pub(super) script_time_ms: Option<u32>,
    pub(super) script_memory: Option<ByteSize>,
    pub(super) script_cache: Option<ByteSize>,
    pub(super) script_threads: Option<u32>,
    pub(super) maxmemory: Option<ByteSize>,
    pub(super) value_cache: Option<ByteSize>,
    pub(super) prefault: Option<ByteSize>,
    pub(super) replaces_disk: Option<Vec<Hex>>,
    pub(super) maxdisk: Option<ByteSize>,
    pub(super) log: Option<String>,
    pub(super) log_format: Option<LogFormat>,
    #[serde(default)]
    pub(super) tls: TlsTable,
    #[serde(default)]
    pub(super) wal: FileWal,
    #[serde(default)]
    pub(super) checkpoint: FileCheckpoint,
    #[serde(default)]
    pub(super) raft: FileRaft,
    pub(super) nodes: Option<Vec<FileNode>>,
}

/// Which connections may read from a follower. Such reads are linearizable too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum FollowerReads {
    /// Those that have sent READONLY
    Readonly,
    /// All that have not sent READWRITE
    Always,
}

/// The values of `pipeline_order`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(super) enum Order {
    /// All, as in Redis
    Connection,
    /// Only those on the same bucket
    Bucket,
}

/// Table `[wal]`.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct FileWal {
    pub(super) segment_size: Option<ByteSize>,
    pub(super) direct_io: Option<bool>,
    pub(super) min_size: Option<ByteSize>,
    pub(super) max_size: Option<ByteSize>,
    pub(super) scrub_interval: Option<u32>,
}

/// Table `[checkpoint]`.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct FileCheckpoint {
    pub(super) bytes: Option<ByteSize>,
    pub(super) period: Option<u32>,
}

/// Table `[raft]`.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct FileRaft {
    pub(super) tick_ms: Option<u32>,
    pub(super) election_ticks: Option<u32>,
    pub(super) heartbeat_ticks: Option<u32>,
    pub(super) check_interval: Option<u32>,
    pub(super) lease_reads: Option<bool>,
    pub(super) leaders: Option<Vec<u32>>,
}

/// One `[[nodes]]` table.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct FileNode {
    pub(super) id: u32,
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) core_port: u16,
    pub(super) peer_port: u16,
    pub(super) role: Option<Role>,
    pub(super) zone: Option<String>,
}

/// Reads and parses a configuration file.
pub(super) fn read(path: &Path) -> Result<File, Fatal> {
    let text = read_file(path).map_err(|Unusable { cause, fix }| {
        Fatal::usage(format!("cannot read the configuration file {}", path.display()), cause, fix)
    })?;
    parse(&text, &path.display().to_string())
}

/// Parses the text of a file; `name` is for messages.
pub(super) fn parse(text: &str, name: &str) -> Result<File, Fatal> {
    toml::from_str(text).map_err(|error| {
        let line = error
            .span()
            .and_then(|span| text.get(..span.start))
            .map_or(1, |before| 1 + before.matches('\n').count());
        let mut message = error.message().trim_end().to_owned();
        let fix = if let Some(name) = error.span().and_then(|span| did_you_mean(text, &span)) {
            format!("did you mean `{name}`?")
        } else if let Some(found) = text.lines().nth(line - 1).and_then(lookalike) {
            message += &format!("; the line has {found}");
            "type that character anew".to_owned()
        } else {
            "`coracle node --help` tells the form of every setting".to_owned()
        };
        Fatal::usage(format!("{name}, line {line} is not a valid configuration"), message, fix)
    })
}

/// The closest known key, if `span` of `text` is an unknown key that resembles one.
fn did_you_mean(text: &str, span: &Range<usize>) -> Option<String> {
    let root = DeTable::parse(text).ok()?.into_inner();
    let suggest = |table: &DeTable<'_>, known: &[&str]| {
        let key: &str = table.keys().find(|key| key.span() == *span)?.get_ref();
        closest(key, known.iter().copied()).filter(|_| !known.contains(&key))
    };
    suggest(&root, keys_of::<File>()).or_else(|| {
        root.iter().find_map(|(name, value)| {
            let known = keys_of_table(name.get_ref())?;
            let list = value.get_ref().as_array().into_iter().flat_map(|list| list.iter());
            list.chain([value]).find_map(|table| suggest(table.get_ref().as_table()?, known))
        })
    })
}

/// The keys of the table with this name; `None` if [`File`] has no such table.
pub(super) fn keys_of_table(name: &str) -> Option<&'static [&'static str]> {
    match name {
        "tls" => Some(keys_of::<TlsTable>()),
        "wal" => Some(keys_of::<FileWal>()),
        "checkpoint" => Some(keys_of::<FileCheckpoint>()),
        "raft" => Some(keys_of::<FileRaft>()),
        "nodes" => Some(keys_of::<FileNode>()),
        _ => None,
    }
}

/// The field names of a struct, which its derived `Deserialize` passes to the deserializer.
pub(super) fn keys_of<T: DeserializeOwned>() -> &'static [&'static str] {
    struct Probe<'a>(&'a mut &'static [&'static str]);

    impl<'de> Deserializer<'de> for Probe<'_> {
        type Error = de::value::Error;

        fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Self::Error> {
            Err(de::Error::custom("there is no input"))
        }

        fn deserialize_struct<V: Visitor<'de>>(
            self,
            _: &'static str,
            fields: &'static [&'static str],
            visitor: V,
        ) -> Result<V::Value, Self::Error> {
            *self.0 = fields;
            self.deserialize_any(visitor)
        }

        serde::forward_to_deserialize_any! {
            bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit
            unit_struct newtype_struct seq tuple tuple_struct map enum identifier ignored_any
        }
    }

    let mut keys: &[&str] = &[];
    let _ = T::deserialize(Probe(&mut keys));
    keys
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A wrong key names its line and the key that was probably meant.
    #[test]
    fn unknown_keys_are_refused_with_a_suggestion() {
        let cases: &[(&str, &str, &str)] = &[
            ("id = 1\ndat_dir = \"x\"\n", "line 2", "did you mean `data_dir`?"),
            ("[wal]\nsegmentsize = 1\n", "line 2", "did you mean `segment_size`?"),
            ("[checkpoint]\nperiods = 9\n", "line 2", "did you mean `period`?"),
            ("[raft]\ntick = 25\n", "line 2", "did you mean `tick_ms`?"),
            ("id = 1\nraft.tick = 25\n", "line 2", "did you mean `tick_ms`?"),
            ("wal = { \"direct-io\" = true }\n", "line 1", "did you mean `direct_io`?"),
            ("\u{feff}[[nodes]]\r\nprot = 1\r\n", "line 2", "did you mean `port`?"),
            ("id = 1\n[rafts]\n", "line 2", "did you mean `raft`?"),
        ];
        for &(text, line, fix) in cases {
            let error = parse(text, "c.toml").expect_err(text);
            assert!(error.what.contains(line), "{text}: {error}");
            assert_eq!(error.fix, fix, "{text}: {error}");
        }
        let far = parse("zzzzzzzzzzzz = 1\n", "c.toml").expect_err("unknown");
        assert!(!far.fix.contains("did you mean"), "{far}");
    }

    /// Values of the wrong kind say what was expected.
    #[test]
    fn wrong_values_are_explained() {
        let cases: &[(&str, &str)] = &[
            ("maxmemory = \"lots\"", "is not a size"),
            ("id = \"one\"", "expected u32"),
            ("bind = [\"localhost\"]", "invalid IP address"),
            ("log_format = \"xml\"", "unknown variant"),
        ];
        for &(text, needle) in cases {
            let error = parse(text, "c.toml").expect_err(text);
            assert!(error.cause.contains(needle), "{text}: {error}");
        }
    }
}
