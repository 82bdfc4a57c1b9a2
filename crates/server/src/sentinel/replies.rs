//! The replies that describe masters, replicas and Sentinels.

use coracle_engine::Reply;

use super::view::{Master, Node, View};
use crate::admin::{REDIS_VERSION, bulk, help, unknown_sub};

/// Fields that clients parse, and that have no meaning here.
const CONSTANTS: [(&str, &str); 6] = [
    ("link-pending-commands", "0"),
    ("link-refcount", "1"),
    ("last-ping-sent", "0"),
    ("last-ok-ping-reply", "0"),
    ("last-ping-reply", "0"),
    ("down-after-milliseconds", "2000"),
];
const MASTER_CONSTANTS: [(&str, &str); 6] = [
    ("info-refresh", "0"),
    ("role-reported", "master"),
    ("role-reported-time", "0"),
    ("quorum", "1"),
    ("failover-timeout", "10000"),
    ("parallel-syncs", "1"),
];
const REPLICA_CONSTANTS: [(&str, &str); 8] = [
    ("info-refresh", "0"),
    ("role-reported", "slave"),
    ("role-reported-time", "0"),
    ("master-link-down-time", "0"),
    ("master-link-status", "ok"),
    ("slave-priority", "100"),
    ("slave-repl-offset", "0"),
    ("replica-announced", "1"),
];

/// The subcommands whose one argument is the name of a master, and those without arguments.
const WITH_NAME: [&str; 7] = [
    "get-master-addr-by-name",
    "master",
    "replicas",
    "slaves",
    "sentinels",
    "ckquorum",
    "failover",
];
const WITHOUT_NAME: [&str; 3] = ["masters", "myid", "help"];

const HELP: &[&str] = &[
    "SENTINEL <subcommand> [<name>]. Subcommands are:",
    "GET-MASTER-ADDR-BY-NAME <name>",
    "    Return the host and the plain port of the master.",
    "MASTER <name>, MASTERS",
    "    Describe one master, or all.",
    "REPLICAS <name>, SLAVES <name>",
    "    List the fit nodes that are no master.",
    "SENTINELS <name>",
    "    List the Sentinel ports of the other nodes.",
    "CKQUORUM <name>",
    "    Check that most Sentinels can be reached.",
    "FAILOVER <name>",
    "    Make another node the master. Needs the right to administer the cluster.",
    "MYID",
    "    Return the id of this node.",
    "HELP",
    "    Print this help.",
];

/// Answers `SENTINEL`, but for a well-formed `FAILOVER`.
pub(super) fn sentinel(sub: &[u8], args: &[&[u8]], view: &View) -> Reply {
    let word = String::from_utf8_lossy(sub).to_ascii_lowercase();
    let has_name = WITH_NAME.contains(&word.as_str());
    if !has_name && !WITHOUT_NAME.contains(&word.as_str()) {
        return unknown_sub("SENTINEL", sub);
    }
    if args.len() != usize::from(has_name) {
        return Reply::Error(format!(
            "ERR wrong number of arguments for 'sentinel|{word}' command"
        ));
    }
    let named = args.first().and_then(|name| view.position(name)).map(|at| &view.masters[at]);
    match (word.as_str(), named) {
        ("masters", _) => Reply::Array(view.masters.iter().map(|it| master(it, view)).collect()),
        ("myid", _) => bulk(&view.me.run_id),
        ("help", _) => help(HELP),
        ("get-master-addr-by-name", None) => Reply::Null,
        ("get-master-addr-by-name", Some(Master { node, .. })) => {
            Reply::Array(vec![bulk(&node.host), bulk(&node.plain_port.to_string())])
        }
        ("master", Some(named)) => master(named, view),
        ("replicas" | "slaves", Some(named)) => {
            Reply::Array(view.replicas.iter().map(|it| replica(it, &named.node)).collect())
        }
        ("sentinels", Some(_)) => Reply::Array(other_sentinels(view).map(other_sentinel).collect()),
        ("ckquorum", Some(_)) => check_quorum(view),
        _ => Reply::error("ERR No such master with that name"),
    }
}

pub(super) fn info(view: &View) -> Reply {
    let (replicas, sentinels) = (view.replicas.len(), other_sentinels(view).count() + 1);
    let line = |(at, Master { name, node, is_confirmed, .. }): (usize, &Master)| {
        format!(
            "master{at}:name={name},status={},address={}:{},slaves={replicas},\
             sentinels={sentinels}\r\n",
            if *is_confirmed { "ok" } else { "sdown" },
            node.host,
            node.plain_port
        )
    };
    Reply::Verbatim(format!(
        "# Server\r\nredis_version:{REDIS_VERSION}\r\nredis_mode:sentinel\r\nrun_id:{}\r\n\r\n\
         # Sentinel\r\nsentinel_masters:{}\r\nsentinel_tilt:0\r\n{}",
        view.me.run_id,
        view.masters.len(),
        view.masters.iter().enumerate().map(line).collect::<String>()
    ))
}

fn master(Master { name, node, epoch, .. }: &Master, view: &View) -> Reply {
    let more = [
        ("flags", "master"),
        ("config-epoch", &epoch.to_string()),
        ("num-slaves", &view.replicas.len().to_string()),
        ("num-other-sentinels", &other_sentinels(view).count().to_string()),
    ];
    entry(name, node, node.plain_port, &[&more[..], &MASTER_CONSTANTS].concat())
}

fn replica(node: &Node, master: &Node) -> Reply {
    let port = master.plain_port.to_string();
    let more = [("flags", "slave"), ("master-host", &master.host), ("master-port", &port)];
    entry(&node.endpoint(), node, node.plain_port, &[&more[..], &REPLICA_CONSTANTS].concat())
}

/// The other nodes that have a Sentinel port, each with that port.
fn other_sentinels(view: &View) -> impl Iterator<Item = (&Node, u16)> {
    view.others.iter().filter_map(|node| Some((node, node.sentinel_port?)))
}

fn other_sentinel((node, port): (&Node, u16)) -> Reply {
    let flags = if node.is_well { "sentinel" } else { "s_down,sentinel,disconnected" };
    entry(&node.run_id, node, port, &[("flags", flags)])
}

fn check_quorum(view: &View) -> Reply {
    let all = other_sentinels(view).count() + 1;
    let usable = other_sentinels(view).filter(|it| it.0.is_well).count() + 1;
    // Monitoring programs match the text of Redis.
    match 2 * usable > all {
        true => Reply::OwnedStatus(format!(
            "OK {usable} usable Sentinels. Quorum and failover authorization can be reached"
        )),
        false => Reply::Error(format!(
            "NOQUORUM {usable} usable Sentinels. That is no majority of {all}; `coracle ctl \
             status` shows which nodes are down"
        )),
    }
}

fn entry(name: &str, node: &Node, port: u16, more: &[(&str, &str)]) -> Reply {
    let port = port.to_string();
    let first = [("name", name), ("ip", &node.host), ("port", &port), ("runid", &node.run_id)];
    let fields = first.iter().chain(more).chain(&CONSTANTS);
    Reply::Map(fields.map(|(name, value)| (bulk(name), bulk(value))).collect())
}
