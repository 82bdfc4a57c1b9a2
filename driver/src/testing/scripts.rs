//! A minimal script language for tests: commands separated by semicolons, answered with an array.
//!
//! The command `STOP` ends a script as a limit would, and `LONG` takes too long for a core. The
//! word `$` is the last string that a command has answered, or `nil`.

use std::sync::Arc;

use coracle_engine::command::Script;
use coracle_engine::{Declined, Reply, ShortRun, ShortScripts, Workspace};
use coracle_raft::NodeId;

use crate::testing::Cluster;

/// The interpreter of a node's cores.
pub(super) struct CoreInterpreter {
    users_version: u64,
}

impl Cluster {
    /// From now on a node runs short scripts on its cores, by this version of the users.
    pub fn run_scripts_on_cores(&mut self, node: u32, users_version: u64) {
        self.interpreters.insert(NodeId::new(node), CoreInterpreter { users_version });
    }
}

impl ShortScripts for CoreInterpreter {
    fn run(&mut self, script: Script<'_>, keys: &mut ShortRun<'_>) -> Result<Reply, Declined> {
        interpret(script.body, true, |args| keys.call(args)).ok_or(Declined::NeedsThread)
    }

    fn is_late(&mut self) -> bool {
        false
    }

    fn users_version(&self) -> u64 {
        self.users_version
    }

    fn text(&self, body: &[u8]) -> Option<Arc<[u8]>> {
        Some(body.into())
    }

    fn learn(&mut self, _: &[u8]) {}
}

pub(super) fn run(script: Script<'_>, keys: &mut Workspace) -> Result<Reply, Reply> {
    interpret(script.body, false, |args| keys.call(args)).ok_or_else(|| Reply::error("ERR stopped"))
}

/// `None` if the script is stopped.
fn interpret(
    body: &[u8],
    is_on_core: bool,
    mut call: impl FnMut(&[&[u8]]) -> Reply,
) -> Option<Reply> {
    let (mut replies, mut last) = (Vec::new(), Vec::new());
    for line in body.split(|&byte| byte == b';') {
        match line {
            b"LONG" if !is_on_core => continue,
            b"LONG" | b"STOP" => return None,
            _ => {}
        }
        let words = line.split(|&byte| byte == b' ');
        let words = words.map(|word| if word == b"$" && !last.is_empty() { &last } else { word });
        let reply = call(&words.collect::<Vec<_>>());
        match &reply {
            Reply::Bulk(bytes) => last.clone_from(bytes),
            Reply::Null => last = b"nil".into(),
            _ => {}
        }
        replies.push(reply);
    }
    Some(Reply::Array(replies))
}
