//! The settings that `CONFIG SET` stores for the whole cluster, and their values on this node.
//!
//! Not here: the command (`config`), and how a change reaches the nodes (`clients::changes`).

use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use coracle_engine::EventClasses;
use coracle_engine::command::parse_integer;
use coracle_setup::config::{Config, SLOWLOG_LEN_MAX};
use coracle_setup::data_dir::StoredSettings;

use super::timings::Timings;
use crate::mutex::lock;

struct Row {
    /// The name under which it is stored, and the one that it had before Redis 7.
    names: &'static [&'static str],
    /// Its value while none is stored.
    default: fn(&Config) -> i64,
    kind: Kind,
}

#[derive(Clone, Copy)]
enum Kind {
    /// With the least and the greatest value.
    Integer(i64, i64),
    /// It may have a unit, as in `4kb`.
    Bytes,
    Events,
    /// `yes` is 1, and `no` is 0.
    Switch,
}

const COUNT: Kind = Kind::Integer(0, i64::MAX);
const SWITCH: [&str; 2] = ["no", "yes"];
const INT_MAX: i64 = i32::MAX as i64;

const fn setting(names: &'static [&'static str], default: fn(&Config) -> i64, kind: Kind) -> Row {
    Row { names, default, kind }
}

static ROWS: [Row; 18] = [
    setting(
        &["notify-keyspace-events"],
        |it| it.notify_keyspace_events().bits().into(),
        Kind::Events,
    ),
    setting(&["tracking-table-max-keys"], |_| 1_000_000, COUNT),
    setting(&["timeout"], |it| it.values().timeout.into(), Kind::Integer(0, INT_MAX)),
    setting(
        &["slowlog-log-slower-than"],
        |it| it.values().slowlog_log_slower_than,
        Kind::Integer(-1, i64::MAX),
    ),
    setting(
        &["slowlog-max-len"],
        |it| it.values().slowlog_max_len.into(),
        Kind::Integer(0, SLOWLOG_LEN_MAX as i64),
    ),
    // Whether the data came from a single server, see `cluster_mode`.
    setting(&["single-server"], |_| 0, Kind::Switch),
    // The sizes at which Redis changes the encoding of a collection. They have no effect, but
    // provisioning tools and test suites set them and read them back.
    setting(&["hash-max-listpack-entries", "hash-max-ziplist-entries"], |_| 512, COUNT),
    setting(&["hash-max-listpack-value", "hash-max-ziplist-value"], |_| 64, Kind::Bytes),
    setting(&["hll-sparse-max-bytes"], |_| 3000, Kind::Bytes),
    setting(&["list-compress-depth"], |_| 0, Kind::Integer(0, INT_MAX)),
    setting(
        &["list-max-listpack-size", "list-max-ziplist-size"],
        |_| -2,
        Kind::Integer(-INT_MAX - 1, INT_MAX),
    ),
    setting(&["set-max-intset-entries"], |_| 512, COUNT),
    setting(&["set-max-listpack-entries"], |_| 128, COUNT),
    setting(&["set-max-listpack-value"], |_| 64, COUNT),
    setting(&["stream-node-max-bytes"], |_| 4096, Kind::Bytes),
    setting(&["stream-node-max-entries"], |_| 100, COUNT),
    setting(&["zset-max-listpack-entries", "zset-max-ziplist-entries"], |_| 128, COUNT),
    setting(&["zset-max-listpack-value", "zset-max-ziplist-value"], |_| 64, Kind::Bytes),
];

/// A setting, by its position in [`ROWS`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Setting(usize);

impl Setting {
    const EVENTS: Self = Self(0);
    const TRACKING_KEYS: Self = Self(1);
    const TIMEOUT: Self = Self(2);
    const SLOWER_THAN: Self = Self(3);
    const SLOWLOG_LEN: Self = Self(4);
    const SINGLE_SERVER: Self = Self(5);

    pub(super) fn all() -> impl Iterator<Item = Self> {
        (0..ROWS.len()).map(Self)
    }

    /// Finds a setting by any of its names, in any case.
    pub(super) fn find(name: &[u8]) -> Option<Self> {
        let is_meant = |known: &&str| known.as_bytes().eq_ignore_ascii_case(name);
        Self::all().find(|setting| setting.names().iter().any(is_meant))
    }

    pub(super) fn names(self) -> &'static [&'static str] {
        ROWS[self.0].names
    }

    /// Whether a node that has no configuration yet can change it for itself.
    pub(super) const fn can_be_local(self) -> bool {
        !matches!(self, Self::EVENTS | Self::TRACKING_KEYS | Self::TIMEOUT | Self::SINGLE_SERVER)
    }

    /// The error says which texts are valid.
    pub(super) fn parse(self, text: &[u8]) -> Result<i64, String> {
        let (value, min, max) = match ROWS[self.0].kind {
            Kind::Events => return Ok(EventClasses::parse(text)?.bits().into()),
            Kind::Switch => {
                let found = SWITCH.iter().position(|it| it.as_bytes().eq_ignore_ascii_case(text));
                return found.map(|it| it as i64).ok_or_else(|| "it must be yes or no".to_owned());
            }
            Kind::Bytes => (parse_bytes(text), 0, i64::MAX),
            Kind::Integer(min, max) => (parse_integer(text), min, max),
        };
        let valid = value.filter(|value| (min..=max).contains(value));
        valid.ok_or_else(|| format!("it must be an integer from {min} to {max}"))
    }

    /// The inverse of [`Self::parse`].
    pub(super) fn text(self, value: i64) -> String {
        if self == Self::EVENTS { format!("{:#}", classes(value)) } else { self.show(value) }
    }

    /// A value as `CONFIG GET` shows it.
    pub(super) fn show(self, value: i64) -> String {
        match ROWS[self.0].kind {
            Kind::Events => classes(value).to_string(),
            Kind::Switch => SWITCH[usize::from(value != 0)].to_owned(),
            Kind::Integer(..) | Kind::Bytes => value.to_string(),
        }
    }

    pub(super) fn default_in(self, config: &Config) -> i64 {
        (ROWS[self.0].default)(config)
    }
}

const fn classes(value: i64) -> EventClasses {
    EventClasses::from_bits(value as u16)
}

/// Parses a size with the units of `redis.conf`: `1k` is 1000 bytes, and `1kb` is 1024.
fn parse_bytes(text: &[u8]) -> Option<i64> {
    let (digits, unit) = text.split_at(text.iter().take_while(|it| it.is_ascii_digit()).count());
    let factor = match &unit.to_ascii_lowercase()[..] {
        b"" | b"b" => 1,
        b"k" => 1_000,
        b"m" => 1_000_000,
        b"g" => 1_000_000_000,
        b"kb" => 1 << 10,
        b"mb" => 1 << 20,
        b"gb" => 1 << 30,
        _ => return None,
    };
    parse_integer(digits)?.checked_mul(factor)
}

/// The values that one node uses.
pub(crate) struct Settings {
    values: [AtomicI64; ROWS.len()],
    stored: Mutex<StoredSettings>,
    maxdisk_bytes: AtomicU64,
    timings: Arc<Timings>,
}

impl Settings {
    pub(crate) fn new(config: &Config, timings: Arc<Timings>) -> Self {
        let values = ROWS.each_ref().map(|row| AtomicI64::new((row.default)(config)));
        Self {
            values,
            stored: Mutex::default(),
            maxdisk_bytes: config.maxdisk_bytes.into(),
            timings,
        }
    }

    /// The current `maxdisk`, which belongs to this node and is not stored; 0 for none.
    pub(crate) fn maxdisk_bytes(&self) -> u64 {
        self.maxdisk_bytes.load(Ordering::Relaxed)
    }

    pub(super) fn set_maxdisk_bytes(&self, bytes: u64) {
        tracing::info!(target: "node", bytes, "maxdisk is changed until the next start");
        self.maxdisk_bytes.store(bytes, Ordering::Relaxed);
    }

    pub(crate) fn notify_keyspace_events(&self) -> EventClasses {
        classes(self.get(Setting::EVENTS))
    }

    /// `usize::MAX` if the setting is 0, which means no limit.
    pub(crate) fn tracking_keys_max(&self) -> usize {
        let max = usize::try_from(self.get(Setting::TRACKING_KEYS));
        max.ok().filter(|&max| max > 0).unwrap_or(usize::MAX)
    }

    /// The idle timeout of clients; 0 for none.
    pub(crate) fn timeout_seconds(&self) -> u32 {
        self.get(Setting::TIMEOUT) as u32
    }

    /// Whether `plain_port_mode = "auto"` tells no client of the cluster.
    pub(super) fn is_single_server(&self) -> bool {
        self.get(Setting::SINGLE_SERVER) != 0
    }

    /// The stored settings that are in use.
    pub(crate) fn stored(&self) -> StoredSettings {
        lock(&self.stored).clone()
    }

    /// Uses a newer version. A value that this release cannot read counts as not stored.
    pub(crate) fn follow(&self, next: StoredSettings, config: &Config) {
        for setting in Setting::all() {
            let text = next.values.get(setting.names()[0]);
            let value = text.and_then(|text| setting.parse(text.as_bytes()).ok());
            self.set(setting, value.unwrap_or_else(|| setting.default_in(config)));
        }
        *lock(&self.stored) = next;
    }

    pub(super) fn get(&self, setting: Setting) -> i64 {
        self.values[setting.0].load(Ordering::Relaxed)
    }

    pub(super) fn set(&self, setting: Setting, value: i64) {
        self.values[setting.0].store(value, Ordering::Relaxed);
        match setting {
            Setting::SLOWER_THAN => self.timings.slowlog.set_slower_than_us(value),
            Setting::SLOWLOG_LEN => self.timings.slowlog.set_max_len(value as u32),
            _ => {}
        }
    }
}
