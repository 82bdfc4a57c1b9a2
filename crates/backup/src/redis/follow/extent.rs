//! Which keys a write changes, and how much of each.
//!
//! A write that is not named here counts as changing all its keys whole. So the list only saves
//! work on large values, and no result depends on its being complete.

use std::collections::BTreeSet;

use coracle_engine::WallMillis;
use coracle_engine::command::{Spec, decode_spec, parse_integer};

/// A string is compared in blocks of this size where single bytes were written.
pub(super) const BLOCK_BYTES: u64 = 1024;
/// What a member or a block takes in memory, beside its name.
const PART_BYTES: usize = 56;
/// With more, it is cheaper to compare the whole key.
const PARTS_BYTES_MAX: usize = 16 << 20;

/// What of a key may differ. Its type, length and expiry are compared in any case.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Extent {
    Whole,
    /// All of it, and it is a string of this length.
    String(usize),
    Parts(Box<Parts>),
    /// It is known to differ, and has to be copied.
    Copy,
}

/// Those that do not fit the type of the key are of an earlier key of that name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Parts {
    /// Of a hash, a set or a sorted set.
    pub(super) members: BTreeSet<Vec<u8>>,
    members_bytes: usize,
    /// Of a string, by number.
    pub(super) blocks: BTreeSet<u64>,
    /// So many elements at the head and at the tail of a list. A removal brings none of them
    /// further from its end. The first also counts the bytes at the start of a string.
    pub(super) ends: [u64; 2],
    /// How far pushes may move those between two looks at the list.
    pub(super) drift: u64,
    /// The entries of a stream from this id on.
    pub(super) from_id: Option<Vec<u8>>,
    /// The members that a scan returns from this cursor on.
    pub(super) cursor: Option<Vec<u8>>,
    /// Whether they have begun as [`Self::all`].
    pub(super) is_all: bool,
}

impl Extent {
    /// Adds what later writes have changed.
    pub(super) fn add(&mut self, later: Self) {
        match (&mut *self, later) {
            (Self::Copy, _) => {}
            (Self::Parts(parts), Self::Parts(later)) => {
                parts.add(*later);
                if parts.size_bytes() > PARTS_BYTES_MAX {
                    *self = Self::Whole;
                }
            }
            (_, Self::Parts(_)) => *self = Self::Whole,
            (_, later) => *self = later,
        }
    }

    /// About what it takes in memory.
    pub(super) fn size_bytes(&self) -> usize {
        if let Self::Parts(parts) = self { size_of::<Parts>() + parts.size_bytes() } else { 0 }
    }
}

impl Parts {
    /// Everything, whatever the type.
    pub(super) fn all() -> Self {
        let (from_id, cursor) = (Some(b"-".to_vec()), Some(b"0".to_vec()));
        Self { ends: [u64::MAX, 0], from_id, cursor, is_all: true, ..Self::default() }
    }

    pub(super) fn insert(&mut self, member: Vec<u8>) {
        let bytes = PART_BYTES + member.len();
        self.members_bytes += if self.members.insert(member) { bytes } else { 0 };
    }

    pub(super) fn remove(&mut self, member: &[u8]) {
        let bytes = PART_BYTES + member.len();
        self.members_bytes -= if self.members.remove(member) { bytes } else { 0 };
    }

    fn add(&mut self, later: Self) {
        later.members.into_iter().for_each(|member| self.insert(member));
        self.blocks.extend(later.blocks);
        self.ends = [0, 1].map(|end| self.ends[end].saturating_add(later.ends[end]));
        self.from_id = self.from_id.take().or(later.from_id);
    }

    fn size_bytes(&self) -> usize {
        self.members_bytes + PART_BYTES * self.blocks.len()
    }
}

/// Passes the keys that a write may change to `take`. The error is that of a command whose keys
/// cannot be found.
pub(super) fn changed_keys(
    spec: &Spec,
    args: &[&[u8]],
    take: &mut dyn FnMut(&[u8], Extent),
) -> Result<(), String> {
    let whole = |key: &[u8], take: &mut dyn FnMut(&[u8], Extent)| take(key, Extent::Whole);
    match (spec.name, &args[1..]) {
        ("set", [key, value, ..]) => take(key, Extent::String(value.len())),
        ("mset", pairs) => {
            pairs.chunks_exact(2).for_each(|it| take(it[0], Extent::String(it[1].len())));
        }
        ("xgroup", [_, key, ..]) => take(key, parts(Parts::default())),
        ("bitop", [_, key, ..]) => whole(key, take),
        ("smove", [from, to, member]) => {
            [from, to].into_iter().for_each(|key| take(key, members([member].into_iter())));
        }
        ("lmove" | "rpoplpush", [from, to, sides @ ..]) => {
            take(from, parts(Parts::default()));
            take(to, pushed(sides.get(1).is_some_and(|it| is(it, "right")), 1));
        }
        (name, [key, ..]) if name.ends_with("store") => whole(key, take),
        (name, [key, rest @ ..]) if let Some(extent) = extent_of(name, rest) => take(key, extent),
        (name, _) if spec.has_flag("movablekeys") => {
            let command = decode_spec(spec, args, WallMillis(0));
            let command = command.map_err(|_| "Coracle refuses its arguments".to_owned())?;
            // These only read their first key.
            let sources = usize::from(name == "sort" || name.starts_with("georadius"));
            command.keys().skip(sources).for_each(|key| whole(key, take));
        }
        _ => spec.key_positions(args.len()).for_each(|at| whole(args[at], take)),
    }
    Ok(())
}

/// For the commands that change a part of one key. `rest` are the arguments behind it. An option
/// that is taken for a member does no harm.
fn extent_of(name: &str, rest: &[&[u8]]) -> Option<Extent> {
    let from_the_end = |skip, step| members(rest.iter().rev().skip(skip).step_by(step));
    let bytes = |first: u64, count: usize| {
        let blocks = (first / BLOCK_BYTES..=(first + count as u64) / BLOCK_BYTES).collect();
        parts(Parts { blocks, ..Parts::default() })
    };
    let number = |word| parse_integer(word).and_then(|it| u64::try_from(it).ok());
    Some(match (name, rest) {
        ("hset" | "hmset" | "hsetnx" | "hsetex" | "hincrby", _) => from_the_end(1, 2),
        ("hdel" | "hgetdel" | "hpexpireat" | "hpersist" | "sadd" | "srem" | "zrem", _) => {
            from_the_end(0, 1)
        }
        ("zadd" | "zincrby", _) => from_the_end(0, 2),
        ("geoadd", _) => from_the_end(0, 3),
        ("lpush" | "lpushx", _) => pushed(false, rest.len()),
        ("rpush" | "rpushx", _) => pushed(true, rest.len()),
        ("setbit", [bit, _]) => bytes(number(bit)? / 8, 0),
        ("setrange", [at, text]) => bytes(number(at)?, text.len()),
        ("xadd", _) => {
            let id = rest.get(stream_options(rest).last()?).filter(|it| it.contains(&b'-'))?;
            parts(Parts { from_id: Some(id.to_vec()), ..Parts::default() })
        }
        // They only remove what their arguments determine, or change expiry, counters or groups.
        ("lpop" | "rpop" | "ltrim" | "lrem" | "zpopmin" | "zpopmax" | "zremrangebyrank", _)
        | ("zremrangebyscore" | "xtrim" | "xdel" | "xdelex" | "xackdel", _)
        | ("xack" | "xclaim" | "xsetid" | "persist", _)
        | ("expire" | "pexpire" | "expireat" | "pexpireat", _) => parts(Parts::default()),
        _ => return None,
    })
}

/// The positions of the options of `XADD` or `XTRIM` among the arguments behind the key, and
/// then that of the next word.
pub(super) fn stream_options<'a>(rest: &'a [&[u8]]) -> impl Iterator<Item = usize> + 'a {
    std::iter::successors(Some(0), |&at| {
        let words = match *rest.get(at)? {
            word if is(word, "limit") => 2,
            word if is(word, "maxlen") || is(word, "minid") => {
                2 + usize::from(matches!(*rest.get(at + 1)?, b"=" | b"~"))
            }
            word if ["nomkstream", "keepref", "delref", "acked"].iter().any(|it| is(word, it)) => 1,
            _ => return None,
        };
        Some(at + words)
    })
}

pub(super) const fn is(word: &[u8], name: &str) -> bool {
    word.eq_ignore_ascii_case(name.as_bytes())
}

fn parts(parts: Parts) -> Extent {
    Extent::Parts(Box::new(parts))
}

fn members<'a>(names: impl Iterator<Item = &'a &'a [u8]>) -> Extent {
    let mut found = Parts::default();
    names.for_each(|name| found.insert(name.to_vec()));
    parts(found)
}

fn pushed(at_tail: bool, count: usize) -> Extent {
    let ends = if at_tail { [0, count as u64] } else { [count as u64, 0] };
    parts(Parts { ends, ..Parts::default() })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use coracle_engine::command::lookup;

    use super::*;

    fn changed(lines: &str) -> String {
        let mut all = BTreeMap::<String, Extent>::new();
        for line in lines.split("; ") {
            let args: Vec<_> = line.split(' ').map(str::as_bytes).collect();
            let mut take = |key: &[u8], extent: Extent| {
                let entry = all.entry(key.escape_ascii().to_string());
                entry.and_modify(|it| it.add(extent.clone())).or_insert(extent);
            };
            changed_keys(lookup(args[0]).unwrap(), &args, &mut take).unwrap();
        }
        let text = |(key, extent): (String, Extent)| match extent {
            Extent::Parts(it) => {
                let names = it.members.iter().chain(&it.from_id);
                let names = names.map(|name| name.escape_ascii().to_string());
                let ends = (it.ends != [0, 0]).then(|| format!("{:?}", it.ends));
                let all = names.chain(it.blocks.iter().map(u64::to_string)).chain(ends);
                format!("{key}({})", Vec::from_iter(all).join(" "))
            }
            _ => key,
        };
        Vec::from_iter(all.into_iter().map(text)).join(" ")
    }

    #[test]
    fn a_write_names_the_keys_and_parts_that_it_changes() {
        let cases = [
            ("MSET a 1 b 2; DEL c d; RENAME e f; INCR g", "a b c d e f g"),
            ("SORT in BY w:* ALPHA STORE out; SORT same STORE same", "out same"),
            ("GEORADIUS in 1 2 3 km STOREDIST out; BITOP OR bits x y", "bits out"),
            ("ZUNIONSTORE a 2 x y; ZRANGESTORE b x 0 1; MSETEX 2 c 1 d 2 PXAT 5", "a b c d"),
            ("HSET h a 1 b 2; HDEL h c; HSETEX h FIELDS 1 d 4; PERSIST h", "h(FIELDS a b c d)"),
            ("ZADD z 1 a 2 b; ZINCRBY z 1 c; GEOADD z 1 2 d; ZPOPMIN z", "z(a b c d)"),
            ("SADD s a; SMOVE s t b", "s(a b) t(b)"),
            ("LPUSH l a b; RPUSH l c; LPOP l; LMOVE l m LEFT RIGHT", "l([2, 1]) m([0, 1])"),
            ("RPUSH l a; RPOPLPUSH l l", "l([1, 1])"),
            ("RPUSH l a; LSET l 0 b; RPUSH l c", "l"),
            ("SETBIT b 8192 1; SETRANGE b 4095 ab", "b(1 3 4)"),
            ("XADD s NOMKSTREAM MINID = 3-0 LIMIT 5 7-1 f v; XADD s 8-1 f v", "s(7-1)"),
            ("XADD s IDMP a b 7-1 f v; XGROUP CREATE t g $", "s t()"),
            ("XACKDEL s g IDS 1 7-1; XDELEX s ACKED IDS 1 8-1; XSETID s 9-1", "s()"),
        ];
        for (lines, want) in cases {
            assert_eq!(changed(lines), want, "{lines}");
        }
    }
}
