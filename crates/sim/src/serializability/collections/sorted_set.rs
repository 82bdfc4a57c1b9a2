//! The model of sorted sets. Scores are small integers, which doubles hold exactly.

use std::collections::BTreeMap;

use super::set::Set;
use super::{Reply, State, Ttl, number, one, or_nil, positions, unknown};

pub(super) type SortedSet = BTreeMap<String, i64>;

pub(super) fn execute(state: &mut State, words: &[&str]) -> Reply {
    let [name @ ("ZUNIONSTORE" | "ZINTERSTORE"), to, "2", a, b, "AGGREGATE", "MAX"] = *words else {
        return state.edit(words[1], |set| on_one(set, words));
    };
    let (a, b) = (operand(state, a)?, operand(state, b)?);
    let mut result = SortedSet::new();
    for member in a.keys().chain(b.keys()) {
        let scores = [a.get(member), b.get(member)];
        if name == "ZUNIONSTORE" || !scores.contains(&None) {
            result.extend(scores.into_iter().flatten().max().map(|&max| (member.clone(), max)));
        }
    }
    let len = result.len();
    state.put(to, result, Ttl::None);
    one(len)
}

/// The members of a plain set count with a score of 1.
fn operand(state: &State, key: &str) -> Result<SortedSet, &'static str> {
    let scored = |set: Set| set.into_iter().map(|member| (member, 1)).collect();
    state.get(key).or_else(|_| state.get(key).map(scored))
}

fn on_one(set: &mut SortedSet, words: &[&str]) -> Reply {
    let mut sorted: Vec<(i64, String)> =
        set.iter().map(|(it, &score)| (score, it.clone())).collect();
    sorted.sort();
    let between = |min: &str, max: &str| {
        let scores = number::<i64>(min)..=number(max);
        sorted.iter().filter(|it| scores.contains(&it.0)).cloned().collect::<Vec<_>>()
    };
    let ranked = |first, last| &sorted[positions(sorted.len(), first, last)];
    match *words {
        ["ZADD", _, rule @ ("NX" | "XX" | "GT"), ref pairs @ ..] => add(set, rule, pairs),
        ["ZADD", _, ref pairs @ ..] => add(set, "", pairs),
        ["ZINCRBY", _, by, member] => {
            let score = set.entry(member.into()).or_default();
            *score += number::<i64>(by);
            one(score)
        }
        ["ZREM", _, ref members @ ..] => {
            one(members.iter().filter_map(|&it| set.remove(it)).count())
        }
        ["ZREMRANGEBYRANK", _, first, last] => one(remove(set, ranked(first, last))),
        ["ZREMRANGEBYSCORE", _, min, max] => one(remove(set, &between(min, max))),
        [name @ ("ZPOPMIN" | "ZPOPMAX"), _, count] => {
            if name == "ZPOPMAX" {
                sorted.reverse();
            }
            sorted.truncate(number(count));
            remove(set, &sorted);
            with_scores(&sorted)
        }
        ["ZSCORE", _, member] => one(or_nil(set.get(member))),
        ["ZRANK", _, member] => one(or_nil(sorted.iter().position(|it| it.1 == member))),
        ["ZCARD", _] => one(set.len()),
        ["ZCOUNT", _, min, max] => one(between(min, max).len()),
        ["ZRANGE", _, first, last, "WITHSCORES"] => with_scores(ranked(first, last)),
        ["ZRANGE", _, min, max, "BYSCORE", "WITHSCORES"] => with_scores(&between(min, max)),
        _ => unknown(words),
    }
}

fn add(set: &mut SortedSet, rule: &str, pairs: &[&str]) -> Reply {
    let before = set.len();
    for pair in pairs.chunks(2) {
        let (score, old) = (number(pair[0]), set.get(pair[1]));
        let is_allowed = match rule {
            "NX" => old.is_none(),
            "XX" => old.is_some(),
            "GT" => old.is_none_or(|&old| score > old),
            _ => true,
        };
        if is_allowed {
            set.insert(pair[1].into(), score);
        }
    }
    one(set.len() - before)
}

fn remove(set: &mut SortedSet, scored: &[(i64, String)]) -> usize {
    scored.iter().filter_map(|(_, member)| set.remove(member)).count()
}

fn with_scores(scored: &[(i64, String)]) -> Reply {
    Ok(scored.iter().flat_map(|(score, member)| [member.clone(), score.to_string()]).collect())
}
