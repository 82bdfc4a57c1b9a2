//! `KV.CONFIG` and `KV.STATUS`: the desired state of the cluster, and this core's actual one.

use std::collections::BTreeMap;

use coracle_control::{Configuration, CoreLoad, CoreReport, VoterReport};
use coracle_engine::Reply;
use coracle_engine::command::{self, Command, CommandId, Spec};
use serde::Serialize;

use super::node_view::NodeView;
use super::replies::{help, misuse};
use crate::call::Call;
use crate::clock::{boot_ms, thread_cpu};
use crate::history::Resolution;

const HELP: &[&str] = &[
    "KV.CONFIG <subcommand> [<arg>]. Subcommands are:",
    "GET",
    "    Return the configuration that this node follows, as JSON.",
    "GET <number>",
    "    Return that configuration from the controller, or nil if it does not exist yet.",
    "SET <json>",
    "    Store the next configuration. The reply is nil or OUTDATED if another one came first.",
    "ADMITS <handshake>",
    "    Tell a node whether this one would admit its links. Nothing is changed.",
    "HELP",
    "    Print this help.",
];

/// Translates `KV.CONFIG` into a command for the controller. `Err` is the reply if it needs none.
pub(super) fn config(call: &Call<'_>, view: &NodeView<'_>) -> Result<Command, Reply> {
    match (call.id, call.rest()) {
        (CommandId::KvConfigGet, []) => Err(Reply::Bulk(view.map.configuration().encode())),
        (CommandId::KvConfigGet, [number]) => {
            match command::parse_integer(number).map(u64::try_from) {
                Some(Ok(0)) => Err(Reply::Bulk(Configuration::default().encode())),
                Some(Ok(number)) => Ok(command::read_configuration(number, view.now)),
                _ => Err(Reply::error("ERR value is not an integer or out of range")),
            }
        }
        (CommandId::KvConfigSet, [json]) => match Configuration::decode(json) {
            Ok(next) => (view.store_configuration)(next),
            Err(error) => Err(Reply::error(format!("ERR {error}").replace(char::is_control, " "))),
        },
        (CommandId::KvConfigAdmits, [frames]) => Err((view.dry_run)(frames)),
        (CommandId::KvConfigHelp, []) => Err(help(HELP)),
        _ => Err(misuse(call)),
    }
}

/// Whether the configuration has another address for this node than the one at which it runs.
pub(super) fn is_address_outdated(view: &NodeView<'_>) -> bool {
    let me = view.config.me();
    view.map.configuration().nodes.get(&me.id.get()).is_some_and(|stored| {
        (&stored.host, stored.plain_port, stored.core_port, stored.peer_port)
            != (&me.host, me.plain_port, me.core_port, me.peer_port)
    })
}

/// Answers `KV.STATUS`.
pub(super) fn status(view: &NodeView<'_>) -> Reply {
    #[derive(Serialize)]
    struct Status {
        #[serde(flatten)]
        report: CoreReport,
        load: CoreLoad,
        voters: BTreeMap<u32, VoterReport>,
    }
    let mut load = (view.load)();
    (load.started_ms, load.clock_us) = (view.started.0, boot_ms() * 1000);
    load.cpu_us = thread_cpu().as_micros() as u64;
    let report = CoreReport {
        resources: (view.stats)().resources(view.me.core),
        forbids_founding: !view.config.founds_alone(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        ..(view.report)()
    };
    let status = Status { report, load, voters: (view.voter_reports)() };
    Reply::Bulk(serde_json::to_vec(&status).expect("plain fields become JSON"))
}

/// Answers `KV.STATUS HISTORY`. It has no name of its own, so that the users who could see the
/// console's charts in earlier versions need no other rule.
pub(super) fn history(spec: &Spec, args: &[&[u8]], view: &NodeView<'_>) -> Reply {
    if !args[0].eq_ignore_ascii_case(b"history") || !(2..=3).contains(&args.len()) {
        return command::wrong_arity(spec);
    }
    let is_named = |it: &Resolution| args[1].eq_ignore_ascii_case(it.name().as_bytes());
    let from_ms = args.get(2).map_or(Some(0), |it| command::parse_integer(it)?.try_into().ok());
    match [Resolution::Recent, Resolution::Day].into_iter().find(is_named).zip(from_ms) {
        Some((series, from_ms)) => Reply::Bulk(view.timings.history.since(series, from_ms).into()),
        None => {
            Reply::error("ERR syntax error; HISTORY takes RECENT or DAY, and a Unix time in ms")
        }
    }
}
