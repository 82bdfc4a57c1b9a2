//! The random choice of commands for a set of keys.

use super::key_set::{KeySet, Kind, OPENING_BALANCE};
use super::{Request, Shape};
use crate::plan::LoadPlan;
use crate::rng::Rng;
use crate::serializability::{Answer, Command, KEYS_MAX, Key, Ttl, Value};

/// Draws requests for one set.
pub(super) struct Workload<'a> {
    pub(super) at: usize,
    pub(super) set: &'a KeySet,
    pub(super) load: &'a LoadPlan,
    pub(super) has_walks: bool,
    pub(super) values: &'a mut u32,
    pub(super) rng: &'a mut Rng,
}

impl Workload<'_> {
    pub(super) fn request(&mut self) -> Request {
        let commands = match self.set.kind {
            Kind::Bank if !self.set.is_open => {
                let balance = |key| (key, Value::Number(OPENING_BALANCE));
                vec![Command::MSetNx(self.all().into_iter().map(balance).collect())]
            }
            Kind::Bank | Kind::Registers | Kind::Expiring
                if self.has_walks && self.rng.chance(0.35) =>
            {
                let keys = self.all().into_iter().take(KEYS_MAX).collect();
                vec![Command::Walk { keys, swaps: self.rng.chance(0.5) }]
            }
            _ if self.rng.chance(0.35) => return self.read(),
            Kind::Bank => self.transfer(),
            Kind::Collections(set) => self.collection_writes(set),
            Kind::Counters => self.keys().into_iter().map(|key| Command::Incr(key, 1)).collect(),
            Kind::Locks => self.keys().into_iter().map(|key| self.lock(key)).collect(),
            Kind::Registers | Kind::Expiring if self.rng.chance(0.6) => vec![self.write()],
            Kind::Registers | Kind::Expiring => {
                let count = self.rng.between(2, 4);
                let any = |_| if self.rng.chance(0.3) { self.look() } else { self.write() };
                (0..count).map(any).collect()
            }
        };
        self.shaped(commands)
    }

    pub(super) fn read(&mut self) -> Request {
        if let Kind::Collections(set) = self.set.kind {
            let commands = self.collection_reads(set);
            return self.shaped(commands);
        }
        let commands = match self.rng.below(10) {
            0..4 => vec![Command::MGet(self.all())],
            4..6 => self.all().into_iter().take(KEYS_MAX).map(Command::Get).collect(),
            _ => vec![self.look()],
        };
        self.shaped(commands)
    }

    /// `KEYS` for the set, before or behind the commands of another request.
    pub(super) fn listing(&mut self) -> Request {
        // A transaction may list a key that expires while it runs.
        let is_exact = matches!(self.set.kind, Kind::Bank | Kind::Registers);
        let mut commands = if is_exact { self.request().transaction.commands } else { Vec::new() };
        let at = *self.rng.pick(&[0, commands.len()]);
        commands.insert(at, Command::List(self.set.all()));
        self.shaped(commands)
    }

    /// The read that follows a `WATCH` of these keys.
    pub(super) fn read_watched(&self, keys: &[Key]) -> Request {
        let Kind::Collections(set) = self.set.kind else {
            return Request::new(self.at, Shape::Alone, vec![Command::MGet(keys.to_vec())]);
        };
        let reads = keys.iter().map(|&key| set.types[key].read_whole(key));
        Request::new(self.at, Shape::Multi, reads.collect())
    }

    /// Draws the transaction of a client that has seen this of its watched keys.
    pub(super) fn after_watch(&mut self, keys: &[Key], seen: &[(Command, Answer)]) -> Request {
        let amount = self.amount();
        let value = |(_, answer): &(_, Answer)| match *answer {
            Answer::Value(value) => value,
            _ => None,
        };
        let values: Vec<_> = seen.iter().map(value).collect();
        let commands = match (self.set.kind, keys, &values[..]) {
            (Kind::Collections(set), ..) => self.collection_writes(set),
            (Kind::Bank, [from, to, ..], [Some(Value::Number(a)), Some(Value::Number(b)), ..]) => {
                let pairs = [(*from, Value::Number(a - amount)), (*to, Value::Number(b + amount))];
                pairs.map(|(key, value)| Command::Set(key, value, Ttl::None)).to_vec()
            }
            (Kind::Bank, ..) => self.transfer(),
            _ if self.rng.chance(0.2) => vec![self.look()],
            _ => vec![self.write()],
        };
        Request::new(self.at, Shape::Multi, commands)
    }

    /// At least two different keys, in any order.
    pub(super) fn keys(&mut self) -> Vec<Key> {
        let mut keys = self.all();
        let count = if self.rng.chance(0.6) { 2 } else { self.rng.between(2, keys.len() as u64) };
        keys.truncate(KEYS_MAX.min(count as usize));
        keys
    }

    pub(super) fn shaped(&mut self, commands: Vec<Command>) -> Request {
        let is_plain = !commands.iter().any(Command::is_script);
        let shape = match self.rng.below(50) {
            0 if is_plain => Shape::KilledScript,
            1..10 if is_plain => Shape::Script,
            10..30 if is_plain && self.has_walks => Shape::Script,
            15.. if commands.len() == 1 => Shape::Alone,
            _ => Shape::Multi,
        };
        Request::new(self.at, shape, commands)
    }

    fn transfer(&mut self) -> Vec<Command> {
        let (keys, amount) = (self.keys(), self.amount());
        let (from, to) = (keys[0], keys[1]);
        let mut commands = match self.rng.below(10) {
            // It changes no balance, but competes for the key.
            0 => return vec![Command::Incr(from, 0)],
            1..4 => vec![Command::Transfer { from, to, amount: 2 * amount }],
            _ => {
                let debit = Command::Incr(from, -amount * (keys.len() as i64 - 1));
                let credits = keys[1..].iter().map(|&to| Command::Incr(to, amount));
                [debit].into_iter().chain(credits).collect()
            }
        };
        if self.rng.chance(0.1) {
            commands.push(Command::MGet(self.all()));
        }
        commands
    }

    fn write(&mut self) -> Command {
        let mut keys = self.keys();
        let (key, other) = (keys[0], keys[1]);
        if self.rng.chance(0.05) {
            keys.push(key);
        }
        match self.rng.below(20) {
            0..5 => Command::MSet(self.pairs(keys)),
            5..7 => Command::MSetNx(self.pairs(keys)),
            7..9 => Command::Del(keys),
            9 => Command::Del(vec![key]),
            10..13 => Command::Set(key, self.value(), self.ttl()),
            13 => Command::SetNx(key, self.value(), self.ttl()),
            14..16 => Command::Incr(key, self.amount()),
            16 => match self.ttl() {
                Ttl::None => Command::Expire(key, Ttl::Long),
                ttl => Command::Expire(key, ttl),
            },
            _ => Command::Mirror { from: key, to: other },
        }
    }

    pub(super) fn look(&mut self) -> Command {
        let keys = self.keys();
        match self.rng.below(10) {
            0..5 => Command::Get(keys[0]),
            5 => Command::Ttl(keys[0]),
            6 => Command::Exists(keys),
            _ => Command::MGet(keys),
        }
    }

    fn lock(&mut self, key: Key) -> Command {
        Command::SetNx(key, self.value(), Ttl::Short(self.rng.between(50, 1000) as u32))
    }

    fn all(&mut self) -> Vec<Key> {
        let mut keys = self.set.all();
        keys.sort_by_cached_key(|_| self.rng.next());
        keys
    }

    pub(super) fn pairs(&mut self, keys: Vec<Key>) -> Vec<(Key, Value)> {
        keys.into_iter().map(|key| (key, self.value())).collect()
    }

    pub(super) fn value(&mut self) -> Value {
        *self.values += 1;
        let id = *self.values;
        if self.rng.chance(self.load.long_values.max(0.3)) {
            let len = self.rng.between(12, self.load.value_bytes_max as u64) as u32;
            return Value::Text { id, len };
        }
        Value::Number(i64::from(id) * 1000)
    }

    pub(super) fn ttl(&mut self) -> Ttl {
        if self.set.kind == Kind::Expiring && self.rng.chance(0.7) {
            return Ttl::Short(self.rng.wait(60) as u32);
        }
        if self.rng.chance(0.3) { Ttl::Long } else { Ttl::None }
    }

    fn amount(&mut self) -> i64 {
        self.rng.between(1, 60) as i64
    }
}
