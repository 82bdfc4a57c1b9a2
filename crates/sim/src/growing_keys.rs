//! Clients that take a few keys across the tiny limits and back, from all cores at once.
//!
//! They read no replies. The invariants see whether an entry meets a limit, or replicas differ.

use coracle_engine::command::{Command, decode, transaction};
use coracle_engine::{Input, ReadMode, Request, Via, WallMillis};

use crate::host::GROWER;
use crate::world::World;

/// The commands of a burst go out together, each on a connection of its own. Semicolons separate
/// those of a transaction. `@` begins a key of the common bucket, and `$N` is a value of N bytes.
const BURSTS: &[&[&str]] = &[
    &["DEL @a @b", "SETBIT @a 132000 1", "SETBIT @a 7 1;INCR @n"],
    &["DEL @b;SETBIT @b 132000 1;INCR xother", "INCR @n;SETBIT @b 7 1"],
    &["SET @a 1", "SETRANGE @a 16000 x", "APPEND @a $900"],
    &["SETRANGE @a 16000 x", "SETRANGE @b 16000 x", "SETBIT @a 1 1;SETBIT @b 1 1"],
    &["SET @a $16000;APPEND @a $300", "APPEND @a $90;INCR xother", "SETBIT @a 7 1"],
    &["SET @b $200;APPEND @b 1", "SETRANGE @b 120 $20;INCR xother", "GETEX @b;SETBIT @b 7 1"],
    &["RENAME @a @b", "GETSET @b 1"],
    &["RPUSH @l 1 2 $11000", "LTRIM @l -9 -1", "LPOP @m 9"],
    &["LMOVE @l @m RIGHT LEFT", "LTRIM @l 2 -1", "LPOP @l 7"],
    &["RENAME @l @m", "LREM @m 0 1", "LPOP @m 9"],
    &["XGROUP CREATE @x g 0 MKSTREAM", "XADD @x MAXLEN 3 * f $11000", "XAUTOCLAIM @x g c 0 0"],
    &["XGROUP SETID @x g 0", "XREADGROUP GROUP g c COUNT 3 STREAMS @x >"],
];
const CONNECTIONS: u64 = 3;
const REPEATS: usize = 4;
/// In each tick, of all cores together.
const BURSTS_PER_TICK: f64 = 0.25;

impl World {
    /// Lets a core get a burst now and then, which ends the connections of the one before.
    pub(crate) fn grow_keys(&mut self, host: usize) {
        if !self.plan.has_growing_keys {
            return;
        }
        let at = self.nodes[self.node_of(host)].wall(self.now);
        let is_due = self.rng.chance(BURSTS_PER_TICK / self.hosts.len() as f64);
        let state = &mut self.hosts[host];
        if is_due || !self.clients_run {
            (0..CONNECTIONS).for_each(|serial| state.client_gone(GROWER, serial));
        }
        if !is_due || !self.clients_run {
            return;
        }
        let (burst, mut sent) = (*self.rng.pick(BURSTS), Vec::new());
        for (serial, &body) in (0..CONNECTIONS).zip(burst) {
            sent.push((state.hold_connection(GROWER, serial), body));
        }
        // A write waits for the read before it, so the last command meets each stage of the others.
        let last = sent[sent.len() - 1];
        sent.extend([(last.0, "EXISTS @n"), last].repeat(REPEATS));
        for (client, body) in sent {
            let token = state.token();
            let (via, read_mode, command) = (Via::Plain, ReadMode::Leader, command(body, at));
            let request = Request { client, token, via, read_mode, at, command };
            state.core.as_mut().expect("it has a tick").handle(Input::Request(request));
        }
    }
}

fn command(body: &str, at: WallMillis) -> Command {
    let expand = |word: &str| match word.strip_prefix('$') {
        Some(bytes) => "v".repeat(bytes.parse().expect("it is a length")),
        // Lists of all keys may show any that has `x` after its tag.
        None => word.replace('@', "{grown}x"),
    };
    let part = |line: &str| {
        let words = Vec::from_iter(line.split(' ').map(expand));
        decode(&Vec::from_iter(words.iter().map(String::as_bytes)), at).expect("it is valid")
    };
    let mut parts = Vec::from_iter(body.split(';').map(part));
    if parts.len() == 1 { parts.remove(0) } else { transaction(&[], &parts, at) }
}
