//! The data and the scripts of one seed. `@` stands for the prefix of its keys.
//!
//! | key | content |
//! |---|---|
//! | `ids`, `members`, `few` | a list of all ids, and two sets of some |
//! | `item:ID` | a hash with a price, and with its children in a tree |
//! | `link:ID` | the next id in a cycle through all |
//! | `any:ID` | the same for another cycle, in a key of any type |
//! | `queue`, `waiting`, `delayed`, `pool`, `events` | large collections of jobs |
//! | `table` | a large hash with a job for each id |
//! | `bits` | a bitmap |

use fastrand::Rng;

use super::pieces::{HEAD, ONTO_THREAD, PIECES};
use crate::like_redis::episode::Step;
use crate::like_redis::wire::{Call, call};

/// The number of ids and the prefix of keys, by seed.
const SHAPES: [(usize, &str); 4] = [(240, ""), (12, "{t}"), (40, ""), (320, "{t}")];
/// Above 64 KiB, a node without a replica leaves the rows of a collection at their leader.
const LARGE_BYTES: usize = 80 << 10;
const JOB_BYTES: usize = 400;

const NAMED_KEYS: &str = "@ids @members @few @queue @waiting @active @delayed @pool @events \
                          @table @bits @trail @taken:0 @taken:1";
const FAMILIES: [&str; 3] = ["item", "link", "any"];
const ANY_TYPE: [&str; 6] =
    ["SET #", "HSET # next", "RPUSH #", "SADD #", "ZADD # 1", "XADD # 1-1 next"];

pub(super) struct Load {
    /// The number of scripts so far that may meet a hidden key.
    pub(super) may_fail: usize,
    rng: Rng,
    count: usize,
    prefix: &'static str,
    jobs: usize,
}

impl Load {
    pub(super) fn new(seed: u64) -> Self {
        let (count, prefix) = SHAPES[seed as usize % SHAPES.len()];
        Self { may_fail: 0, rng: Rng::with_seed(seed), count, prefix, jobs: 0 }
    }

    /// The pipeline that makes all keys.
    pub(super) fn content(&mut self) -> Vec<Step> {
        let mut lines = vec!["FLUSHALL".to_owned(), format!("SETBIT @bits {} 1", 8 * LARGE_BYTES)];
        for (head, share) in [("RPUSH @ids", 1), ("SADD @members", 2), ("SADD @few", 4)] {
            let ids = self.cycle().into_iter().take(self.count / share);
            lines.push(ids.fold(head.to_owned(), |line, (id, _)| format!("{line} {id}")));
        }
        // The nearer the parents are, the deeper the tree is.
        let reach = [3, 20, self.count][self.rng.usize(..3)];
        let mut children = vec![Vec::new(); self.count];
        for id in 1..self.count {
            children[self.rng.usize(id.saturating_sub(reach)..id)].push(id.to_string());
        }
        for (id, children) in children.iter().enumerate() {
            let (price, children) = (self.rng.u32(..1000), children.join(","));
            lines.push(format!("HSET @item:{id} price {price} children [{children}]"));
        }
        lines.extend(self.cycle().iter().map(|(id, next)| format!("SET @link:{id} {next}")));
        let mut table = "HSET @table".to_owned();
        for (id, next) in self.cycle() {
            let head = ANY_TYPE[self.rng.usize(..ANY_TYPE.len())];
            lines.push(format!("{} {next}", head.replace('#', &format!("@any:{id}"))));
            table += &format!(" {id} {next:x>0$}", LARGE_BYTES / self.count);
        }
        lines.push(table);
        let mut steps: Vec<_> = lines.iter().map(|line| Step::Plain(self.call(line))).collect();
        steps.extend(self.add_jobs(LARGE_BYTES / JOB_BYTES));
        steps
    }

    /// Pipelines that together have each piece once. The first adds the jobs that they may take.
    pub(super) fn pipelines(&mut self) -> Vec<Vec<Step>> {
        let mut pipelines = vec![self.add_jobs(self.steps_max()), Vec::new()];
        let mut pieces = PIECES.to_vec();
        self.rng.shuffle(&mut pieces);
        while !pieces.is_empty() {
            let mut calls = self.scripts(&mut pieces);
            let pipeline = pipelines.last_mut().expect("it began with two");
            if self.rng.u8(..4) == 0 {
                calls.insert(0, call("MULTI"));
                calls.push(call("EXEC"));
                pipeline.push(Step::Transaction { calls, is_open: false });
            } else {
                pipeline.extend(calls.into_iter().map(Step::Plain));
            }
            if self.rng.u8(..3) > 0 {
                pipelines.push(Vec::new());
            }
        }
        pipelines
    }

    /// One script alone, one while a key is hidden, or two around a write.
    fn scripts(&mut self, pieces: &mut Vec<&str>) -> Vec<Call> {
        let id = self.rng.usize(..self.count);
        let script = self.script(pieces, id);
        match self.rng.u8(..5) {
            0 => {
                self.may_fail += 1;
                let body = String::from_utf8_lossy(&script[1]);
                let used = Vec::from_iter(FAMILIES.into_iter().filter(|it| body.contains(it)));
                let key = format!("@{}:{id}", self.rng.choice(used).unwrap_or("item"));
                let hide = self.call(&format!("RENAME {key} @hidden"));
                vec![hide, script, self.call(&format!("RENAME @hidden {key}"))]
            }
            1 => {
                let write = self.call(&format!("HINCRBY @item:{id} price 1"));
                vec![script, write, self.script(pieces, id)]
            }
            _ => vec![script],
        }
    }

    /// Takes up to three of the pieces, of which the first begins at the id `at`.
    fn script(&mut self, pieces: &mut Vec<&str>, at: usize) -> Call {
        let mut taken = pieces.split_off(pieces.len().saturating_sub(self.rng.usize(1..=3)));
        if self.rng.u8(..3) == 0 {
            taken.insert(self.rng.usize(..=taken.len()), ONTO_THREAD);
        }
        let mut body = HEAD.to_owned();
        for piece in taken {
            body += &match self.rng.u8(..8) {
                0 => format!(" if not pcall(function() {piece} end) then at = goal note(1) end"),
                1 => {
                    format!(" assert((coroutine.resume(coroutine.create(function() {piece} end))))")
                }
                _ => format!(" do {piece} end"),
            };
            // The next piece might never end without an id.
            body += " note(0)";
        }
        body += " return {at, out}";
        let body = Vec::from_iter(body.split_whitespace()).join(" ").replace('@', self.prefix);
        let goal = self.rng.usize(..self.count);
        let steps = if self.rng.bool() { self.steps_max() } else { self.rng.usize(1..=5) };
        let (keys, args) = (self.declared(), call(&format!("{at} {goal} {steps} {}", self.count)));
        [vec!["EVAL".into(), body.into(), keys.len().to_string().into()], keys, args].concat()
    }

    /// No key, or some or all of the named ones, or some or all of those with ids too.
    fn declared(&mut self) -> Call {
        let (mut keys, choice) = (self.call(NAMED_KEYS), self.rng.u8(..8));
        if choice < 3 {
            return Vec::new();
        }
        for id in 0..if choice < 6 { 0 } else { self.count } {
            keys.extend(FAMILIES.map(|family| format!("{}{family}:{id}", self.prefix).into()));
        }
        keys.retain(|_| choice % 2 == 0 || self.rng.u8(..4) == 0);
        keys
    }

    /// A job is unique, and ends in an id.
    fn add_jobs(&mut self, count: usize) -> Vec<Step> {
        let (mut jobs, mut scored, mut lines) = (String::new(), String::new(), Vec::new());
        for _ in 0..count {
            self.jobs += 1;
            let job = format!("{:x>JOB_BYTES$}:{}", self.jobs, self.rng.usize(..self.count));
            jobs += &format!(" {job}");
            scored += &format!(" {} {job}", self.rng.u16(..));
            lines.push(format!("XADD @events {}-0 job {job}", self.jobs));
        }
        lines.extend(
            ["RPUSH @queue", "RPUSH @waiting", "SADD @pool"].map(|it| format!("{it}{jobs}")),
        );
        lines.push(format!("ZADD @delayed{scored}"));
        lines.iter().map(|line| Step::Plain(self.call(line))).collect()
    }

    /// Each id with its successor in a random cycle.
    fn cycle(&mut self) -> Vec<(usize, usize)> {
        let mut ids = Vec::from_iter(0..self.count);
        self.rng.shuffle(&mut ids);
        (0..self.count).map(|at| (ids[at], ids[(at + 1) % self.count])).collect()
    }

    const fn steps_max(&self) -> usize {
        self.count / 2
    }

    fn call(&self, line: &str) -> Call {
        call(&line.replace('@', self.prefix))
    }
}
