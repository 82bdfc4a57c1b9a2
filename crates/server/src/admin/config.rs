//! `CONFIG`: settings under the names that Redis clients ask for. Those of `settings` are stored
//! for the whole cluster, and `maxmemory` and `maxdisk` can be set on one node. Others need a
//! restart, or cannot change.

use std::ops::RangeInclusive;

use coracle_engine::command::CommandId;
use coracle_engine::{Database, Reply, matches_name};
use coracle_setup::config::{ByteSize, Config};
use coracle_setup::data_dir::StoredSettings;

use super::node_view::NodeView;
use super::replies::{bulk, help, misuse, printable};
use super::settings::{Setting, Settings};
use crate::call::Call;
use crate::clients::state::order_name;
use crate::memory::NodeMemory;

const MAXMEMORY: &str = "maxmemory";
const MAXDISK: &str = "maxdisk";

const HELP: &[&str] = &[
    "CONFIG <subcommand> [<arg> [value] ...]. Subcommands are:",
    "GET <pattern> [<pattern> ...]",
    "    Return settings whose names match.",
    "SET <name> <value> [<name> <value> ...]",
    "    Store notify-keyspace-events, single-server, slowlog-*, timeout or",
    "    tracking-table-max-keys for the whole cluster. Change maxmemory or maxdisk on this node,",
    "    until it restarts.",
    "    Other settings are accepted if nothing changes.",
    "    Encoding thresholds, such as hash-max-listpack-entries, are kept and have no effect.",
    "UNSET <name> [<name> ...]",
    "    Remove stored settings, so that each node goes by its configuration file.",
    "RESETSTAT",
    "    Reset the statistics of commands and errors. All else is counted since the start.",
    "HELP",
    "    Print this help.",
];

/// A valid `CONFIG SET` or `CONFIG UNSET`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SettingsChange {
    /// `None` removes the stored value.
    values: Vec<(Setting, Option<i64>)>,
    maxmemory: Option<u64>,
    maxdisk: Option<u64>,
}

impl SettingsChange {
    /// The version that follows `newest`; `None` if it would be the same.
    pub(crate) fn apply(&self, newest: &StoredSettings) -> Option<StoredSettings> {
        let mut values = newest.values.clone();
        for &(setting, value) in &self.values {
            match value {
                Some(value) => values.insert(setting.names()[0].to_owned(), setting.text(value)),
                None => values.remove(setting.names()[0]),
            };
        }
        (values != newest.values).then(|| StoredSettings { version: newest.version + 1, values })
    }

    /// Sets what belongs to this node, once the rest can no longer fail.
    pub(crate) fn finish(&self, memory: &NodeMemory, settings: &Settings) {
        self.maxdisk.into_iter().for_each(|bytes| settings.set_maxdisk_bytes(bytes));
        self.maxmemory.into_iter().for_each(|bytes| memory.set_limit_bytes(bytes));
    }

    /// Puts its values into the reply to a later `CONFIG GET` of the same transaction.
    pub(crate) fn show_in(&self, reply: &mut Reply, config: &Config) {
        let Reply::Map(pairs) = reply else { return };
        for (name, shown) in pairs {
            let found = if let Reply::Bulk(name) = name { Setting::find(name) } else { None };
            if let Some(&(setting, value)) = self.values.iter().find(|it| Some(it.0) == found) {
                *shown = bulk(&setting.show(value.unwrap_or_else(|| setting.default_in(config))));
            }
        }
    }

    fn push(&mut self, setting: Setting, value: Option<i64>) {
        self.values.retain(|(earlier, _)| *earlier != setting);
        self.values.push((setting, value));
    }
}

/// Executes `CONFIG`. `Err` is the reply if nothing is to be stored.
pub(super) fn execute(call: &Call<'_>, view: &NodeView<'_>) -> Result<SettingsChange, Reply> {
    Err(match (call.id, call.rest()) {
        (CommandId::ConfigGet, patterns @ [_, ..]) => get(patterns, view),
        (CommandId::ConfigSet, pairs @ [_, _, ..]) if pairs.len().is_multiple_of(2) => {
            let change = parse_set(pairs, view)?;
            if can_store(view) && !change.values.is_empty() {
                return Ok(change);
            }
            for &(setting, value) in &change.values {
                value.into_iter().for_each(|value| view.settings.set(setting, value));
            }
            change.finish(view.memory, view.settings);
            Reply::OK
        }
        (CommandId::ConfigUnset, names @ [_, ..]) => return parse_unset(names),
        (CommandId::ConfigResetStat, []) => {
            view.timings.counters.reset();
            view.timings.errors.reset();
            view.denials.reset_counts();
            Reply::OK
        }
        (CommandId::ConfigHelp, []) => help(HELP),
        _ => misuse(call),
    })
}

/// The error that `CONFIG SET` would give for these arguments.
pub(crate) fn config_refusal(pairs: &[&[u8]], view: &NodeView<'_>) -> Option<Reply> {
    parse_set(pairs, view).err()
}

/// All settings, in ascending order of their names. The password is not among them.
fn settings(view: &NodeView<'_>) -> Vec<(&'static str, String)> {
    let config = view.config;
    let bind: Vec<_> = config.bind.iter().map(|ip| ip.to_string()).collect();
    let mut settings = vec![
        ("appendfsync", "always".to_owned()),
        ("appendonly", "yes".to_owned()),
        ("bind", bind.join(" ")),
        ("cluster-enabled", super::cluster_mode::cluster_enabled(view).to_owned()),
        ("databases", Database::COUNT.to_string()),
        ("dir", config.data_dir.display().to_string()),
        ("maxclients", view.maxclients.to_string()),
        (MAXDISK, view.settings.maxdisk_bytes().to_string()),
        (MAXMEMORY, view.memory.limit_bytes().to_string()),
        ("maxmemory-clients", view.memory.client_bytes_max().to_string()),
        ("maxmemory-policy", "noeviction".to_owned()),
        ("pipeline-order", order_name(config.pipeline_order()).to_owned()),
        ("port", config.me().plain_port.to_string()),
        ("proto-max-bulk-len", coracle_engine::command::STRING_BYTES_MAX.to_string()),
        ("redeliver", config.redeliver().join(",")),
        ("redeliver-limit", config.values().redeliver_limit.to_string()),
        ("save", String::new()),
    ];
    for setting in Setting::all() {
        let value = setting.show(view.settings.get(setting));
        settings.extend(setting.names().iter().map(|&name| (name, value.clone())));
    }
    settings.sort_unstable();
    settings
}

fn get(patterns: &[&[u8]], view: &NodeView<'_>) -> Reply {
    let wanted = |name: &str| patterns.iter().any(|pattern| matches_name(pattern, name));
    let found = settings(view).into_iter().filter(|(name, _)| wanted(name));
    Reply::Map(found.map(|(name, value)| (bulk(name), bulk(&value))).collect())
}

fn can_store(view: &NodeView<'_>) -> bool {
    view.map.number() > 0
}

fn parse_set(pairs: &[&[u8]], view: &NodeView<'_>) -> Result<SettingsChange, Reply> {
    let (settings, mut change) = (settings(view), SettingsChange::default());
    for [name, value] in pairs.as_chunks::<2>().0 {
        let is_meant = |setting: &&(&str, String)| setting.0.as_bytes().eq_ignore_ascii_case(name);
        let (stored, name) = (Setting::find(name), printable(name));
        if let Some(setting) = stored {
            let value = setting.parse(value).map_err(|why| failed(&name, &why))?;
            if !can_store(view) && !setting.can_be_local() && value != view.settings.get(setting) {
                let why = "it can be changed once all nodes have started; see 'coracle ctl status'";
                return Err(failed(&name, why));
            }
            change.push(setting, Some(value));
            continue;
        }
        match settings.iter().find(is_meant) {
            Some((MAXMEMORY, _)) => {
                change.maxmemory =
                    Some(parse_limit(MAXMEMORY, value, view.config.maxmemory_range())?);
            }
            Some((MAXDISK, _)) => {
                change.maxdisk = Some(parse_limit(MAXDISK, value, view.config.maxdisk_range())?);
            }
            Some((_, current)) if current.as_bytes().eq_ignore_ascii_case(value) => {}
            Some((known, _)) => {
                let why = format!("can't set immutable config; {}", advice_for(known));
                return Err(failed(&name, &why));
            }
            None => {
                return Err(Reply::error(format!(
                    "ERR Unknown option or number of arguments for CONFIG SET - '{name}'"
                )));
            }
        }
    }
    Ok(change)
}

/// Only some of the names that `CONFIG GET` shows are settings of a node.
fn advice_for(name: &str) -> &'static str {
    match name {
        "maxmemory-policy" => {
            "Coracle never evicts keys: give them a time to live, or raise maxmemory"
        }
        "appendfsync" | "appendonly" | "save" => "Coracle syncs every write before its reply",
        "maxmemory-clients" => "it follows from maxmemory",
        "databases" | "proto-max-bulk-len" => "it is fixed; see docs/limits.md",
        "cluster-enabled" => "set single-server, or change plain_port_mode and restart",
        _ => "change the configuration file and restart",
    }
}

fn parse_unset(names: &[&[u8]]) -> Result<SettingsChange, Reply> {
    let mut change = SettingsChange::default();
    for name in names {
        let Some(setting) = Setting::find(name) else {
            let name = printable(name);
            return Err(Reply::Error(format!("ERR '{name}' is never stored; see CONFIG HELP")));
        };
        change.push(setting, None);
    }
    Ok(change)
}

fn parse_limit(name: &str, value: &[u8], range: RangeInclusive<u64>) -> Result<u64, Reply> {
    let size = str::from_utf8(value).ok().and_then(|text| text.parse().ok());
    let why = match size.map(ByteSize::bytes) {
        Some(bytes) if bytes == 0 || range.contains(&bytes) => return Ok(bytes),
        Some(bytes) if bytes < *range.start() => {
            format!("this node needs at least {}mb to run and to restart", range.start() >> 20)
        }
        Some(_) => format!("it must be at most {}gb", range.end() >> 30),
        None => "argument must be a memory value".to_owned(),
    };
    Err(failed(name, &why))
}

fn failed(name: &str, why: &str) -> Reply {
    Reply::Error(format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {why}"))
}
