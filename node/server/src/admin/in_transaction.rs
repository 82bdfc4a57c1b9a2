//! Which commands of the node a transaction may hold. They are executed after its commit, so
//! whatever Redis would do and Coracle would not must be refused when it is queued.

use coracle_engine::Reply;
use coracle_engine::command::{CommandId, Spec, wrong_arity};
use coracle_script::SCRIPT_BYTES_MAX;

use super::replies::unknown_sub;
use crate::clients::state::NAME_BYTES_MAX;

/// The error is the reply to the client.
pub(crate) fn check_in_transaction(spec: &Spec, args: &[&[u8]]) -> Result<(), Reply> {
    let is = |position: usize, words: &str| {
        let arg = args.get(position).copied().unwrap_or_default();
        words.split(' ').any(|word| arg.eq_ignore_ascii_case(word.as_bytes()))
    };
    let at_most = |what: &str, bytes_max: usize| match args[args.len() - 1].len() <= bytes_max {
        true => Ok(()),
        false => Err(Reply::Error(format!("ERR {what} cannot be longer than {bytes_max} bytes"))),
    };
    let unsupported = || Err(Reply::error("ERR this subcommand is not supported by Coracle"));
    if let Some(sub) = args.get(1).and_then(|name| spec.subcommand(name))
        && !sub.accepts(args.len())
    {
        return Err(wrong_arity(sub));
    }
    match spec.id {
        _ if spec.name == "monitor" => Err(Reply::error("ERR MONITOR is not allowed in MULTI")),
        _ if matches!(spec.name, "kv.hotkeys" | "kv.queues") => Err(waits_for_cores()),
        CommandId::Client if is(1, "kill unblock pause unpause") => Err(waits_for_cores()),
        CommandId::Cluster if is(1, "digests") => Err(waits_for_cores()),
        CommandId::Acl if is(1, "setuser deluser") => Err(waits_for_cores()),
        CommandId::KvUsers if is(1, "check import") => Err(waits_for_cores()),
        CommandId::Client if is(1, "setname setinfo") => at_most("a name", NAME_BYTES_MAX),
        CommandId::Script if is(1, "load") => at_most("a script", SCRIPT_BYTES_MAX),
        CommandId::Client if is(1, "reply") && is(2, "off skip") => unsupported(),
        CommandId::Client if is(1, "tracking") && is(2, "on") => Err(waits_for_cores()),
        CommandId::Function if !is(1, "list flush help") => unsupported(),
        CommandId::Script if is(1, "debug") => unsupported(),
        // Redis too refuses an unknown subcommand when it is queued.
        _ if args.len() > 1 && !spec.subcommands().is_empty() => match spec.subcommand(args[1]) {
            Some(_) => Ok(()),
            None => Err(unknown_sub(&spec.name.to_ascii_uppercase(), args[1])),
        },
        _ => Ok(()),
    }
}

/// The error for a command whose reply `EXEC` cannot wait for.
pub(crate) fn waits_for_cores() -> Reply {
    Reply::error("ERR this subcommand waits for other cores; send it outside of MULTI")
}
