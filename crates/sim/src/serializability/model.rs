//! The sequential specification of commands on a few keys.

use std::rc::Rc;

use super::collections::{Call, Collection, WRONG_TYPE};

/// Maximum number of keys in a history with several writers.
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

impl Value {
    /// One of `count` positions; 0 if there are none.
    pub(crate) fn choice(self, count: usize) -> usize {
        let number = match self {
            Self::Number(number) => number.unsigned_abs() as usize,
            Self::Text { id, .. } => id as usize,
        };
        number % 997 % count.max(1)
    }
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
    /// `KEYS` with a pattern for these keys. Answers how many it finds.
    List(Vec<Key>),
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
    /// A script: reads the first key, and each value [chooses](Value::choice) the next among the
    /// rest. It fails on a missing one, and its error has the values so far. Otherwise it answers
    /// all, and if it `swaps`, it exchanges the first and the last.
    Walk {
        keys: Vec<Key>,
        swaps: bool,
    },
    /// A command on collections, or on keys of any type.
    Call(Call),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    Ok,
    Integer(i64),
    Value(Option<Value>),
    Values(Vec<Option<Value>>),
    NotANumber,
    /// The reply to a [`Call`], or the code of an error.
    Words(Vec<String>),
}

impl Answer {
    pub(crate) fn words(&self) -> Option<&[String]> {
        if let Self::Words(words) = self { Some(words) } else { None }
    }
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
            Self::MGet(keys)
            | Self::Del(keys)
            | Self::Exists(keys)
            | Self::List(keys)
            | Self::Walk { keys, .. }
            | Self::Clear(keys) => keys.clone(),
            Self::MSet(pairs) | Self::MSetNx(pairs) => pairs.iter().map(|pair| pair.0).collect(),
            Self::Transfer { from, to, .. } | Self::Mirror { from, to } => vec![*from, *to],
            Self::Call(call) => call.keys(),
        }
    }

    pub(crate) const fn writes(&self) -> bool {
        match self {
            Self::Get(_) | Self::Ttl(_) | Self::MGet(_) | Self::Exists(_) | Self::List(_) => false,
            Self::Call(call) => call.writes(),
            Self::Walk { swaps, .. } => *swaps,
            _ => true,
        }
    }

    pub(super) fn pushes(&self) -> bool {
        matches!(self, Self::Call(call) if call.pushes())
    }

    pub(crate) const fn is_script(&self) -> bool {
        matches!(self, Self::Transfer { .. } | Self::Mirror { .. } | Self::Walk { .. })
    }
}

/// What a key holds.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Content {
    String(Value),
    Collection(Rc<Collection>),
}

/// All keys at one moment.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct State(pub(super) Vec<Option<(Content, Ttl)>>);

impl State {
    /// This many keys, all missing.
    pub(super) fn empty(keys: usize) -> Self {
        Self(vec![None; keys])
    }

    /// `None` also for a collection.
    fn value(&self, key: Key) -> Option<Value> {
        if let Some((Content::String(value), _)) = self.0[key] { Some(value) } else { None }
    }

    /// The states after one key or field has expired, for each that can.
    pub(crate) fn expirations(&self) -> impl Iterator<Item = Self> {
        let can_expire = move |&key: &Key| matches!(self.0[key], Some((_, Ttl::Short(_))));
        let of_keys = (0..self.0.len()).filter(can_expire).map(move |key| {
            let mut next = self.clone();
            next.0[key] = None;
            next
        });
        of_keys.chain((0..self.0.len()).flat_map(|key| self.field_expirations(key)))
    }

    /// Every legal answer to a command, each with the state after it.
    pub(crate) fn outcomes(mut self, command: &Command) -> Vec<(Answer, Self)> {
        match command {
            Command::Call(call) => self.call(call),
            _ => vec![(self.execute(command), self)],
        }
    }

    /// Executes a command that leaves no choice.
    pub(super) fn execute(&mut self, command: &Command) -> Answer {
        match *command {
            Command::Call(_) => unreachable!("a call may have several outcomes"),
            Command::Get(key) if matches!(self.0[key], Some((Content::Collection(_), _))) => {
                Answer::Words(vec![WRONG_TYPE.to_owned()])
            }
            Command::Get(key) => Answer::Value(self.value(key)),
            Command::SetNx(key, ..) if self.0[key].is_some() => Answer::Value(None),
            Command::Set(key, value, ttl) | Command::SetNx(key, value, ttl) => {
                self.0[key] = Some((Content::String(value), ttl));
                Answer::Ok
            }
            Command::Incr(key, by) => self.add(key, by).map_or(Answer::NotANumber, Answer::Integer),
            Command::Expire(key, ttl) => {
                self.0[key] = self.0[key].take().map(|(content, _)| (content, ttl));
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
            Command::Exists(ref keys) | Command::List(ref keys) => {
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
                self.0[to] = self.value(from).map(|value| (Content::String(value), Ttl::None));
                Answer::Value(self.value(to))
            }
            Command::Walk { ref keys, swaps } => self.walk(keys.clone(), swaps),
        }
    }

    fn walk(&mut self, mut rest: Vec<Key>, swaps: bool) -> Answer {
        let (mut seen, mut next) = (Vec::new(), 0);
        while !rest.is_empty() {
            let key = rest.remove(next);
            let Some(value) = self.value(key) else {
                return Answer::Values(seen.iter().map(|&(_, it)| Some(it)).collect());
            };
            seen.push((key, value));
            next = value.choice(rest.len());
        }
        if let (true, &[(first, a), .., (last, b)]) = (swaps, &seen[..]) {
            self.set_all(&[(first, b), (last, a)]);
        }
        Answer::Values(seen.iter().map(|&(_, it)| Some(it)).collect())
    }

    fn add(&mut self, key: Key, by: i64) -> Option<i64> {
        let zero = (Content::String(Value::Number(0)), Ttl::None);
        let (Content::String(Value::Number(number)), _) = self.0[key].get_or_insert(zero) else {
            return None;
        };
        *number += by;
        Some(*number)
    }

    fn set_all(&mut self, pairs: &[(Key, Value)]) {
        for &(key, value) in pairs {
            self.0[key] = Some((Content::String(value), Ttl::None));
        }
    }

    fn remove(&mut self, keys: &[Key]) -> i64 {
        keys.iter().map(|&key| i64::from(self.0[key].take().is_some())).sum()
    }
}
