//! `KV.LOAD` and `KV.NOTEBACKUP`: what the tools for backups keep in the controller
//! (`docs/internals/loading.md`).

use coracle_control::Configuration;
use coracle_engine::Reply;
use coracle_engine::command::{self, Command, CommandId};

use super::node_view::NodeView;
use super::replies::{help, misuse, number};
use crate::access::refusal_by_load;
use crate::call::Call;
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
pub(super) fn load(
    call: &Call<'_>,
    state: &mut ClientState,
    view: &NodeView<'_>,
) -> Result<Command, Reply> {
    let current = view.map.configuration();
    match (call.id, call.rest()) {
        (CommandId::KvLoadAbandon, []) if current.loading.is_none() => {
            Err(Reply::error("ERR no restore or import is under way"))
        }
        (CommandId::KvLoadAbandon, []) => (view.store_configuration)(Configuration {
            number: current.number + 1,
            loading: None,
            ..Configuration::clone(current)
        }),
        (CommandId::KvLoadAttach, [loader]) => {
            state.loader = Some(positive(loader)?);
            Err(Reply::OK)
        }
        (CommandId::KvLoadFollowed, []) => Err(number((view.stats)().configuration_of_all)),
        (CommandId::KvLoadProgress, []) => Ok(command::read_load_progress(view.now)),
        (CommandId::KvLoadProgress, [_]) if state.loader.is_none() => {
            Err(Reply::error("ERR only a loader stores progress"))
        }
        (CommandId::KvLoadProgress, [_]) if state.loader != current.loader() => {
            Err(refusal_by_load(state.loader))
        }
        (CommandId::KvLoadProgress, [text]) if text.len() > PROGRESS_BYTES_MAX => {
            Err(Reply::Error(format!("ERR the progress has more than {PROGRESS_BYTES_MAX} bytes")))
        }
        (CommandId::KvLoadProgress, [text]) => Ok(command::store_load_progress(text, view.now)),
        (CommandId::KvLoadSessions, []) => Ok(command::read_client_count(view.now)),
        (CommandId::KvLoadHelp, []) => Err(help(HELP)),
        _ => Err(misuse(call)),
    }
}

/// Translates `KV.NOTEBACKUP` into a command for the controller. `Err` is the reply if it is
/// refused.
pub(super) fn note_backup(call: &Call<'_>, view: &NodeView<'_>) -> Result<Command, Reply> {
    let (unix_ms, held) = match call.args {
        [_, unix_ms] => (positive(unix_ms)?, None),
        [_, unix_ms, held] => (positive(unix_ms)?, Some(positive(held)?)),
        _ => return Err(misuse(call)),
    };
    Ok(match held.map(|count| u8::try_from(count).unwrap_or(u8::MAX)) {
        Some(count) => command::store_held_backups(unix_ms, count, view.now),
        None => command::store_last_backup(unix_ms, view.now),
    })
}

fn positive(text: &[u8]) -> Result<u64, Reply> {
    let number = command::parse_integer(text).filter(|&number| number > 0);
    let refusal = || Reply::error("ERR value is not an integer or out of range");
    number.map(i64::cast_unsigned).ok_or_else(refusal)
}
