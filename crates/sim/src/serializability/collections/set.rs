//! The model of sets.

use std::collections::BTreeSet;

use super::{NIL, Reply, State, Ttl, flag, number, one, unknown};

pub(super) type Set = BTreeSet<String>;

pub(super) fn execute(state: &mut State, words: &[&str]) -> Reply {
    match *words {
        ["SMOVE", from, to, member] => {
            let source: Set = state.get(from)?;
            if !source.is_empty() {
                state.get::<Set>(to)?;
            }
            if from != to && source.contains(member) {
                execute(state, &["SREM", from, member])?;
                execute(state, &["SADD", to, member])?;
            }
            flag(source.contains(member))
        }
        [name @ ("SUNION" | "SINTER" | "SDIFF"), a, b] => {
            Ok(combine(name, &state.get(a)?, &state.get(b)?).into_iter().collect())
        }
        [name @ ("SUNIONSTORE" | "SINTERSTORE" | "SDIFFSTORE"), to, a, b] => {
            let result = combine(name, &state.get(a)?, &state.get(b)?);
            let len = result.len();
            state.put(to, result, Ttl::None);
            one(len)
        }
        _ => state.edit(words[1], |set| on_one(set, words)),
    }
}

/// All that `SPOP` or `SRANDMEMBER` may answer, each with the state after it.
pub(super) fn choices(state: &State, words: &[&str]) -> Vec<(Reply, State)> {
    let (key, count) = (words[1], words.get(2).map(|count| number::<usize>(count)));
    let members: Vec<String> = match state.get::<Set>(key) {
        Ok(set) if set.is_empty() && count.is_none() => return vec![(one(NIL), state.clone())],
        Ok(set) => set.into_iter().collect(),
        Err(code) => return vec![(Err(code), state.clone())],
    };
    let choose = |chosen: Vec<String>| {
        let mut state = state.clone();
        let reply = state.edit(key, |set: &mut Set| {
            set.retain(|member| words[0] != "SPOP" || !chosen.contains(member));
            Ok(chosen)
        });
        (reply, state)
    };
    subsets(&members, count.unwrap_or(1)).into_iter().map(choose).collect()
}

fn on_one(set: &mut Set, words: &[&str]) -> Reply {
    match *words {
        ["SADD", _, ref members @ ..] => {
            one(members.iter().filter(|&&it| set.insert(it.into())).count())
        }
        ["SREM", _, ref members @ ..] => one(members.iter().filter(|&&it| set.remove(it)).count()),
        ["SISMEMBER", _, member] => flag(set.contains(member)),
        ["SCARD", _] => one(set.len()),
        ["SMEMBERS", _] => Ok(set.iter().cloned().collect()),
        _ => unknown(words),
    }
}

fn combine(name: &str, a: &Set, b: &Set) -> Set {
    match name.trim_end_matches("STORE") {
        "SUNION" => a | b,
        "SINTER" => a & b,
        _ => a - b,
    }
}

/// The subsets with `count` members, or all members if there are no more.
fn subsets(members: &[String], count: usize) -> Vec<Vec<String>> {
    match members {
        _ if count == 0 => vec![Vec::new()],
        [others @ .., last] if count < members.len() => {
            let mut with_last = subsets(others, count - 1);
            with_last.iter_mut().for_each(|subset| subset.push(last.clone()));
            with_last.into_iter().chain(subsets(others, count)).collect()
        }
        _ => vec![members.to_vec()],
    }
}
