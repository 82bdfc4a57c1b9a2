//! The model of hashes.

use std::collections::BTreeMap;

use super::{Reply, State, flag, number, one, or_nil, unknown};

/// A time to live of more milliseconds does not end in any run.
const SHORT_MS_MAX: i64 = 1_000_000_000_000;

/// Each field with its value.
pub(super) type Hash = BTreeMap<String, (String, Time)>;

/// When a field expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(in crate::serializability) enum Time {
    Never,
    Late,
    /// Clocks differ, so that may be at any moment.
    Soon,
}

impl Time {
    const fn of(ms: i64) -> Self {
        if ms > SHORT_MS_MAX { Self::Late } else { Self::Soon }
    }

    /// In place of the number of `HPTTL`.
    const fn word(self) -> &'static str {
        match self {
            Self::Never => "-1",
            Self::Late => "late",
            Self::Soon => "soon",
        }
    }
}

/// What the model says in place of a number in the reply to `HPTTL`.
pub(super) fn time_word(text: &str) -> &str {
    text.parse().ok().filter(|&ms| ms >= 0).map_or(text, |ms| Time::of(ms).word())
}

/// The hashes after one field has expired, for each that can.
pub(super) fn expirations(hash: &Hash) -> impl Iterator<Item = Hash> {
    hash.iter().filter(|(_, (_, time))| *time == Time::Soon).map(|(field, _)| {
        let mut rest = hash.clone();
        rest.remove(field);
        rest
    })
}

pub(super) fn execute(state: &mut State, words: &[&str]) -> Reply {
    state.edit(words[1], |hash: &mut Hash| match *words {
        ["HSET", _, ref pairs @ ..] => one(set(hash, pairs, Time::Never)),
        ["HSETEX", _, "PX", ms, "FIELDS", _, ref pairs @ ..] => {
            set(hash, pairs, Time::of(number(ms)));
            one(1)
        }
        ["HSETNX", _, field, value] => {
            let is_new = !hash.contains_key(field);
            hash.entry(field.into()).or_insert((value.into(), Time::Never));
            flag(is_new)
        }
        ["HINCRBY", _, field, by] => {
            let (value, _) = hash.entry(field.into()).or_insert(("0".into(), Time::Never));
            *value = (number::<i64>(value) + number::<i64>(by)).to_string();
            one(value)
        }
        ["HDEL", _, ref fields @ ..] => {
            one(fields.iter().filter_map(|&it| hash.remove(it)).count())
        }
        ["HGET" | "HMGET", _, ref fields @ ..] => {
            Ok(fields.iter().map(|&field| or_nil(hash.get(field).map(|it| &it.0))).collect())
        }
        ["HLEN", _] => one(hash.len()),
        ["HGETALL", _] => Ok(hash.clone().into_iter().flat_map(|it| [it.0, it.1.0]).collect()),
        // As `HGETALL`, without those of the named fields that may have expired.
        ["HLIVING", _, ref past @ ..] => {
            let is_past = |field: &str, time| time == Time::Soon && past.contains(&field);
            let living = hash.clone().into_iter().filter(|(field, it)| !is_past(field, it.1));
            Ok(living.flat_map(|it| [it.0, it.1.0]).collect())
        }
        [name, _, ref rest @ ..] if rest.contains(&"FIELDS") => {
            let mut parts = rest.split(|&word| word == "FIELDS");
            let (options, fields) = parts.next().zip(parts.next()).expect("it has the word");
            Ok(fields[1..].iter().map(|field| on_field(hash, name, options, field)).collect())
        }
        _ => unknown(words),
    })
}

/// Returns how many fields are new.
fn set(hash: &mut Hash, pairs: &[&str], time: Time) -> usize {
    let before = hash.len();
    hash.extend(pairs.chunks(2).map(|pair| (pair[0].into(), (pair[1].into(), time))));
    hash.len() - before
}

/// A command that answers for each of its fields.
fn on_field(hash: &mut Hash, name: &str, options: &[&str], field: &str) -> String {
    let Some((value, time)) = hash.get_mut(field) else {
        return if name.starts_with("HGET") { super::NIL } else { "-2" }.to_owned();
    };
    let (value, old) = (value.clone(), *time);
    match (name, options) {
        ("HGETDEL", []) | ("HPEXPIRE", ["0"]) => drop(hash.remove(field)),
        ("HPEXPIRE", [ms]) | ("HGETEX", ["PX", ms]) => *time = Time::of(number(ms)),
        ("HPERSIST", []) => *time = Time::Never,
        _ => {}
    }
    match name {
        "HGETDEL" | "HGETEX" => return value,
        "HPTTL" => old.word(),
        "HPERSIST" if old == Time::Never => "-1",
        _ if options == ["0"] => "2",
        _ => "1",
    }
    .to_owned()
}
