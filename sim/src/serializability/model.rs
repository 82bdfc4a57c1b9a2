//! The sequential specification of commands on a few keys.

/// Maximum number of keys in one history.
pub(crate) const KEYS_MAX: usize = 6;

/// The position of a key among those of its history.
pub(crate) type Key = usize;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Value {
    Number(i64),
    /// No number: its id, padded to `len` bytes.
    Text {
        id: u32,
        len: u32,
    },
}

/// A time to live.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Ttl {
    None,
    /// Longer than any run.
    Long,
    /// This many milliseconds. Clocks differ, so the key may expire at any moment.
    Short(u32),
}

/// One command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Command {
    Get(Key),
    Set(Key, Value, Ttl),
    SetNx(Key, Value, Ttl),
    Incr(Key, i64),
    Expire(Key, Ttl),
    /// Answers as `PTTL`, but 0 for a short time and 1 for a long one.
    Ttl(Key),
    MGet(Vec<Key>),
    MSet(Vec<(Key, Value)>),
    MSetNx(Vec<(Key, Value)>),
    Del(Vec<Key>),
    Exists(Vec<Key>),
    /// What `FLUSHALL` does in one shard.
    Clear(Vec<Key>),
    /// A script: moves the amount if `from` has as much, and answers whether it has.
    Transfer {
        from: Key,
        to: Key,
        amount: i64,
    },
    /// A script: gives `to` the value of `from`, or none, and answers that value.
    Mirror {
        from: Key,
        to: Key,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    Ok,
    Integer(i64),
    Value(Option<Value>),
    Values(Vec<Option<Value>>),
    NotANumber,
}

impl Command {
    /// In the order of its arguments.
    pub(crate) fn keys(&self) -> Vec<Key> {
        match self {
            Self::Get(key)
            | Self::Set(key, ..)
            | Self::SetNx(key, ..)
            | Self::Incr(key, _)
            | Self::Expire(key, _)
            | Self::Ttl(key) => vec![*key],
            Self::MGet(keys) | Self::Del(keys) | Self::Exists(keys) | Self::Clear(keys) => {
                keys.clone()
            }
            Self::MSet(pairs) | Self::MSetNx(pairs) => pairs.iter().map(|pair| pair.0).collect(),
            Self::Transfer { from, to, .. } | Self::Mirror { from, to } => vec![*from, *to],
        }
    }

    pub(crate) const fn writes(&self) -> bool {
        !matches!(self, Self::Get(_) | Self::Ttl(_) | Self::MGet(_) | Self::Exists(_))
    }

    pub(crate) const fn is_script(&self) -> bool {
        matches!(self, Self::Transfer { .. } | Self::Mirror { .. })
    }
}

/// All keys at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct State([Option<(Value, Ttl)>; KEYS_MAX]);

impl State {
    pub(crate) fn value(&self, key: Key) -> Option<Value> {
        self.0[key].map(|(value, _)| value)
    }

    /// The states after one key has expired, for each key that can.
    pub(crate) fn expirations(self) -> impl Iterator<Item = Self> {
        let can_expire = move |&key: &Key| matches!(self.0[key], Some((_, Ttl::Short(_))));
        (0..KEYS_MAX).filter(can_expire).map(move |key| {
            let mut next = self;
            next.0[key] = None;
            next
        })
    }

    pub(crate) fn execute(&mut self, command: &Command) -> Answer {
        match *command {
            Command::Get(key) => Answer::Value(self.value(key)),
            Command::SetNx(key, ..) if self.0[key].is_some() => Answer::Value(None),
            Command::Set(key, value, ttl) | Command::SetNx(key, value, ttl) => {
                self.0[key] = Some((value, ttl));
                Answer::Ok
            }
            Command::Incr(key, by) => self.add(key, by).map_or(Answer::NotANumber, Answer::Integer),
            Command::Expire(key, ttl) => {
                self.0[key] = self.value(key).map(|value| (value, ttl));
                Answer::Integer(self.0[key].is_some().into())
            }
            Command::Ttl(key) => Answer::Integer(match self.0[key] {
                None => -2,
                Some((_, Ttl::None)) => -1,
                Some((_, Ttl::Short(_))) => 0,
                Some((_, Ttl::Long)) => 1,
            }),
            Command::MGet(ref keys) => {
                Answer::Values(keys.iter().map(|&key| self.value(key)).collect())
            }
            Command::MSet(ref pairs) => {
                self.set_all(pairs);
                Answer::Ok
            }
            Command::MSetNx(ref pairs) => {
                let are_free = pairs.iter().all(|&(key, _)| self.0[key].is_none());
                if are_free {
                    self.set_all(pairs);
                }
                Answer::Integer(are_free.into())
            }
            Command::Del(ref keys) => Answer::Integer(self.remove(keys)),
            Command::Exists(ref keys) => {
                Answer::Integer(keys.iter().map(|&key| i64::from(self.0[key].is_some())).sum())
            }
            Command::Clear(ref keys) => {
                self.remove(keys);
                Answer::Ok
            }
            Command::Transfer { from, to, amount } => {
                let is_covered = matches!(self.value(from), Some(Value::Number(n)) if n >= amount);
                if is_covered {
                    self.add(from, -amount);
                    self.add(to, amount);
                }
                Answer::Integer(is_covered.into())
            }
            Command::Mirror { from, to } => {
                self.0[to] = self.value(from).map(|value| (value, Ttl::None));
                Answer::Value(self.value(to))
            }
        }
    }

    fn add(&mut self, key: Key, by: i64) -> Option<i64> {
        let (Value::Number(number), _) = self.0[key].get_or_insert((Value::Number(0), Ttl::None))
        else {
            return None;
        };
        *number += by;
        Some(*number)
    }

    fn set_all(&mut self, pairs: &[(Key, Value)]) {
        for &(key, value) in pairs {
            self.0[key] = Some((value, Ttl::None));
        }
    }

    fn remove(&mut self, keys: &[Key]) -> i64 {
        keys.iter().map(|&key| i64::from(self.0[key].take().is_some())).sum()
    }
}
