//! Random commands, transactions and scripts whose sizes lie around the tiny limits.

use fastrand::Rng;

use crate::like_redis::wire::{Call, call};

/// The types of keys: string, number, list, hash, set, sorted set and stream.
const KINDS: &str = "snlhtzx";

/// `@l` is a key with a list, and so on. The words with `$` are explained in [`Load::expand`].
const FORMS: &str = "SET @s $value; APPEND @s $value; GET @s; GETDEL @s; GETSET @s $value; \
    SETRANGE @s $offset $value; MGET @s @s @s @s; MSET @s $value @s $value; LCS @s @s LEN; \
    SETBIT @s $offset 1; BITCOUNT @s; GETRANGE @s $count $offset; STRLEN @s; RENAME @s @s; \
    COPY @s @s REPLACE; BITOP OR @s @s @s; SET $long_key 1; DEL $keys; \
    INCRBY @n $count; DECRBY @n $count; STRLEN @l; HLEN @n; LSET @l $offset 1; \
    RPUSH @l $members; RPUSH @l $members; LPUSH @l $value; LRANGE @l 0 -1; LRANGE @l 0 $count; \
    LPOP @l $count; RPOP @l; LMOVE @l @l LEFT RIGHT; LTRIM @l $count -1; LREM @l 0 $count; \
    LINDEX @l 0; RENAME @l @l; DEL @l; \
    HSET @h $pairs; HSET @h $count $value; HMGET @h $members; HDEL @h $members; HGET @h $count; \
    SADD @t $members; SREM @t $members; SUNIONSTORE @t @t @t; SORT @t; SMOVE @t @t $count; \
    SDIFFSTORE @t @t @t; SINTERSTORE @t @t @t; RENAME @t @t; SORT @t DESC STORE @l; RENAME @h @h; \
    ZRANGESTORE @z @z 1 -1; ZREMRANGEBYSCORE @z $count $offset; RENAME @z @z; ZDIFF 2 @z @z; \
    ZADD @z $pairs; ZADD @z $pairs; ZRANGE @z 0 -1 WITHSCORES; ZREMRANGEBYRANK @z 1 $count; \
    ZPOPMIN @z $count; ZUNIONSTORE @z 2 @z @z AGGREGATE MAX; COPY @z @z REPLACE; \
    XADD @x 1-* f $value; XADD @x 1-* f $value; XRANGE @x - +; XREAD STREAMS @x 0; \
    XREADGROUP GROUP g c STREAMS @x >";

/// Forms for outside of scripts. `~` is a space within a word.
const OUTER_FORMS: &str = "HGETALL @h; SMEMBERS @t; SUNION @t @t; ECHO $value; \
    EVAL redis.call('INCR',KEYS[1])~for~i=1,20~do~redis.pcall('LREM',KEYS[2],0,'-')~end 2 @n @l; \
    EVAL redis.call('INCR',KEYS[1])~for~i=1,99~do~redis.pcall('BITCOUNT',KEYS[2])~end 2 @n @s; \
    EVAL redis.call('INCR',KEYS[1])~pcall(redis.call,'DUMP',KEYS[2]) 2 @n @l; \
    EVAL redis.call('INCR',KEYS[1])~for~i=1,9~do~redis.pcall('HSET',KEYS[2],1,i..ARGV[1])~end \
    2 @n @h $value";

/// Calls the commands in `ARGV`, each of which follows the number of its words.
const SCRIPT: &str = "local replies, at = {}, 1 while at <= #ARGV do \
    replies[#replies + 1] = redis.CALL(unpack(ARGV, at + 1, at + ARGV[at])) \
    at = at + ARGV[at] + 1 end return replies";

/// The longest key under tiny limits.
const KEY_BYTES: usize = 128;

/// Scripts on the `ARGV[2]` keys that begin with `ARGV[1]`, which they do not declare.
const ON_EACH: &str = "local all = {} for i = 101, 100 + ARGV[2] do local key = ARGV[1]..i \
    all[i - 100] = redis.pcall(CALL) end return all";

/// Commands that take effect together or not at all: one, or those from `MULTI` to `EXEC`.
pub(super) type Unit = Vec<Call>;

/// The load of one seed, which has keys of its own.
pub(super) struct Load {
    seed: u64,
    pub(super) rng: Rng,
    /// The keys that the current unit has named.
    named: Vec<Vec<u8>>,
    is_in_one_bucket: bool,
}

impl Load {
    pub(super) fn new(seed: u64) -> Self {
        Self { seed, rng: Rng::with_seed(seed), named: Vec::new(), is_in_one_bucket: false }
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = (char, String)> {
        KINDS.chars().flat_map(move |kind| (0..3).map(move |it| (kind, self.key(kind, it))))
    }

    /// Fills all keys to around the limits.
    pub(super) fn first_pipeline(&mut self, times_max: usize) -> Vec<Unit> {
        let mut units = Vec::new();
        for (kind, key) in self.keys().collect::<Vec<_>>() {
            let forms: &[&str] = match kind {
                's' => &["SET # $value"],
                'n' => &["SET # 0"],
                'l' => &["RPUSH # $members", "LPUSH # $value"],
                'h' => &["HSET # $pairs", "HSET # $count $value"],
                't' => &["SADD # $members"],
                'z' => &["ZADD # $pairs"],
                _ => &["XGROUP CREATE # g 0 MKSTREAM", "XADD # 1-* f $value"],
            };
            let forms = forms.repeat(self.rng.usize(1..=times_max));
            units.extend(forms.iter().map(|form| vec![self.fill(&form.replace('#', &key))]));
        }
        units
    }

    pub(super) fn pipeline(&mut self) -> Vec<Unit> {
        match self.rng.u8(..6) {
            // Only declared keys order a script among its neighbours.
            0 => vec![vec![self.script(false)]],
            1 => {
                let forms = ["GET @s", "LRANGE @l 0 2", "LMOVE @l @l LEFT LEFT", "INCR @n"];
                (0..300).map(|_| vec![self.one_of(&forms)]).collect()
            }
            _ => (0..self.rng.usize(1..40)).map(|_| self.unit()).collect(),
        }
    }

    /// Units on so many of the longest keys that their names alone may exceed a log entry. Each
    /// must be answered before the next is sent.
    pub(super) fn long_key_units(&mut self) -> Vec<Unit> {
        let seed = self.seed;
        let head = if self.rng.u8(..4) == 0 { format!("{seed}w") } else { format!("{{{seed}}}w") };
        let (prefix, count) = (format!("{head:-<0$}", KEY_BYTES - 3), self.rng.usize(40..160));
        let script = |inner: &str| {
            let words = ["EVAL", &ON_EACH.replace("CALL", inner), "0", &prefix, &count.to_string()];
            vec![words.map(Vec::from).into()]
        };
        let numbers = 100..100 + count;
        let renames = numbers.clone().map(|it| format!("RENAME {prefix}{} {prefix}{it}", it + 1));
        let keys = Vec::from_iter(numbers.map(|it| format!("{prefix}{it}"))).join(" ");
        vec![
            script("'RPUSH', key, i, 2, 3, 4, 5"),
            match self.rng.bool() {
                true => script("'RENAME', key, ARGV[1]..(i - 1)"),
                false => transaction(renames.map(|line| call(&line))),
            },
            vec![call(&format!("BLPOP {keys} 0.01"))],
            script("'LINDEX', key, 0"),
            vec![call(&format!("DEL {keys}"))],
        ]
    }

    fn unit(&mut self) -> Unit {
        self.is_in_one_bucket = self.rng.bool();
        let forms: Vec<_> = FORMS.split("; ").chain(OUTER_FORMS.split("; ")).collect();
        match self.rng.u8(..4) {
            0 => vec![self.script(true)],
            1 => transaction((0..self.rng.usize(1..6)).map(|_| self.one_of(&forms))),
            _ => vec![self.one_of(&forms)],
        }
    }

    fn script(&mut self, declares_keys: bool) -> Call {
        self.named.clear();
        let (forms, mut args): (Vec<_>, _) = (FORMS.split("; ").collect(), Vec::new());
        for _ in 0..self.rng.usize(1..6) {
            let call = self.one_of(&forms);
            args.push(call.len().to_string().into());
            args.extend(call);
        }
        let keys = if declares_keys { self.named.clone() } else { Vec::new() };
        let body = SCRIPT.replace("CALL", if self.rng.bool() { "call" } else { "pcall" });
        [vec!["EVAL".into(), body.into(), keys.len().to_string().into()], keys, args].concat()
    }

    fn one_of(&mut self, forms: &[&str]) -> Call {
        let form = forms[self.rng.usize(..forms.len())];
        let call = self.fill(form);
        // Coracle refuses that when it is queued, and Redis when it is executed.
        if call[0] == b"COPY" && call[1] == call[2] { self.one_of(forms) } else { call }
    }

    fn fill(&mut self, form: &str) -> Call {
        form.split(' ').flat_map(|word| self.expand(word)).map(String::into_bytes).collect()
    }

    fn expand(&mut self, word: &str) -> Vec<String> {
        let count = if self.rng.bool() { self.rng.usize(1..5) } else { self.rng.usize(1..600) };
        let members = (self.rng.usize(..2000)..).take(count).map(|it| it.to_string());
        vec![match word {
            "$members" => return members.collect(),
            "$pairs" => return members.flat_map(|it| [it.clone(), it]).collect(),
            "$keys" => return members.map(|it| format!("missing{it}")).collect(),
            "$long_key" => "k".repeat(200),
            "$count" => count.to_string(),
            "$offset" => (count * 25).to_string(),
            "$value" => {
                let bytes = if self.rng.u8(..3) == 0 { count } else { self.rng.usize(1..17_000) };
                format!("{}{}", self.rng.u32(..), self.rng.alphabetic().to_string().repeat(bytes))
            }
            _ if word.starts_with('@') => {
                let number = self.rng.usize(..if self.is_in_one_bucket { 2 } else { 3 });
                let key = self.key(word.as_bytes()[1].into(), number);
                self.named.push(key.clone().into());
                key
            }
            _ => word.replace('~', " "),
        }]
    }

    /// The first two keys of each kind share a hash tag. Every third seed has the longest keys.
    fn key(&self, kind: char, number: usize) -> String {
        let key = match number {
            0 | 1 => format!("{{{}}}{kind}{number}", self.seed),
            _ => format!("{}{kind}", self.seed),
        };
        if self.seed.is_multiple_of(3) { format!("{key:-<KEY_BYTES$}") } else { key }
    }
}

pub(super) fn transaction(parts: impl Iterator<Item = Call>) -> Unit {
    [call("MULTI")].into_iter().chain(parts).chain([call("EXEC")]).collect()
}
