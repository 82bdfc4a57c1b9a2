//! `CONFIG`: settings under the names that Redis clients ask for. `maxmemory` and those of the slow
//! log can be set, and so can the encoding thresholds, which have no effect. For others, change the
//! configuration file and restart the node.

use std::sync::atomic::Ordering;

use coracle_engine::command::parse_integer;
use coracle_engine::{Database, Reply, matches_name};
use coracle_setup::config::{ByteSize, SLOWLOG_LEN_MAX};

use super::node_view::NodeView;
use super::replies::{bulk, help, printable, unknown_sub, wrong_sub_arity};
use crate::clients::state::order_name;

const MAXMEMORY: &str = "maxmemory";
const SLOWER_THAN: &str = "slowlog-log-slower-than";
const MAX_LEN: &str = "slowlog-max-len";

const HELP: &[&str] = &[
    "CONFIG <subcommand> [<arg> [value] ...]. Subcommands are:",
    "GET <pattern> [<pattern> ...]",
    "    Return settings whose names match.",
    "SET <name> <value> [<name> <value> ...]",
    "    Change maxmemory or slowlog-* on this node, until it restarts.",
    "    Other settings are accepted if nothing changes.",
    "    Encoding thresholds, such as hash-max-listpack-entries, are kept and have no effect.",
    "RESETSTAT",
    "    Reset the statistics of commands and errors. All else is counted since the start.",
    "HELP",
    "    Print this help.",
];

/// Answers `CONFIG`; `args[0]` is the subcommand.
pub(super) fn answer(args: &[&[u8]], view: &NodeView<'_>) -> Reply {
    let name = args[0].to_ascii_lowercase();
    match (&name[..], &args[1..]) {
        (b"get", patterns @ [_, ..]) => get(patterns, view),
        (b"set", pairs @ [_, _, ..]) if pairs.len().is_multiple_of(2) => {
            match prepare_set(pairs, view) {
                Ok(apply) => {
                    apply();
                    Reply::OK
                }
                Err(refusal) => refusal,
            }
        }
        (b"resetstat", []) => {
            view.timings.counters.reset();
            view.timings.errors.reset();
            view.denials.reset_counts();
            Reply::OK
        }
        (b"help", []) => help(HELP),
        (b"get" | b"set" | b"resetstat" | b"help", _) => wrong_sub_arity("config", &name),
        _ => unknown_sub("CONFIG", args[0]),
    }
}

/// The error that `CONFIG SET` would give, if that is the subcommand in `args[0]`.
pub(crate) fn config_refusal(args: &[&[u8]], view: &NodeView<'_>) -> Option<Reply> {
    let (_, pairs) = args.split_first().filter(|(name, _)| name.eq_ignore_ascii_case(b"set"))?;
    prepare_set(pairs, view).err()
}

/// All settings, in ascending order of their names. The password is not among them.
fn settings(view: &NodeView<'_>) -> Vec<(&'static str, String)> {
    let config = view.config;
    let bind: Vec<_> = config.bind.iter().map(|ip| ip.to_string()).collect();
    let mut settings = vec![
        ("appendfsync", "always".to_owned()),
        ("appendonly", "yes".to_owned()),
        ("bind", bind.join(" ")),
        ("cluster-enabled", "yes".to_owned()),
        ("databases", Database::COUNT.to_string()),
        ("dir", config.data_dir.display().to_string()),
        ("maxclients", config.maxclients.to_string()),
        (MAXMEMORY, view.memory.limit_bytes().to_string()),
        ("maxmemory-clients", view.memory.client_bytes_max().to_string()),
        ("maxmemory-policy", "noeviction".to_owned()),
        ("notify-keyspace-events", String::new()),
        ("pipeline-order", order_name(config.pipeline_order()).to_owned()),
        ("port", config.me().plain_port.to_string()),
        ("proto-max-bulk-len", coracle_engine::command::STRING_BYTES_MAX.to_string()),
        ("save", String::new()),
        (SLOWER_THAN, view.timings.slowlog.slower_than_us().to_string()),
        (MAX_LEN, view.timings.slowlog.max_len().to_string()),
        ("timeout", config.timeout_seconds.to_string()),
    ];
    settings.extend(view.thresholds.values().map(|(name, value)| (name, value.to_string())));
    settings.sort_unstable();
    settings
}

fn get(patterns: &[&[u8]], view: &NodeView<'_>) -> Reply {
    let wanted = |name: &str| patterns.iter().any(|pattern| matches_name(pattern, name));
    let found = settings(view).into_iter().filter(|(name, _)| wanted(name));
    Reply::Map(found.map(|(name, value)| (bulk(name), bulk(&value))).collect())
}

/// Checks all values, and returns the function that sets them.
fn prepare_set(pairs: &[&[u8]], view: &NodeView<'_>) -> Result<impl FnOnce(), Reply> {
    let settings = settings(view);
    let (mut slower_than, mut max_len, mut maxmemory) = (None, None, None);
    let mut thresholds = Vec::new();
    for pair in pairs.as_chunks::<2>().0 {
        let [name, value] = pair;
        let is_meant = |setting: &&(&str, String)| setting.0.as_bytes().eq_ignore_ascii_case(name);
        let name = printable(name);
        if let Some((threshold, kept)) = view.thresholds.find(&name.to_ascii_lowercase()) {
            let Some(value) = threshold.parse(value) else {
                let (min, max) = threshold.range();
                return Err(out_of_range(&name, min, max));
            };
            thresholds.push((kept, value));
            continue;
        }
        match settings.iter().find(is_meant) {
            Some((MAXMEMORY, _)) => maxmemory = Some(parse_maxmemory(value, view)?),
            Some((SLOWER_THAN, _)) => {
                slower_than = parse_integer(value).filter(|&usec| usec >= -1);
                if slower_than.is_none() {
                    return Err(out_of_range(&name, -1, i64::MAX));
                }
            }
            Some((MAX_LEN, _)) => {
                let len = parse_integer(value).and_then(|len| u32::try_from(len).ok());
                max_len = len.filter(|&len| len <= SLOWLOG_LEN_MAX);
                if max_len.is_none() {
                    return Err(out_of_range(&name, 0, SLOWLOG_LEN_MAX.into()));
                }
            }
            Some((_, current)) if current.as_bytes().eq_ignore_ascii_case(value) => {}
            Some(_) => {
                return Err(Reply::error(format!(
                    "ERR CONFIG SET failed (possibly related to argument '{name}') - can't set \
                     immutable config; change the configuration file and restart"
                )));
            }
            None => {
                return Err(Reply::error(format!(
                    "ERR Unknown option or number of arguments for CONFIG SET - '{name}'"
                )));
            }
        }
    }
    Ok(move || {
        thresholds.into_iter().for_each(|(kept, value)| kept.store(value, Ordering::Relaxed));
        slower_than.into_iter().for_each(|usec| view.timings.slowlog.set_slower_than_us(usec));
        maxmemory.into_iter().for_each(|bytes| view.memory.set_limit_bytes(bytes));
        max_len.into_iter().for_each(|len| view.timings.slowlog.set_max_len(len));
    })
}

fn parse_maxmemory(value: &[u8], view: &NodeView<'_>) -> Result<u64, Reply> {
    let size = str::from_utf8(value).ok().and_then(|text| text.parse().ok());
    let range = view.config.maxmemory_range();
    let why = match size.map(ByteSize::bytes) {
        Some(bytes) if bytes == 0 || range.contains(&bytes) => return Ok(bytes),
        Some(bytes) if bytes < *range.start() => {
            format!("this node needs at least {}mb to run and to restart", range.start() >> 20)
        }
        Some(_) => format!("it must be at most {}gb", range.end() >> 30),
        None => "argument must be a memory value".to_owned(),
    };
    Err(Reply::error(format!(
        "ERR CONFIG SET failed (possibly related to argument '{MAXMEMORY}') - {why}"
    )))
}

fn out_of_range(name: &str, min: i64, max: i64) -> Reply {
    Reply::error(format!(
        "ERR CONFIG SET failed (possibly related to argument '{name}') - it must be an integer \
         from {min} to {max}"
    ))
}
