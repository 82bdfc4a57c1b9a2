//! Final checks of transactions: progress and cleanup in a healed cluster, and strict
//! serializability.

use std::collections::BTreeSet;

use super::key_set::{KeySet, Kind};
use super::{Request, Shape};
use crate::event::Step;
use crate::keyspace_ops::{Did, KeyspaceOp};
use crate::plan::{MS, SECOND};
use crate::queue::Micros;
use crate::serializability::{self, Answer, Command, Rejection, Transaction, Ttl, Value};
use crate::world::World;

/// Search limit of the check of one set.
const POINTS_MAX: usize = 1_000_000;
/// Time limit until no shard keeps any state of a transaction. The decision for a coordinator that
/// is gone stays for up to 512 ticks, or 13 seconds.
const CLEANUP_MAX: Micros = 60 * SECOND;

impl World {
    /// Checks that a healthy cluster answers every request in a session, and reads every set.
    pub(crate) fn read_all_sets(&mut self) -> Step {
        let clients: Vec<usize> = self.transactions.clients.keys().copied().collect();
        let Some(&reader) = clients.first().filter(|_| self.has_transactions()) else {
            return Ok(());
        };
        for client in clients {
            let teller = self.transactions.of(client);
            teller.watch = None;
            let repeats = teller.kept.len();
            self.finish_due(client)?;
            for at in 0..repeats {
                let teller = self.transactions.of(client);
                teller.due = teller.kept.remove(at);
                self.finish_due(client)?;
            }
        }
        for set in 0..self.transactions.sets.len() {
            let keys = self.transactions.sets[set].all();
            let reads = match self.transactions.sets[set].kind {
                Kind::Collections(all) => keys.iter().flat_map(|&key| all.read_any(key)).collect(),
                _ => vec![Command::MGet(keys)],
            };
            self.insist(reader, set, &reads)?;
        }
        Ok(())
    }

    /// Checks that no key stays locked, and no other state of a transaction remains.
    pub(crate) fn expect_no_leftovers(&mut self) -> Step {
        if self.plan.pipelines.is_some_and(|plan| !plan.awaits_cleanup) {
            return Ok(());
        }
        let writer = self.transactions.clients.keys().next().copied();
        let Some(writer) = writer.filter(|_| self.has_transactions()) else { return Ok(()) };
        for at in 0..self.transactions.sets.len() {
            let set = &self.transactions.sets[at];
            // Where other checks need the values, this write leaves them as they are.
            let pairs = set.all().into_iter().map(|key| (key, Value::Number(0))).collect();
            let writes = match set.kind {
                Kind::Bank if !set.is_open => continue,
                Kind::Bank => set.all().into_iter().map(|key| Command::Incr(key, 0)).collect(),
                Kind::Collections(_) => {
                    set.all().into_iter().map(|key| Command::Expire(key, Ttl::Long)).collect()
                }
                _ => vec![Command::MSet(pairs)],
            };
            writes.chunks(1).try_for_each(|write| self.insist(writer, at, write))?;
        }
        let end = self.now + CLEANUP_MAX;
        while let Some(text) = self.leftover() {
            if self.now > end {
                return Err(self.failure("transactions end", text));
            }
            self.run_until(self.now + 100 * MS)?;
        }
        Ok(())
    }

    /// Checks the history of each set, with what flushes did to it and lists of keys saw of it.
    pub(crate) fn check_transactions(&mut self) -> Step {
        let dues = self.transactions.clients.values_mut().filter_map(|teller| teller.due.take());
        for request in dues.collect::<Vec<_>>() {
            self.give_up_on(request);
        }
        self.end_sleepers();
        let mut verdict = Ok(());
        for (at, set) in self.transactions.sets.iter().enumerate() {
            let mut history = set.history.clone();
            history.extend(self.keyspace_ops.iter().flat_map(|op| parts(op, set)));
            let name = format!("set {at}, {:?} in {:?}", set.kind, set.groups);
            let check = |history: Vec<Transaction>| serializability::check(&history, POINTS_MAX);
            match check(history).and_then(|()| self.guarded_history(set).map_or(Ok(()), check)) {
                Ok(()) => {}
                Err(Rejection::NotSerializable(text)) => {
                    return Err(self.failure("serializability", format!("{name}: {text}")));
                }
                Err(Rejection::Undecided) => {
                    verdict = Err(self.failure("undecided", format!("{name} has too many orders")));
                }
            }
        }
        verdict
    }

    /// A cluster with an old node, or with a founder that never ran, has no configuration.
    pub(super) fn has_transactions(&self) -> bool {
        self.invariants.configuration().number > 0
    }

    /// Lets clients connect only to the nodes that must have all their data.
    pub(super) fn open_whole_nodes(&mut self) {
        let whole = (0..self.nodes.len()).filter(|&node| self.is_whole(node));
        self.open_hosts = whole.flat_map(|node| self.hosts_of(node)).collect();
    }

    fn leftover(&self) -> Option<String> {
        let nodes = (0..self.nodes.len()).filter(|&node| self.is_whole(node));
        nodes.flat_map(|node| self.hosts_of(node)).find_map(|host| {
            let (addr, stats) = (self.hosts[host].addr, self.hosts[host].core.as_ref()?.stats());
            let (prepared, decided) = (stats.transactions_prepared, stats.transactions_decided);
            (prepared + decided > 0)
                .then(|| format!("{addr} keeps {prepared} prepared ones and {decided} decisions"))
        })
    }

    fn finish_due(&mut self, client: usize) -> Step {
        let end = self.now + 2 * self.plan.recovery_max;
        while let Some(request) = self.transactions.of(client).due.take() {
            self.ask_anywhere(client, request, end)?;
        }
        Ok(())
    }

    /// Sends commands as one request until it has a result.
    pub(super) fn insist(&mut self, client: usize, set: usize, commands: &[Command]) -> Step {
        let shape = if commands.len() == 1 { Shape::Alone } else { Shape::Multi };
        let end = self.now + 2 * self.plan.recovery_max;
        let results = self.transactions.of(client).results;
        while self.transactions.of(client).results == results {
            self.ask_anywhere(client, Request::new(set, shape, commands.to_vec()), end)?;
        }
        Ok(())
    }

    fn ask_anywhere(&mut self, client: usize, request: Request, end: Micros) -> Step {
        if self.now > end {
            let (set, commands) = (request.set, request.transaction.commands);
            let text = format!("a healthy cluster gives no result for {commands:?} on set {set}");
            return Err(self.failure("progress", text));
        }
        self.open_whole_nodes();
        self.reconnect(client, None);
        self.send_requests(client, vec![request]);
        while self.transactions.is_waiting(client) {
            self.run_until(self.now + 5 * MS)?;
        }
        Ok(())
    }

    /// The history of a set in which `KEYS` and flushes are atomic, unless its keys expire.
    fn guarded_history(&self, set: &KeySet) -> Option<Vec<Transaction>> {
        let is_suited = matches!(set.kind, Kind::Bank | Kind::Registers)
            && self.plan.pipelines.is_none()
            && !self.keyspace_ops.is_empty();
        if !is_suited {
            return None;
        }
        let mut history: Vec<_> =
            set.history.iter().map(|it| Transaction { pipeline: None, ..it.clone() }).collect();
        for op in self.keyspace_ops.iter().filter(|it| matches!(it.did, Did::Clear | Did::Keys(_)))
        {
            match parts(op, set) {
                all if op.return_ns.is_none() => history.extend(all),
                all => history.extend(all.into_iter().reduce(joined)),
            }
        }
        Some(history)
    }
}

fn joined(mut whole: Transaction, part: Transaction) -> Transaction {
    whole.commands.extend(part.commands);
    if let (Some((_, answers)), Some((_, more))) = (&mut whole.result, part.result) {
        answers.extend(more);
    }
    whole
}

/// A flush is one step in each shard, and a list of keys looks at each key by itself.
fn parts(op: &KeyspaceOp, set: &KeySet) -> Vec<Transaction> {
    let part = |command, answer| Transaction {
        guards: Vec::new(),
        commands: vec![command],
        call_ns: op.call_ns,
        pipeline: None,
        result: op.return_ns.map(|return_ns| (return_ns, vec![answer])),
    };
    let look = |key, names: &BTreeSet<Vec<u8>>| {
        part(Command::Exists(vec![key]), Answer::Integer(names.contains(&set.names[key]).into()))
    };
    let keys = set.all().into_iter();
    match &op.did {
        Did::Clear => {
            let of = |group| keys.clone().filter(|&key| set.groups[key] == group).collect();
            let groups: BTreeSet<_> = set.groups.iter().copied().collect();
            groups.into_iter().map(|group| part(Command::Clear(of(group)), Answer::Ok)).collect()
        }
        // Those clients list database 0.
        _ if set.database.is_colocated() => Vec::new(),
        Did::List(names) | Did::Keys(names) => keys.map(|key| look(key, names)).collect(),
        // A backup is in the history of the set already, as one transaction.
        Did::Read(_) => Vec::new(),
        Did::See(names) => {
            keys.filter(|&key| names.contains(&set.names[key])).map(|it| look(it, names)).collect()
        }
    }
}
