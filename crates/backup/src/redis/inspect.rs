//! What the statistics and settings of a running server say about a move to Coracle.

use std::collections::BTreeMap;

use coracle_dial::Info;
use coracle_engine::command::{is_missing_on_keys, lookup};
use coracle_setup::fatal::Fatal;
use serde::Serialize;

use super::query::{Query, RIGHTS_FIX, bytes, item, key_counts, version};
use super::rights::refused_commands;
use super::server::Server;

/// A smaller backlog is overrun while a follower restarts, by a few thousand writes a second.
const BACKLOG_BYTES_MIN: u64 = 64 << 20;
/// Names come from the server, so there could be any number of them.
const NAMES_MAX: usize = 40;
/// What replicas and this tool send, and no application.
const OF_REPLICAS: [&str; 5] = ["psync", "sync", "replconf", "replicaof", "slaveof"];
/// Modules that are part of every server that has them.
const BUILT_IN: [&str; 2] = ["lua", "vectorset"];

pub(super) const SENTINEL_FIX: &str = "just before the pause, send every Sentinel SENTINEL REMOVE \
    with the name of this server, or stop them. Stop any other automatic failover too";

/// Something about a server that its owner should know before the move.
#[derive(Clone, Debug, Serialize)]
pub struct Finding {
    /// A word for programs, such as `eviction`.
    pub topic: &'static str,
    /// What was found.
    pub what: String,
    /// What to do about it.
    pub fix: &'static str,
    /// Whether an import cannot follow the server because of it.
    pub stops_following: bool,
}

/// Reads the statistics and settings of `server`. What matters only to an import that follows it
/// is left out unless one `will_follow`.
///
/// # Errors
/// If the server cannot be reached, or refuses `INFO`.
pub fn inspect(server: &Server, will_follow: bool) -> Result<Vec<Finding>, Fatal> {
    let mut query = Query::open(server)?;
    let info = query.info("everything")?;
    let mut findings = of_applications(&info, query.setting("notify-keyspace-events")?.as_deref());
    if will_follow {
        findings.extend(of_following(&info, query.setting("lua-replicate-commands")?.as_deref()));
        findings.extend(of_cut_over(&mut query, &info)?);
    }
    Ok(findings)
}

/// What would stop a cut-over, and what protects the server's writes until then.
pub(super) fn of_cut_over(query: &mut Query<'_>, info: &Info) -> Result<Vec<Finding>, Fatal> {
    let (mut findings, refused) = (Vec::new(), refused_commands(query, info)?);
    if !refused.is_empty() {
        let what = format!("it refuses commands that the cut-over needs: {}", refused.join(", "));
        findings.push(Finding { stops_following: true, ..finding("rights", what, RIGHTS_FIX) });
    } else if has_sentinel(query)? {
        let what = "Sentinel watches it, and would end the pause by promoting a replica, so the \
                    cut-over will refuse";
        findings.push(finding("sentinel", what.to_owned(), SENTINEL_FIX));
    }
    if info.text("min_slaves_good_slaves").is_some() {
        let (what, fix) = match query.setting("min-replicas-to-write")? {
            Some(count) => (
                format!("min-replicas-to-write is {count}, and it counts the import as a replica"),
                "leave it so: the import falls silent while there are fewer real ones",
            ),
            None => (
                "min-replicas-to-write is set, and it counts the import as a replica".to_owned(),
                "allow CONFIG GET if it is above 1: the import falls silent only while there is no \
                 real one",
            ),
        };
        findings.push(finding("min-replicas", what, fix));
    }
    Ok(findings)
}

/// Whether a Sentinel is connected. It names both of its connections.
pub(super) fn has_sentinel(query: &mut Query<'_>) -> Result<bool, Fatal> {
    let clients = query.call(&[b"CLIENT", b"LIST"])?;
    let mut fields = bytes(&clients).unwrap_or_default().split(|&it| it == b' ');
    let is_link = |name: &[u8]| name.ends_with(b"-cmd") || name.ends_with(b"-pubsub");
    Ok(fields.any(|it| it.strip_prefix(b"name=sentinel-").is_some_and(is_link)))
}

const fn finding(topic: &'static str, what: String, fix: &'static str) -> Finding {
    Finding { topic, what, fix, stops_following: false }
}

fn of_applications(info: &Info, events: Option<&str>) -> Vec<Finding> {
    let mut findings = Vec::new();
    let (mut on_keys, mut others) = (BTreeMap::new(), BTreeMap::new());
    for (name, calls) in commands(info).filter(|(name, _)| is_missing(name)) {
        if is_foreign_on_keys(name) { &mut on_keys } else { &mut others }.insert(name, calls);
    }
    if !on_keys.is_empty() {
        let what = format!("Coracle lacks commands on keys that were used: {}", counted(&on_keys));
        findings.push(finding("commands", what, "change the programs that send them"));
    }
    if !others.is_empty() {
        let what = format!("Coracle lacks other commands that were used: {}", counted(&others));
        findings.push(finding(
            "commands",
            what,
            "see docs/compatibility.md for what replaces them",
        ));
    }
    let modules = info.fields().filter(|it| it.0 == "module").filter_map(|it| item(it.1, "name"));
    let modules: Vec<_> = modules.filter(|it| !BUILT_IN.contains(it)).take(NAMES_MAX).collect();
    if !modules.is_empty() {
        let what = format!("Coracle has no modules, and these are loaded: {}", modules.join(", "));
        findings.push(finding("modules", what, "check that no program needs them"));
    }
    if let Some(policy) = info.text("maxmemory_policy").filter(|&it| it != "noeviction") {
        let evicted: u64 = info.get("evicted_keys").unwrap_or(0);
        let expiring = key_counts(info).filter(|&(_, keys, expiring)| expiring >= keys - keys / 10);
        let expiring = Vec::from_iter(expiring.map(|it| it.0.to_string())).join(", ");
        let mut what = format!(
            "maxmemory-policy is {policy} ({evicted} keys evicted), and Coracle evicts none"
        );
        if !expiring.is_empty() {
            what += &format!(". Databases in which nearly all keys expire: {expiring}");
        }
        let fix = "keep a cache in Redis, and move only the other databases with --db; or give the \
                   nodes room for all of it, or writes get OOM";
        findings.push(finding("eviction", what, fix));
    }
    if let Some(events) = events.filter(|it| !it.is_empty()) {
        let what = format!("notify-keyspace-events is {events}, and settings are not moved");
        findings.push(finding("notifications", what, "set it in the cluster, with CONFIG SET"));
    }
    findings
}

fn of_following(info: &Info, replicates_effects: Option<&str>) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut stop = |topic, what: &str, fix| {
        findings.push(Finding { stops_following: true, ..finding(topic, what.to_owned(), fix) });
    };
    if version(info).is_none_or(|it| it < (6, 2)) {
        let fix = "upgrade it, or stop its writers and import without --follow";
        stop("version", "it is older than Redis 6.2, which can pause writes", fix);
    }
    if info.text("cluster_enabled") == Some("1") {
        let fix = "stop its writers, and import without --follow, with one --from for each primary";
        stop("cluster", "it is a node of a Redis Cluster, which cannot be followed", fix);
    }
    if info.text("role") == Some("slave") {
        stop("replica", "it is a replica, so a pause would not stop writes", "name its primary");
    }
    if replicates_effects == Some("no") {
        let fix = "send it CONFIG SET lua-replicate-commands yes";
        stop("scripts", "it replicates scripts, and not their writes", fix);
    }
    let is_stop = |name: &str| ["flushall", "flushdb", "swapdb"].contains(&name);
    let stops: BTreeMap<_, _> = commands(info).filter(|it| is_stop(it.0)).collect();
    if !stops.is_empty() {
        let what = format!("commands were used that cannot be replayed: {}", counted(&stops));
        findings.push(finding(
            "replay",
            what,
            "see that nobody sends them until the cut-over, or leave their database out with --db",
        ));
    }
    if let Some(bytes) = info.get("repl_backlog_size").filter(|&it: &u64| it < BACKLOG_BYTES_MIN) {
        let what = format!(
            "repl-backlog-size is {} KiB: if more is written while the import is not connected, \
             it must begin again",
            bytes >> 10
        );
        findings.push(finding("backlog", what, "send it CONFIG SET repl-backlog-size 256mb"));
    }
    findings
}

/// The commands that were executed since the statistics began, and how often.
pub(super) fn commands(info: &Info) -> impl Iterator<Item = (&str, u64)> {
    let commands = info.fields().filter_map(|(name, counts)| {
        Some((name.strip_prefix("cmdstat_")?, item(counts, "calls")?.parse().ok()?))
    });
    commands.filter(|&(name, calls)| calls > 0 && !OF_REPLICAS.contains(&name))
}

/// Whether a command that Coracle lacks works on keys. Only the commands of modules have a dot.
pub(super) fn is_foreign_on_keys(name: &str) -> bool {
    is_missing_on_keys(name.as_bytes()) || name.contains('.')
}

fn is_missing(name: &str) -> bool {
    let (name, subcommand) = name.split_once('|').map_or((name, None), |it| (it.0, Some(it.1)));
    lookup(name.as_bytes()).is_none_or(|spec| {
        let has_rows = !spec.subcommands().is_empty();
        subcommand.is_some_and(|it| has_rows && spec.subcommand(it.as_bytes()).is_none())
    })
}

fn counted(commands: &BTreeMap<&str, u64>) -> String {
    let named =
        |(name, calls): (&&str, _)| format!("{} ({calls})", name.to_uppercase().replace('|', " "));
    let names: Vec<_> = commands.iter().take(NAMES_MAX).map(named).collect();
    names.join(", ") + if commands.len() > NAMES_MAX { ", ..." } else { "" }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(findings: &[Finding]) -> Vec<&str> {
        findings.iter().map(|it| &*it.what).collect()
    }

    #[test]
    fn only_what_coracle_lacks_is_named() {
        let info = Info::new(
            b"maxmemory_policy:noeviction\r\nmodule:name=ReJSON,ver=1\r\nmodule:name=lua,ver=1\r\n\
              cmdstat_get:calls=9\r\ncmdstat_client|list:calls=1\r\ncmdstat_psync:calls=1\r\n\
              cmdstat_JSON.SET:calls=3\r\ncmdstat_swapdb:calls=2\r\ncmdstat_lolwut:calls=0\r\n\
              cmdstat_config|rewrite:calls=1\r\ncmdstat_xgroup|create:calls=1\r\n",
        );
        assert_eq!(
            texts(&of_applications(&info, Some(""))),
            [
                "Coracle lacks commands on keys that were used: JSON.SET (3), SWAPDB (2)",
                "Coracle lacks other commands that were used: CONFIG REWRITE (1)",
                "Coracle has no modules, and these are loaded: ReJSON",
            ]
        );
    }

    #[test]
    fn following_needs_a_single_primary_that_can_pause() {
        let cases = [
            ("redis_version:6.2.0\nrole:master", None, None),
            ("redis_version:6.0.20", None, Some("version")),
            ("redis_version:8.0.1\ncluster_enabled:1", None, Some("cluster")),
            ("redis_version:7.2.4\nrole:slave", None, Some("replica")),
            ("redis_version:6.2.6", Some("no"), Some("scripts")),
        ];
        for (info, effects, want) in cases {
            let findings = of_following(&Info::new(info.as_bytes()), effects);
            let stop = findings.iter().find(|it| it.stops_following);
            assert_eq!(stop.map(|it| it.topic), want, "{info}");
        }
    }
}
