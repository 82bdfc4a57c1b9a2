//! A minimal script language for tests: commands separated by semicolons, answered with an array.

use coracle_engine::command::Script;
use coracle_engine::{Reply, Workspace};

/// The command `STOP` ends a script as a limit would. The word `$` is the last string that a
/// command has answered, or `nil`.
pub(super) fn run(script: Script<'_>, keys: &mut Workspace) -> Result<Reply, Reply> {
    let (mut replies, mut last) = (Vec::new(), Vec::new());
    for line in script.body.split(|&byte| byte == b';') {
        if line == b"STOP" {
            return Err(Reply::error("ERR stopped"));
        }
        let words = line.split(|&byte| byte == b' ');
        let words = words.map(|word| if word == b"$" && !last.is_empty() { &last } else { word });
        let reply = keys.call(&words.collect::<Vec<_>>());
        match &reply {
            Reply::Bulk(bytes) => last.clone_from(bytes),
            Reply::Null => last = b"nil".into(),
            _ => {}
        }
        replies.push(reply);
    }
    Ok(Reply::Array(replies))
}
