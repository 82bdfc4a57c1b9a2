//! `CLUSTER`: its subcommands and their arguments.
//!
//! Not here: the topology that the replies describe (`cluster_view`).

use coracle_engine::command::CommandId;
use coracle_engine::{Reply, SlotId, command};

use super::cluster_mode::Visibility;
use super::cluster_view;
use super::core_queries::CoreQuery;
use super::node_view::NodeView;
use super::replies::{bulk, help, misuse, number, printable, unknown_argument};
use crate::call::Call;

/// Keys in one answer of `CLUSTER GETKEYSINSLOT`.
const SLOT_KEYS_MAX: usize = 1000;

const DISABLED: &str = "ERR This instance has cluster support disabled";

const HELP: &[&str] = &[
    "CLUSTER <subcommand> [<arg> [value] ...]. Subcommands are:",
    "COUNT-FAILURE-REPORTS <node-id>",
    "    Return 0: failures are detected per Raft group.",
    "COUNTKEYSINSLOT <slot>",
    "    Return the number of keys in <slot>, as this core's replica has them.",
    "DIGESTS [NOW]",
    "    Return what the replicas of this node told of their content at the last checks; with NOW,",
    "    groups led here check again.",
    "GETKEYSINSLOT <slot> <count>",
    "    Return up to <count> keys (at most 1000) in <slot>, as this core's replica has them.",
    "INFO",
    "    Return information about the cluster.",
    "KEYSLOT <key>",
    "    Return the hash slot for <key>.",
    "MYID",
    "    Return the id of the endpoint that answers.",
    "MYSHARDID",
    "    Return the shard id of the endpoint that answers.",
    "NODES",
    "    Return all endpoints and the slots they lead.",
    "REPLICAS <node-id>",
    "    Return an empty list: every endpoint is a master.",
    "SHARDS",
    "    Return the endpoints with their slots as maps.",
    "SLOTS",
    "    Return the slot ranges with their endpoints.",
    "HELP",
    "    Print this help.",
];

/// Answers `CLUSTER`.
pub(super) fn answer(call: &Call<'_>, visibility: Visibility, view: &NodeView<'_>) -> Reply {
    match (call.id, call.rest()) {
        (CommandId::ClusterSlots | CommandId::ClusterShards, [])
            if visibility < Visibility::Slots =>
        {
            Reply::error(DISABLED)
        }
        (CommandId::ClusterNodes | CommandId::ClusterInfo, [])
            if visibility < Visibility::Nodes =>
        {
            Reply::error(DISABLED)
        }
        (CommandId::ClusterSlots, []) => cluster_view::slots(view),
        (CommandId::ClusterShards, []) => cluster_view::shards(view),
        (CommandId::ClusterNodes, []) => cluster_view::nodes(view),
        (CommandId::ClusterInfo, []) => cluster_view::info(view),
        (CommandId::ClusterMyId, []) => bulk(&cluster_view::endpoint_id(view, view.me)),
        (CommandId::ClusterMyShardId, []) => bulk(&cluster_view::shard_id(view, view.me)),
        (CommandId::ClusterKeySlot, [key]) => number(u64::from(SlotId::of_key(key).get())),
        (CommandId::ClusterCountKeysInSlot, [slot]) => match parse_slot(slot) {
            Ok(slot) => number((view.keys_in_slot)(slot)),
            Err(refusal) => refusal,
        },
        (CommandId::ClusterGetKeysInSlot, [slot, count]) => match parse_slot(slot) {
            Ok(slot) => keys_of_slot(slot, count, view),
            Err(refusal) => refusal,
        },
        (CommandId::ClusterReplicas | CommandId::ClusterSlaves, [id]) => {
            known_endpoint(id, view).unwrap_or_else(|| Reply::Array(Vec::new()))
        }
        (CommandId::ClusterCountFailureReports, [id]) => {
            known_endpoint(id, view).unwrap_or(Reply::Integer(0))
        }
        (CommandId::ClusterHelp, []) => help(HELP),
        _ => misuse(call),
    }
}

/// The error for an unknown endpoint id; `None` if the id is known.
fn known_endpoint(id: &[u8], view: &NodeView<'_>) -> Option<Reply> {
    let known = cluster_view::find_endpoint(view, id).is_some();
    (!known).then(|| Reply::error(format!("ERR Unknown node {}", printable(id))))
}

/// `CLUSTER GETKEYSINSLOT slot count`.
fn keys_of_slot(slot: SlotId, count: &[u8], view: &NodeView<'_>) -> Reply {
    let Some(count) = command::parse_integer(count).and_then(|count| usize::try_from(count).ok())
    else {
        return Reply::error("ERR Invalid slot or number of keys");
    };
    let keys = (view.keys_of_slot)(slot, count.min(SLOT_KEYS_MAX));
    Reply::Array(keys.into_iter().map(Reply::Bulk).collect())
}

fn parse_slot(text: &[u8]) -> Result<SlotId, Reply> {
    let raw = command::parse_integer(text).and_then(|raw| u16::try_from(raw).ok());
    raw.and_then(SlotId::new).ok_or_else(|| Reply::error("ERR Invalid or out of range slot"))
}

/// The core query for `CLUSTER DIGESTS [NOW]`.
pub(super) fn digests(call: &Call<'_>) -> Result<CoreQuery, Reply> {
    match call.rest() {
        [] => Ok(CoreQuery::Digests { now: false }),
        [word] if word.eq_ignore_ascii_case(b"now") => Ok(CoreQuery::Digests { now: true }),
        [word] => Err(unknown_argument(word)),
        _ => Err(misuse(call)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digests_are_asked_of_all_cores() {
        let query = |line: &str| {
            let args: Vec<_> = line.split(' ').map(str::as_bytes).collect();
            digests(&Call::find(&args).unwrap())
        };
        assert_eq!(query("cluster digests"), Ok(CoreQuery::Digests { now: false }));
        assert_eq!(query("cluster DIGESTS Now"), Ok(CoreQuery::Digests { now: true }));
        assert!(query("cluster digests x").is_err() && query("cluster digests now y").is_err());
    }
}
