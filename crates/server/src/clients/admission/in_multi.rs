//! Which commands of the node a transaction may hold. They are executed after its commit, so
//! whatever Redis would do and Coracle would not must be refused when it is queued.

use coracle_engine::Reply;
use coracle_engine::command::{CommandId, InMulti};
use coracle_script::SCRIPT_BYTES_MAX;

use crate::admin::{misuse, waits_for_cores};
use crate::call::Call;
use crate::clients::state::{ClientState, NAME_BYTES_MAX};
use crate::failure::Failure;

pub(super) fn check(call: &Call<'_>, state: &ClientState) -> Result<(), Failure> {
    match refusal(call, state) {
        Some(refusal) => Err(Failure::Limit(refusal)),
        // Redis too refuses an unknown subcommand when it is queued.
        None if call.has_unknown_subcommand() => Err(misuse(call).into()),
        None => Ok(()),
    }
}

fn refusal(call: &Call<'_>, state: &ClientState) -> Option<Reply> {
    let is = |word: &[u8]| call.args[2].eq_ignore_ascii_case(word);
    let at_most = |what: &str, bytes_max: usize| {
        let text = || Reply::Error(format!("ERR {what} cannot be longer than {bytes_max} bytes"));
        (call.args[call.count - 1].len() > bytes_max).then(text)
    };
    let unsupported = || Reply::error("ERR this subcommand is not supported by Coracle");
    Some(match (call.treatment.in_multi, call.id) {
        _ if !call.spec.accepts(call.count) => return None,
        (_, CommandId::Monitor) => Reply::error("ERR MONITOR is not allowed in MULTI"),
        (InMulti::Refused, _) => Reply::Error(format!(
            "ERR '{}' is not allowed in a transaction; send it outside of MULTI",
            call.spec.name
        )),
        _ if !call.row.accepts(call.count) => return None,
        (InMulti::WaitsForCores, _) => waits_for_cores(),
        (InMulti::Unsupported, _) => unsupported(),
        (_, CommandId::ClientTracking | CommandId::ClientCaching) if state.tracker.is_some() => {
            Reply::error(
                "ERR a transaction is tracked as a whole; send this subcommand before MULTI",
            )
        }
        (_, CommandId::ClientTracking) if is(b"on") => waits_for_cores(),
        (_, CommandId::ClientReply) if is(b"off") || is(b"skip") => unsupported(),
        (_, CommandId::ClientList) if has_newer_filter(call.rest()) => {
            Reply::error("ERR syntax error; Coracle lists clients by one TYPE, or by ID")
        }
        (_, CommandId::BgSave)
            if call.count == 2 && call.args[1].eq_ignore_ascii_case(b"cancel") =>
        {
            unsupported()
        }
        (_, CommandId::ClientSetName | CommandId::ClientSetInfo) => {
            at_most("a name", NAME_BYTES_MAX)?
        }
        (_, CommandId::ScriptLoad) => at_most("a script", SCRIPT_BYTES_MAX)?,
        _ => return None,
    })
}

/// Whether `CLIENT LIST` has filters that only Valkey knows, or combines.
fn has_newer_filter(options: &[&[u8]]) -> bool {
    let is_word = |arg: &&[u8]| arg.first().is_some_and(u8::is_ascii_alphabetic);
    match options {
        [] | [_] => false,
        [name, _, rest @ ..] if name.eq_ignore_ascii_case(b"type") => rest.len() > 1,
        [name, ids @ .., _] if name.eq_ignore_ascii_case(b"id") => ids.iter().any(is_word),
        _ => true,
    }
}
