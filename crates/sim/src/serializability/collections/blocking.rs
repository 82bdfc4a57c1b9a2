//! The model of blocking commands: each takes effect at one moment, as its non-blocking form. So
//! null is right only if all its keys were empty at once, at some time while it waited.

use super::{NIL, Reply, State, list, one, sorted_set, stream, unknown};

/// Whether this is the model for a command.
pub(super) fn takes(words: &[&str]) -> bool {
    words[0].starts_with('B') || words.contains(&"BLOCK")
}

pub(super) fn execute(state: &mut State, words: &[&str]) -> Reply {
    match *words {
        ["BLMOVE", from, to, out_of, into, _] => {
            list::execute(state, &["LMOVE", from, to, out_of, into])
        }
        ["BLMPOP", _, ref rest @ ..] => list::execute(state, &[&["LMPOP"], rest].concat()),
        [name @ ("BLPOP" | "BRPOP"), ref keys @ .., _] => {
            first_of(keys, |key| list::execute(state, &[&name[1..], key]))
        }
        [name @ ("BZPOPMIN" | "BZPOPMAX"), ref keys @ .., _] => {
            first_of(keys, |key| sorted_set::execute(state, &[&name[1..], key, "1"]))
        }
        [ref options @ .., "BLOCK", _, "STREAMS", key, id] => read(state, options, &[(key, id)]),
        [ref options @ .., "BLOCK", _, "STREAMS", a, b, id_a, id_b] => {
            read(state, options, &[(a, id_a), (b, id_b)])
        }
        _ => unknown(words),
    }
}

fn first_of(keys: &[&str], mut pop: impl FnMut(&str) -> Reply) -> Reply {
    for &key in keys {
        let popped = pop(key)?;
        if !popped.is_empty() && popped != [NIL] {
            return Ok([vec![key.to_owned()], popped].concat());
        }
    }
    one(NIL)
}

/// An error for one stream leaves all as they are.
fn read(state: &mut State, options: &[&str], streams: &[(&str, &str)]) -> Reply {
    let (mut next, mut found) = (state.clone(), Vec::new());
    for &(key, id) in streams {
        let reply = stream::execute(&mut next, &[options, &["STREAMS", key, id]].concat())?;
        found.extend(reply.into_iter().filter(|word| word != NIL));
    }
    *state = next;
    if found.is_empty() { one(NIL) } else { Ok(found) }
}
