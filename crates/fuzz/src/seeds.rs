//! Valid inputs to start from. They come from the generators of other tests, so new commands and
//! encodings are fuzzed without a change here.

#![expect(dead_code, reason = "their own tests use the rest of these files")]

#[path = "../../../tests/e2e/like_redis/forms.rs"]
mod forms;
#[path = "../../../tests/e2e/like_redis/generate.rs"]
mod generate;
#[path = "../../rdb/tests/rdb/samples.rs"]
pub(crate) mod samples;

mod wire {
    pub(crate) type Call = Vec<Vec<u8>>;
}

pub(crate) use wire::Call;

/// Commands that the comparison with Redis does not generate.
const OTHERS: &[&str] = &[
    "SCAN 0 MATCH [a-c]*\\? COUNT 10 TYPE hash",
    "KEYS *[^a]?",
    "RANDOMKEY",
    "DBSIZE",
    "FLUSHDB ASYNC",
    "WATCH a b",
    "BLPOP a b 0.1",
    "BLMOVE a b LEFT RIGHT 0.1",
    "BZMPOP 0.1 2 a b MIN COUNT 2",
    "XREAD BLOCK 10 STREAMS a $",
    "KV.ONCE a 1 2 1 INCR a",
];

/// Short sequences of commands, of which the first ones fill a key.
pub(crate) fn episodes() -> impl Iterator<Item = Vec<Call>> {
    let payload = |it: &samples::Sample| samples::payload(&it.body, it.version);
    let payloads: Vec<_> = samples::all().iter().map(payload).collect();
    (0..600).map(move |seed| {
        let mut generator = generate::Generator::new(seed as u64, &payloads);
        let mut calls = generator.content(false);
        calls.retain(|call| call.len() < 40);
        calls.extend((0..4).map(|_| generator.call()));
        calls.extend(OTHERS.get(seed).map(|line| samples::words(line)));
        calls
    })
}

/// Commands in the inline form, which has no lengths that a mutation would have to keep right.
pub(crate) fn inline(calls: &[Call]) -> Vec<u8> {
    let word = |word: &Vec<u8>| match word.escape_ascii().to_string() {
        text if text.is_empty() || text.contains([' ', '\\']) => format!("\"{text}\""),
        text => text,
    };
    let line = |call: &Call| call.iter().map(word).collect::<Vec<_>>().join(" ") + "\n";
    calls.iter().map(line).collect::<String>().into_bytes()
}
