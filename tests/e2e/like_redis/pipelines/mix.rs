//! What random pipelines are made of.

use coracle_engine::command::lookup;

use crate::like_redis::episode::{Episode, Step, is_in_one_database};
use crate::like_redis::wire::{Call, call};

/// Returns the next steps of a pipeline.
type Kind = fn(&mut Episode<'_>) -> Vec<Step>;

/// The pipelines of one episode. Most leave out what ends a run, so that runs get long.
pub(super) const KINDS: [Kind; 8] =
    [read, write, plain, with_transactions, with_scripts, set_or_get, anything, anything];

/// Commands that depend on each other, apart by `;`. `@` is a number that is the same in all.
const SEQUENCES: &[&str] = &[
    // Blocking commands that need not wait.
    "RPUSH jobs@ a b c; BLPOP none jobs@ 1; BLMOVE jobs@ taken@ LEFT RIGHT 1; LLEN taken@",
    "LPUSH jobs@ a b; BRPOPLPUSH jobs@ taken@ 1; BLMPOP 1 2 taken@ jobs@ LEFT COUNT 2",
    "ZADD due@ 1 a 2 b; BZPOPMIN none due@ 1; BZMPOP 1 1 due@ MAX; EXISTS due@",
    "XADD log@ 1-* f v; XREAD BLOCK 1000 STREAMS log@ 0",
    // The keyspace, and other databases.
    "SET new@ v; DBSIZE; DEL new@; KEYS *@",
    "SELECT 15; SET old@ v; FLUSHDB; SET only@ v; RANDOMKEY; MOVE only@ 1; DBSIZE; SELECT 0",
    "SELECT 1; INCR n@; SELECT 0; INCRBY n@ 10; COPY n@ n@ DB 15 REPLACE",
    // Expiries that have passed.
    "SET brief@ 5 PXAT 1000; INCR brief@; TTL brief@; PEXPIRE brief@ 0; SETNX brief@ 7",
    "SET lease@ v EX 5000; RENAME lease@ held@; APPEND held@ w; TTL held@; GETEX held@ PERSIST",
    "INCRBYFLOAT price@ 0.25; PUBLISH prices @; HINCRBYFLOAT prices @ 0.5; PING; GET price@",
    // Edits of large values.
    "SETRANGE long@ 70000 @; INCR n@; SETBIT long@ 9@ 1; APPEND long@ end; BITCOUNT long@",
    "APPEND long@ more; COPY long@ copy@ REPLACE; SETRANGE copy@ @ x; GET copy@",
];

/// Read-only scripts on the whole keyspace, which must see the earlier writes of their pipeline.
const LISTINGS: &[(&str, &str)] = &[
    ("return redis.call(ARGV[1])", "DBSIZE"),
    ("local keys = redis.call('KEYS', ARGV[1]) table.sort(keys) return keys", "*"),
    (
        "local cursor, count = '0', 0 repeat \
         local page = redis.call('SCAN', cursor, 'COUNT', ARGV[1]) \
         cursor, count = page[1], count + #page[2] until cursor == '0' return count",
        "5000",
    ),
];

fn read(episode: &mut Episode<'_>) -> Vec<Step> {
    vec![Step::Plain(valid_call(episode, |call| !is_write(call)))]
}

fn write(episode: &mut Episode<'_>) -> Vec<Step> {
    vec![Step::Plain(valid_call(episode, is_write))]
}

fn set_or_get(episode: &mut Episode<'_>) -> Vec<Step> {
    let form = episode.generator.pick(&["SET @ $value", "SET @ $value PX $ms", "GET|INCR|DEL @"]);
    let key = format!("s{}", episode.generator.rng.u8(..40));
    vec![Step::Plain(episode.generator.fill(&form.replace('@', &key)))]
}

fn plain(episode: &mut Episode<'_>) -> Vec<Step> {
    match episode.generator.rng.u8(..16) {
        0 => episode.generator.content(true).into_iter().map(Step::Plain).collect(),
        _ => vec![Step::Plain(episode.any_call())],
    }
}

fn with_transactions(episode: &mut Episode<'_>) -> Vec<Step> {
    match episode.generator.rng.u8(..24) {
        0 => episode.watched_transaction(),
        1..4 => vec![episode.transaction(false)],
        _ => plain(episode),
    }
}

fn with_scripts(episode: &mut Episode<'_>) -> Vec<Step> {
    match episode.generator.rng.u8(..40) {
        0 => {
            let (script, argument) = episode.generator.pick(LISTINGS);
            let keys = episode.generator.pick(&["0", "1 $any"]);
            let head = vec!["EVAL".into(), script.into()];
            vec![Step::Plain([head, episode.generator.fill(keys), call(argument)].concat())]
        }
        1..4 => vec![Step::Plain(episode.generator.script())],
        choice @ 4..12 => {
            let inner = valid_call(episode, is_in_one_database);
            episode.in_script(inner, choice < 7)
        }
        _ => plain(episode),
    }
}

fn anything(episode: &mut Episode<'_>) -> Vec<Step> {
    match episode.generator.rng.u8(..11) {
        0 => {
            let number = episode.generator.rng.u8(..6).to_string();
            let lines = episode.generator.pick(SEQUENCES).replace('@', &number);
            lines.split("; ").map(call).map(Step::Plain).collect()
        }
        1..6 => with_transactions(episode),
        _ => with_scripts(episode),
    }
}

fn valid_call(episode: &mut Episode<'_>, is_wanted: impl Fn(&Call) -> bool) -> Call {
    std::iter::repeat_with(|| episode.valid_call()).find(is_wanted).expect("it never ends")
}

fn is_write(call: &Call) -> bool {
    // The flags of `XGROUP` are those of its subcommands.
    lookup(&call[0]).is_some_and(|spec| spec.has_flag("write") || spec.name == "xgroup")
}
