//! The model of lists.

use super::{ERROR, NIL, Reply, State, number, one, or_nil, positions, unknown};

pub(super) type List = Vec<String>;

pub(super) fn execute(state: &mut State, words: &[&str]) -> Reply {
    match *words {
        ["LMOVE", from, to, out_of, into] => {
            let Some(value) = pop(&mut state.get(from)?, out_of, 1).pop() else { return one(NIL) };
            // The push comes first, so that a list of one element outlives its rotation.
            state.edit(to, |list| push(list, into, &[&value]))?;
            state.edit(from, |list| Ok(pop(list, out_of, 1)))
        }
        ["LMPOP", _, ref keys @ .., end, "COUNT", count] => {
            for &key in keys {
                let popped = state.edit(key, |list| Ok(pop(list, end, number(count))))?;
                if !popped.is_empty() {
                    return Ok([vec![key.to_owned()], popped].concat());
                }
            }
            one(NIL)
        }
        _ => state.edit(words[1], |list| on_one(list, words)),
    }
}

fn on_one(list: &mut List, words: &[&str]) -> Reply {
    match *words {
        [name @ ("LPUSH" | "RPUSH"), _, ref values @ ..] => push(list, name, values),
        ["LPOP" | "RPOP", ..] if list.is_empty() => one(NIL),
        [name @ ("LPOP" | "RPOP"), _] => Ok(pop(list, name, 1)),
        [name @ ("LPOP" | "RPOP"), _, count] => Ok(pop(list, name, number(count))),
        ["LSET", _, at, value] => {
            let at = positions(list.len(), at, at).next().ok_or(ERROR)?;
            list[at] = value.into();
            one("OK")
        }
        ["LINSERT", ..] if list.is_empty() => one(0),
        ["LINSERT", _, side, pivot, value] => {
            let Some(at) = list.iter().position(|it| it == pivot) else { return one(-1) };
            list.insert(at + usize::from(side == "AFTER"), value.into());
            one(list.len())
        }
        ["LREM", _, "0", value] => one(list.extract_if(.., |it| it == value).count()),
        ["LTRIM", _, first, last] => {
            *list = list[positions(list.len(), first, last)].to_vec();
            one("OK")
        }
        ["LLEN", _] => one(list.len()),
        ["LINDEX", _, at] => one(or_nil(list[positions(list.len(), at, at)].first())),
        ["LRANGE", _, first, last] => Ok(list[positions(list.len(), first, last)].to_vec()),
        _ => unknown(words),
    }
}

/// `end` is a word that begins with `L` or `R`.
fn push(list: &mut List, end: &str, values: &[&str]) -> Reply {
    for &value in values {
        list.insert(if end.starts_with('L') { 0 } else { list.len() }, value.into());
    }
    one(list.len())
}

fn pop(list: &mut List, end: &str, count: usize) -> Vec<String> {
    let count = count.min(list.len());
    (0..count).map(|_| list.remove(if end.starts_with('L') { 0 } else { list.len() - 1 })).collect()
}
