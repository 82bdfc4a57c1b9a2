//! Replies of which Redis promises less than their bytes: those without an order, and random ones.

use std::collections::BTreeSet;

use super::tree::{Mismatch, Tree};
use super::wire::{Call, Words};

/// Puts a reply into one order if the command promises none.
pub(crate) fn ordered(call: &Call, mut reply: Tree) -> Tree {
    let is_sorted = ["ASC", "DESC", "COUNT"].iter().any(|word| call.has(word));
    match call.word(0).as_str() {
        "HGETALL" => reply.sorted(2),
        "HKEYS" | "HVALS" | "SMEMBERS" | "SINTER" | "SUNION" | "SDIFF" | "KEYS" => reply.sorted(1),
        _ if is_search(call) && !is_sorted => reply.sorted(1),
        "HSCAN" | "SSCAN" | "ZSCAN" if reply.items.len() == 2 => {
            let page = reply.items.remove(1);
            reply.items.push(page.sorted(scan_width(call)));
            reply
        }
        _ => reply,
    }
}

/// The items that a scan returns for each element.
fn scan_width(call: &Call) -> usize {
    if call.word(0) == "SSCAN" || call.has("NOVALUES") { 1 } else { 2 }
}

fn is_search(call: &Call) -> bool {
    call.word(0).starts_with("GEORADIUS") || call.word(0) == "GEOSEARCH"
}

/// Whether Redis could have given our reply in place of its own, to a command that leaves a choice.
pub(crate) fn is_possible(call: &Call, ours: &Tree, redis: &Tree, choices: Option<&Tree>) -> bool {
    let has_shape = ours.matches(redis, &|it: &Mismatch<'_>| it.ours.kind != b'-');
    match (call.word(0).as_str(), choices) {
        ("HSCAN" | "SSCAN" | "ZSCAN", _) => is_page(call, ours, redis),
        // The values for the members of a set that is left unsorted.
        ("SORT" | "SORT_RO", Some(_)) if call.has("GET") => {
            ours.kind == b'*' && ours.kind == redis.kind && ours.items.len() == redis.items.len()
        }
        (_, Some(choices)) => has_shape && ours.kind != b':' && is_pick(call, ours, choices),
        _ => has_shape && is_search(call) && call.has("ANY"),
    }
}

/// Whether all elements exist, and are distinct unless the count is negative.
fn is_pick(call: &Call, ours: &Tree, choices: &Tree) -> bool {
    let is_of_pairs = ["HRANDFIELD", "ZRANDMEMBER"].contains(&call.word(0).as_str());
    let width = if is_of_pairs && call.len() == 4 { 2 } else { 1 };
    let (picked, all) = (ours.texts(), choices.texts());
    let all: Vec<_> = all.chunks(if is_of_pairs { 2 } else { 1 }).collect();
    let picked: Vec<_> = picked.chunks(width).collect();
    let is_distinct = picked.iter().collect::<BTreeSet<_>>().len() == picked.len();
    picked.iter().all(|pick| all.iter().any(|it| is_same_element(pick, it)))
        && (is_distinct || call.word(2).starts_with('-'))
}

/// Where a page ends is up to the server, so only a part of a whole scan can be checked.
fn is_page(call: &Call, ours: &Tree, redis: &Tree) -> bool {
    let ([our_cursor, ours], [redis_cursor, redis]) = (&ours.items[..], &redis.items[..]) else {
        return false;
    };
    let width = scan_width(call);
    let is_within = |part: &Tree, whole: &Tree| {
        let (part, whole) = (part.texts(), whole.texts());
        part.chunks(width).all(|it| whole.chunks(width).any(|other| is_same_element(it, other)))
    };
    let is_whole = |cursor: &Tree| call.word(2) == "0" && cursor.text == b"0";
    (!is_whole(redis_cursor) || is_within(ours, redis))
        && (!is_whole(our_cursor) || is_within(redis, ours))
}

/// A member, or a member with its value or score, of which there are several spellings.
fn is_same_element(ours: &[&[u8]], redis: &[&[u8]]) -> bool {
    let number = |text| String::from_utf8_lossy(text).parse::<f64>().ok();
    let is_same_value = |(a, b)| a == b || (number(a).is_some() && number(a) == number(b));
    let mut values = ours[1..].iter().copied().zip(redis[1..].iter().copied());
    ours[0] == redis[0] && values.all(is_same_value)
}
