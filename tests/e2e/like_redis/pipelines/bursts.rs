//! Pipelines whose commands are each within all limits, and together beyond one of a transaction.

use crate::like_redis::wire::{Call, call};

/// Pipelines, as a number of rounds and the commands of a round, apart by `;`. In them `@` is the
/// number of the round, and [`words`] explains those with `$`.
type Burst = &'static [(usize, &'static str)];

const BURSTS: &[Burst] = &[
    // The values that are held at one time, and the old values that are needed.
    &[(36, "SETRANGE big@ 1000000 x"), (36, "SETBIT big@ 1@ 1; BITCOUNT big@ 0 99")],
    // Elements searched.
    &[(1, "RPUSH big $elements"), (430, "LPOS big x; GET n@"), (430, "LREM big 0 x; INCR n@")],
    // Replies with strings, to reads alone and beside writes.
    &[(18, "SET big@ $long"), (18, "GET big@"), (18, "GETDEL big@; INCR n@")],
    // Elements changed.
    &[(1, "SADD big $elements"), (27, "SUNIONSTORE big@ big; SREM big @; SCARD big@")],
    // Writes to one shard.
    &[(1, "SET big $long"), (12, "COPY big {big}@; INCR n@; APPEND big @; STRLEN {big}@")],
    // Replies with elements.
    &[(1, "RPUSH big $long"), (18, "LRANGE big 0 -1; GET n@"), (18, "LINDEX big 0; INCR n@")],
    // Values that are gone through.
    &[(1, "SETRANGE big 8000000 x"), (70, "BITCOUNT big; INCR n@")],
    // Keys.
    &[(11, "EXISTS $keys"), (11, "DEL $keys; INCR n@")],
    // Passes of scripts: each finds the name of its key in that of the one before.
    &[(120, "SET link@ @"), (1, "SET at 0"), (119, "EVAL $follow 1 at; INCR n@")],
    // Commands on one collection.
    &[(11, "HSET big @ $long; INCR n@"), (11, "HSTRLEN big @; HDEL big @; INCR n@")],
];

/// The pipelines of a seed. They use a database of their own, and leave it empty.
pub(super) fn pipelines(seed: u64) -> Vec<Vec<Call>> {
    let pipeline = |&(rounds, lines): &(usize, &str)| {
        let command = |line: &str, round| line.split(' ').flat_map(|it| words(it, round)).collect();
        let round = |round| lines.split("; ").map(move |line| command(line, round));
        (0..rounds).flat_map(round).collect()
    };
    let mut pipelines = vec![vec![call("SELECT 2")]];
    pipelines.extend(BURSTS[seed as usize % BURSTS.len()].iter().map(pipeline));
    pipelines.push(["MGET n0 n1 n5 n10", "DBSIZE", "FLUSHDB"].map(call).into());
    pipelines
}

fn words(word: &str, round: usize) -> Call {
    let many = |prefix: &str| (0..10_000).map(|at| format!("{prefix}{at}").into()).collect();
    match word {
        "$long" => vec![vec![b'a' + (round % 26) as u8; 1_000_000]],
        "$elements" => many(""),
        "$keys" => many(&format!("{round}:")),
        "$follow" => vec![
            "local next = redis.call('INCR', 'link' .. redis.call('GET', KEYS[1])) \
             redis.call('SET', KEYS[1], next) return next"
                .into(),
        ],
        _ => vec![word.replace('@', &round.to_string()).into()],
    }
}
