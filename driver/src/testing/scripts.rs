//! A minimal script language for tests: commands separated by semicolons, answered with an array.

use coracle_engine::command::Script;
use coracle_engine::{Reply, Workspace};

/// The command `STOP` ends a script as a limit would.
pub(super) fn run(script: Script<'_>, keys: &mut Workspace) -> Result<Reply, Reply> {
    let commands = script.body.split(|&byte| byte == b';').map(|line| match line {
        b"STOP" => Err(Reply::error("ERR stopped")),
        _ => Ok(keys.call(&line.split(|&byte| byte == b' ').collect::<Vec<_>>())),
    });
    commands.collect::<Result<_, _>>().map(Reply::Array)
}
