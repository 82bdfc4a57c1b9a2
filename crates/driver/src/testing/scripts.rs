//! A minimal script language for tests: commands separated by semicolons, answered with an array.
//!
//! The command `STOP` ends a script as a limit would, and `LONG` takes too long for a core. The
//! word `$` is the last string that a command has answered, or `nil`. `NEED` raises an error if it
//! is `nil`, and `UNTIL word` repeats the command before it until it is that word. `EACH prefix`
//! needs the key of each element of the last reply.

use std::sync::Arc;

use coracle_engine::command::Script;
use coracle_engine::{CoreAddr, Declined, Job, JobDone, Reply, ShortRun, ShortScripts, Workspace};
use coracle_raft::NodeId;

use crate::testing::Cluster;

/// Replies after which a loop is too long for a core.
const SHORT_MAX: usize = 1000;

/// Executes the jobs of all cores.
pub type JobRunner = Box<dyn FnMut(CoreAddr, Job) -> JobDone + Send>;

/// The interpreter of a node's cores.
pub(super) struct CoreInterpreter {
    users_version: u64,
}

impl Cluster {
    /// Replaces the usual runner, whose scripts begin again whenever they lack a key.
    pub fn run_jobs_with(&mut self, runner: JobRunner) {
        self.job_runner = runner;
    }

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

/// Runs a script of this language in a job.
pub fn run_script(script: Script<'_>, keys: &mut Workspace) -> Result<Reply, Reply> {
    interpret(script.body, false, |args| keys.call(args)).ok_or_else(|| Reply::error("ERR stopped"))
}

/// `None` if the script is stopped.
fn interpret(
    body: &[u8],
    is_on_core: bool,
    mut call: impl FnMut(&[&[u8]]) -> Reply,
) -> Option<Reply> {
    let (mut replies, mut last) = (Vec::new(), Vec::new());
    let (lines, mut next) = (Vec::from_iter(body.split(|&byte| byte == b';')), 0);
    let missing = || Some(Reply::error("ERR a value is missing"));
    while let Some(&line) = lines.get(next) {
        next += 1;
        if let Some(word) = line.strip_prefix(b"UNTIL ") {
            let is_long = is_on_core && replies.len() > SHORT_MAX;
            if is_long || matches!(replies.last(), Some(Reply::Error(_))) {
                return None;
            }
            next -= if word == last { 0 } else { 2 };
            continue;
        }
        if let Some(prefix) = line.strip_prefix(b"EACH ") {
            let Some(Reply::Array(ids)) = replies.last().cloned() else { return None };
            for id in ids {
                let Reply::Bulk(id) = id else { return None };
                match call(&[b"GET", &[prefix, &id].concat()]) {
                    value @ Reply::Bulk(_) => replies.push(value),
                    _ => return missing(),
                }
            }
            continue;
        }
        match line {
            b"NEED" if last == b"nil" => return missing(),
            b"NEED" => continue,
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
