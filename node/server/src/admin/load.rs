//! `KV.LOAD` and `KV.NOTEBACKUP`: what the tools for backups keep in the controller
//! (`docs/internals/loading.md`).

use coracle_control::Configuration;
use coracle_engine::command::{self, Command};
use coracle_engine::{FeatureLevel, Reply};

use super::node_view::NodeView;
use super::replies::{help, number, unknown_sub, wrong_sub_arity};
use crate::access::refusal_by_load;
use crate::clients::state::ClientState;

const PROGRESS_BYTES_MAX: usize = 1024;

const HELP: &[&str] = &[
    "KV.LOAD <subcommand> [<arg>]. Subcommands are:",
    "ABANDON",
    "    End an unfinished restore or import. Its keys stay; FLUSHALL removes them.",
    "ATTACH <loader>",
    "    Make this connection one of that loader.",
    "FOLLOWED",
    "    Return the newest configuration that all reachable nodes follow.",
    "PROGRESS [<text>]",
    "    Return the progress that a loader has stored last, or store it.",
    "SESSIONS",
    "    Return how many client ids the cluster has handed out, or nil.",
    "HELP",
    "    Print this help.",
];

/// Translates `KV.LOAD` into a command for the controller. `Err` is the reply if it needs none.
/// `args[0]` is the subcommand.
pub(super) fn load(
    args: &[&[u8]],
    state: &mut ClientState,
    view: &NodeView<'_>,
) -> Result<Command, Reply> {
    let (name, current) = (args[0].to_ascii_lowercase(), view.map.configuration());
    match (&name[..], &args[1..]) {
        (b"abandon", []) if current.loading.is_none() => {
            Err(Reply::error("ERR no restore or import is under way"))
        }
        (b"abandon", []) => (view.store_configuration)(
            Configuration {
                number: current.number + 1,
                loading: None,
                ..Configuration::clone(current)
            }
            .into(),
        ),
        (b"attach", [loader]) => {
            state.loader = Some(positive(loader)?);
            Err(Reply::OK)
        }
        (b"followed", []) => Err(number((view.stats)().configuration_of_all)),
        (b"progress", []) => Ok(command::read_load_progress(view.now)),
        (b"progress", [_]) if state.loader.is_none() => {
            Err(Reply::error("ERR only a loader stores progress"))
        }
        (b"progress", [_]) if state.loader != current.loader() => {
            Err(refusal_by_load(state.loader))
        }
        (b"progress", [text]) if text.len() > PROGRESS_BYTES_MAX => {
            Err(Reply::Error(format!("ERR the progress has more than {PROGRESS_BYTES_MAX} bytes")))
        }
        (b"progress", [text]) => Ok(command::store_load_progress(text, view.now)),
        (b"sessions", []) => Ok(command::read_client_count(view.now)),
        (b"help", []) => Err(help(HELP)),
        (b"abandon" | b"attach" | b"followed" | b"progress" | b"sessions" | b"help", _) => {
            Err(wrong_sub_arity("kv.load", &name))
        }
        _ => Err(unknown_sub("KV.LOAD", args[0])),
    }
}

/// Translates `KV.NOTEBACKUP` into a command for the controller. `Err` is the reply if it is
/// refused.
pub(super) fn note_backup(unix_ms: &[u8], view: &NodeView<'_>) -> Result<Command, Reply> {
    let unix_ms = positive(unix_ms)?;
    // An earlier version would count the key as a configuration.
    if view.map.level() < FeatureLevel::V5 {
        return Err(Reply::error("TRYAGAIN this command works once all nodes run this version"));
    }
    Ok(command::store_last_backup(unix_ms, view.now))
}

fn positive(text: &[u8]) -> Result<u64, Reply> {
    let number = command::parse_integer(text).filter(|&number| number > 0);
    let refusal = || Reply::error("ERR value is not an integer or out of range");
    number.map(i64::cast_unsigned).ok_or_else(refusal)
}
