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

use crate::testing::{Cluster, ScriptThreads};

/// Replies after which a loop is too long for a core.
const SHORT_MAX: usize = 1000;

/// The interpreter of a node's cores.
#[derive(Default)]
pub(super) struct CoreInterpreter {
    users_version: u64,
    declines_all: bool,
}

/// The script threads of all nodes.
#[derive(Default)]
pub(super) struct Jobs {
    threads: ScriptThreads,
    are_busy: bool,
    counts: (usize, usize),
}

impl Cluster {
    /// From now on the cores of all present nodes decline every script, as if it were long.
    pub fn decline_scripts(&mut self) {
        for at in self.machines.keys() {
            self.interpreters.entry(at.node).or_default().declines_all = true;
        }
    }

    /// From now on a script that waits for a key loses its thread, and begins again.
    pub const fn evict_waiting_scripts(&mut self) {
        self.jobs.are_busy = true;
    }

    /// Sets the version of the users by which the cores of a node run scripts.
    pub fn set_users_version(&mut self, node: u32, version: u64) {
        self.interpreters.entry(NodeId::new(node)).or_default().users_version = version;
    }

    /// How many jobs have begun since the last call, and how many have answered a waiting script.
    pub fn take_job_counts(&mut self) -> (usize, usize) {
        std::mem::take(&mut self.jobs.counts)
    }

    pub(super) fn run_job(&mut self, at: CoreAddr, job: Job) -> JobDone {
        let Jobs { threads, are_busy, counts } = &mut self.jobs;
        // A node notices only later that an attempt has ended, so its thread may meet further jobs.
        threads.evict(|(at, generation), _| {
            *are_busy || self.machines.get(&at).is_none_or(|it| it.generation != generation)
        });
        let process = (at, self.machines[&at].generation);
        let (done, has_answered) = threads.run(process, job, run_script, u64::MAX);
        *(if has_answered { &mut counts.1 } else { &mut counts.0 }) += 1;
        done
    }
}

impl ShortScripts for CoreInterpreter {
    fn run(&mut self, script: Script<'_>, keys: &mut ShortRun<'_>) -> Result<Reply, Declined> {
        if self.declines_all {
            return Err(Declined::NeedsThread);
        }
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
fn run_script(script: Script<'_>, keys: &mut Workspace) -> Result<Reply, Reply> {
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
