//! `SLOWLOG`: the node's newest commands above a latency threshold.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::sync::atomic::{AtomicI64, Ordering};

use coracle_acl::User;
use coracle_engine::Reply;
use coracle_engine::command::CommandId;
use coracle_engine::command::parse_integer;
use crossbeam::utils::CachePadded;

use super::slow_command::SlowCommand;
use crate::admin::replies::{bulk, help, misuse, number};
use crate::call::Call;
use crate::mutex::lock;

const HELP: &[&str] = &[
    "SLOWLOG <subcommand> [<arg>]. Subcommands are:",
    "GET [<count>]",
    "    Return the newest slow commands of this node: 10 by default, all with -1. Each has an id,",
    "    a Unix time, microseconds until its reply, arguments, and the client's address and name.",
    "LEN",
    "    Return how many there are.",
    "RESET",
    "    Forget them.",
    "HELP",
    "    Print this help.",
];

struct Entries {
    /// The newest first.
    list: VecDeque<Box<SlowCommand>>,
    next_id: u64,
    max_len: u32,
}

/// The slow log of a node.
pub(crate) struct SlowLog {
    /// All cores read it for every command, so it shares no cache line with what changes.
    slower_than_us: CachePadded<AtomicI64>,
    entries: Mutex<Entries>,
}

impl SlowLog {
    pub(super) fn new(slower_than_us: i64, max_len: u32) -> Self {
        let entries = Mutex::new(Entries { list: VecDeque::new(), next_id: 0, max_len });
        Self { slower_than_us: AtomicI64::new(slower_than_us).into(), entries }
    }

    /// The threshold in microseconds; negative if the slow log is off.
    pub(crate) fn slower_than_us(&self) -> i64 {
        self.slower_than_us.load(Ordering::Relaxed)
    }

    pub(crate) fn set_slower_than_us(&self, usec: i64) {
        self.slower_than_us.store(usec, Ordering::Relaxed);
    }

    pub(crate) fn is_slow(&self, usec: u64) -> bool {
        u64::try_from(self.slower_than_us()).is_ok_and(|limit| usec >= limit)
    }

    pub(crate) fn set_max_len(&self, max_len: u32) {
        let mut entries = lock(&self.entries);
        entries.max_len = max_len;
        entries.list.truncate(max_len as usize);
    }

    /// Has `fill` set all of a new entry, which gets the memory of the one that it pushes out.
    pub(crate) fn push(&self, fill: impl FnOnce(&mut SlowCommand)) {
        let Entries { list, next_id, max_len } = &mut *lock(&self.entries);
        *next_id += 1;
        if *max_len > 0 {
            let is_full = list.len() >= *max_len as usize;
            let mut entry = list.pop_back_if(|_| is_full).unwrap_or_default();
            fill(&mut entry);
            list.push_front(entry);
        }
    }

    /// Answers the `SLOWLOG` of `reader`.
    pub(crate) fn answer(&self, call: &Call<'_>, reader: &User) -> Reply {
        match (call.id, call.rest()) {
            (CommandId::SlowLogGet, []) => self.newest(10, reader),
            (CommandId::SlowLogGet, [count]) => match parse_integer(count)
                .filter(|&count| count >= -1)
            {
                Some(count) => self.newest(usize::try_from(count).unwrap_or(usize::MAX), reader),
                None => Reply::error("ERR count should be greater than or equal to -1"),
            },
            (CommandId::SlowLogLen, []) => number(lock(&self.entries).list.len() as u64),
            (CommandId::SlowLogReset, []) => {
                lock(&self.entries).list.clear();
                Reply::OK
            }
            (CommandId::SlowLogHelp, []) => help(HELP),
            _ => misuse(call),
        }
    }

    fn newest(&self, count: usize, reader: &User) -> Reply {
        let entries = lock(&self.entries);
        let row = |(id, command): (u64, &SlowCommand)| {
            let args = Reply::Array(command.args(reader).into_iter().map(Reply::Bulk).collect());
            let [id, time, usec] = [id, command.unix_seconds, command.usec].map(number);
            Reply::Array(vec![id, time, usec, args, bulk(&command.peer), bulk(&command.name)])
        };
        Reply::Array(
            (0..entries.next_id)
                .rev()
                .zip(entries.list.iter().map(|it| &**it))
                .take(count)
                .map(row)
                .collect(),
        )
    }
}
