//! The sequential specification of collections: a naive interpreter of Redis's commands.
//!
//! It shares no code with the engine. A reply is a flat list of words, which is the same in RESP2
//! and RESP3; `tests/e2e/like_redis` compares the exact shapes.

mod blocking;
mod hash;
mod list;
mod set;
mod sorted_set;
mod stream;

use std::fmt;
use std::ops::Range;
use std::rc::Rc;

pub(crate) use self::stream::is_id;
use super::model::{Answer, Content, Key, State, Ttl};

/// The word for a null.
pub(crate) const NIL: &str = "nil";
/// The words for errors are their codes.
pub(super) const WRONG_TYPE: &str = "-WRONGTYPE";
const ERROR: &str = "-ERR";

#[rustfmt::skip]
const READS: &[&str] = &[
    "TYPE", "HGET", "HMGET", "HLEN", "HGETALL", "LLEN", "LINDEX", "LRANGE", "SISMEMBER", "SCARD",
    "SMEMBERS", "SRANDMEMBER", "SINTER", "SUNION", "SDIFF", "ZSCORE", "ZRANK", "ZCARD", "ZCOUNT",
    "ZRANGE", "XLEN", "XRANGE", "XREVRANGE", "XPENDING", "XREAD", "HPTTL",
    // No client sends these. They stand for what a backup shows.
    "GONE", "HLIVING", "XSTATE",
];

const PUSHES: &[&str] =
    &["LPUSH", "RPUSH", "LINSERT", "LMOVE", "BLMOVE", "ZADD", "ZINCRBY", "XADD"];

/// The words of a reply, or the word for an error, after which nothing has changed.
type Reply = Result<Vec<String>, &'static str>;

/// A command in the syntax of Redis, with `@2` for the key at position 2.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Call {
    words: Vec<String>,
    writes: bool,
}

impl Call {
    pub(crate) fn new(text: &str) -> Self {
        let words: Vec<String> = text.split_whitespace().map(str::to_owned).collect();
        Self { writes: !READS.contains(&words[0].as_str()), words }
    }

    pub(crate) fn name(&self) -> &str {
        &self.words[0]
    }

    pub(crate) fn words(&self) -> &[String] {
        &self.words
    }

    pub(crate) fn keys(&self) -> Vec<Key> {
        self.words.iter().filter_map(|word| key_of(word)).collect()
    }

    pub(crate) const fn writes(&self) -> bool {
        self.writes
    }

    /// Whether it may add elements to a list, a sorted set or a stream.
    pub(crate) fn pushes(&self) -> bool {
        PUSHES.contains(&self.name())
    }

    /// Sorts a reply whose order Redis leaves open, and drops the ids that are not asked for.
    pub(crate) fn answer(&self, mut reply: Vec<String>) -> Answer {
        match self.name() {
            "HGETALL" => reply.as_chunks_mut::<2>().0.sort(),
            "SMEMBERS" | "SPOP" | "SRANDMEMBER" | "SINTER" | "SUNION" | "SDIFF" => reply.sort(),
            "HPTTL" => reply = reply.iter().map(|it| hash::time_word(it).to_owned()).collect(),
            "XSTATE" if self.words.len() > 2 => reply.retain(|word| !is_id(word)),
            _ => {}
        }
        Answer::Words(reply)
    }

    /// Replaces the `*` of an `XADD` by the id that its own answer shows, or any other beside its
    /// unique value. The model then accepts that id if it is above all earlier ones.
    pub(super) fn learn_id(&mut self, own: Option<&Answer>, all: &[&[String]]) {
        let [.., id, _, value] = &mut self.words[..] else { return };
        if id != "*" {
            return;
        }
        let mut entries = all.iter().flat_map(|reply| reply.windows(3));
        let shown = match own {
            Some(Answer::Words(reply)) => reply.first(),
            _ => entries.find(|entry| entry[2] == *value).map(|entry| &entry[0]),
        };
        if let Some(shown) = shown.filter(|shown| is_id(shown)) {
            id.clone_from(shown);
        }
    }
}

impl fmt::Debug for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.words.join(" "))
    }
}

/// The key that a word of a [`Call`] stands for.
pub(crate) fn key_of(word: &str) -> Option<Key> {
    word.strip_prefix('@')?.parse().ok()
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Collection {
    Hash(hash::Hash),
    List(list::List),
    Set(set::Set),
    SortedSet(sorted_set::SortedSet),
    Stream(Option<stream::Stream>),
}

/// The model of one type. Its default stands for a missing key.
trait Model: Clone + Default + PartialEq {
    fn of(collection: &Collection) -> Option<&Self>;
    fn into_collection(self) -> Collection;
}

macro_rules! models {
    ($( $variant:ident $model:ty, )*) => {$(
        impl Model for $model {
            fn of(collection: &Collection) -> Option<&Self> {
                if let Collection::$variant(model) = collection { Some(model) } else { None }
            }

            fn into_collection(self) -> Collection {
                Collection::$variant(self)
            }
        }
    )*};
}

models! {
    Hash hash::Hash,
    List list::List,
    Set set::Set,
    SortedSet sorted_set::SortedSet,
    Stream Option<stream::Stream>,
}

impl State {
    /// Every legal answer to a call, each with the state after it.
    pub(super) fn call(mut self, call: &Call) -> Vec<(Answer, Self)> {
        let words: Vec<&str> = call.words.iter().map(String::as_str).collect();
        let answer = |reply: Reply| Answer::Words(reply.unwrap_or_else(|code| vec![code.into()]));
        let reply = match words[0].as_bytes()[0] {
            _ if matches!(words[0], "TYPE" | "PERSIST" | "RENAME" | "COPY" | "GONE") => {
                self.on_any(&words)
            }
            _ if matches!(words[0], "SPOP" | "SRANDMEMBER") => {
                let choices = set::choices(&self, &words).into_iter();
                return choices.map(|(reply, state)| (answer(reply), state)).collect();
            }
            _ if blocking::takes(&words) => blocking::execute(&mut self, &words),
            b'H' => hash::execute(&mut self, &words),
            b'S' => set::execute(&mut self, &words),
            b'Z' => sorted_set::execute(&mut self, &words),
            b'X' => stream::execute(&mut self, &words),
            _ => list::execute(&mut self, &words),
        };
        vec![(answer(reply), self)]
    }

    /// The states after one field of a key has expired, for each that can.
    pub(super) fn field_expirations(&self, key: Key) -> Vec<Self> {
        let Some((Content::Collection(found), ttl)) = &self.0[key] else { return Vec::new() };
        let Collection::Hash(hash) = &**found else { return Vec::new() };
        let with = |rest: hash::Hash| {
            let mut next = self.clone();
            let content = (!rest.is_empty()).then(|| Rc::new(Collection::Hash(rest)));
            next.0[key] = content.map(|it| (Content::Collection(it), *ttl));
            next
        };
        hash::expirations(hash).map(with).collect()
    }

    /// The commands for keys of any type.
    fn on_any(&mut self, words: &[&str]) -> Reply {
        match *words {
            ["TYPE", key] => one(self.slot(key).as_ref().map_or("none", |it| type_name(&it.0))),
            // Each shard of a backup has the clock of its own seal, which comes after the cut. So
            // a key may be missing that has expired only in between.
            ["GONE", key] => flag(matches!(self.slot(key), None | Some((_, Ttl::Short(_))))),
            ["PERSIST", key] => {
                let old = self.slot(key).as_mut().map(|it| std::mem::replace(&mut it.1, Ttl::None));
                flag(old.is_some_and(|ttl| ttl != Ttl::None))
            }
            ["RENAME", from, to] => {
                *self.slot(to) = Some(self.slot(from).take().ok_or(ERROR)?);
                one("OK")
            }
            ["COPY", from, to, "REPLACE"] => {
                let Some(copy) = self.slot(from).clone() else { return flag(false) };
                *self.slot(to) = Some(copy);
                flag(true)
            }
            _ => unknown(words),
        }
    }

    fn slot(&mut self, key: &str) -> &mut Option<(Content, Ttl)> {
        &mut self.0[key_of(key).expect("clients send a key here")]
    }

    fn get<T: Model>(&self, key: &str) -> Result<T, &'static str> {
        match &self.0[key_of(key).expect("clients send a key here")] {
            None => Ok(T::default()),
            Some((Content::Collection(found), _)) => T::of(found).cloned().ok_or(WRONG_TYPE),
            Some((Content::String(_), _)) => Err(WRONG_TYPE),
        }
    }

    /// Changes a collection. Its key keeps its time to live, unless nothing is left.
    fn edit<T: Model>(&mut self, key: &str, edit: impl FnOnce(&mut T) -> Reply) -> Reply {
        let mut model = self.get(key)?;
        let reply = edit(&mut model)?;
        let ttl = self.slot(key).as_ref().map_or(Ttl::None, |it| it.1);
        self.put(key, model, ttl);
        Ok(reply)
    }

    fn put<T: Model>(&mut self, key: &str, model: T, ttl: Ttl) {
        let exists = model != T::default();
        *self.slot(key) =
            exists.then(|| (Content::Collection(Rc::new(model.into_collection())), ttl));
    }
}

fn type_name(content: &Content) -> &'static str {
    let Content::Collection(collection) = content else { return "string" };
    match **collection {
        Collection::Hash(_) => "hash",
        Collection::List(_) => "list",
        Collection::Set(_) => "set",
        Collection::SortedSet(_) => "zset",
        Collection::Stream(_) => "stream",
    }
}

fn one(word: impl ToString) -> Reply {
    Ok(vec![word.to_string()])
}

fn flag(is_set: bool) -> Reply {
    one(u8::from(is_set))
}

fn or_nil(word: Option<impl ToString>) -> String {
    word.map_or(NIL.to_owned(), |word| word.to_string())
}

fn number<T: std::str::FromStr>(word: &str) -> T {
    word.parse().unwrap_or_else(|_| panic!("clients send a number, not {word:?}"))
}

/// The positions from `first` to `last`. Negative ones count from the end.
fn positions(len: usize, first: &str, last: &str) -> Range<usize> {
    let absolute = |at: i64| if at < 0 { at + len as i64 } else { at };
    let end = (absolute(number(last)) + 1).clamp(0, len as i64);
    absolute(number(first)).clamp(0, end) as usize..end as usize
}

fn unknown(words: &[&str]) -> ! {
    panic!("no client sends {words:?}")
}

#[cfg(test)]
mod tests;
