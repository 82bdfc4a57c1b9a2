//! The model of hashes.

use std::collections::BTreeMap;

use super::{Reply, State, flag, number, one, or_nil, unknown};

pub(super) type Hash = BTreeMap<String, String>;

pub(super) fn execute(state: &mut State, words: &[&str]) -> Reply {
    state.edit(words[1], |hash: &mut Hash| match *words {
        ["HSET", _, ref pairs @ ..] => {
            let before = hash.len();
            hash.extend(pairs.chunks(2).map(|pair| (pair[0].into(), pair[1].into())));
            one(hash.len() - before)
        }
        ["HSETNX", _, field, value] => {
            let is_new = !hash.contains_key(field);
            hash.entry(field.into()).or_insert(value.into());
            flag(is_new)
        }
        ["HINCRBY", _, field, by] => {
            let sum = hash.get(field).map_or(0, |old| number::<i64>(old)) + number::<i64>(by);
            hash.insert(field.into(), sum.to_string());
            one(sum)
        }
        ["HDEL", _, ref fields @ ..] => {
            one(fields.iter().filter_map(|&it| hash.remove(it)).count())
        }
        ["HGET" | "HMGET", _, ref fields @ ..] => {
            Ok(fields.iter().map(|&field| or_nil(hash.get(field))).collect())
        }
        ["HLEN", _] => one(hash.len()),
        ["HGETALL", _] => Ok(hash.clone().into_iter().flat_map(<[String; 2]>::from).collect()),
        _ => unknown(words),
    })
}
