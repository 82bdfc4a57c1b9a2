//! Where Coracle may answer otherwise than Redis. `docs/compatibility.md` lists the same for users.

use coracle_engine::Reply;
use coracle_engine::command::parse_integer;

use super::episode::is_valid;
use super::generate::{ABSOLUTE_FROM, TTL_STEP_SECONDS};
use super::mirror::Echo;
use super::tree::{Mismatch, Tree};
use super::unordered::{is_possible, ordered};
use super::wire::{Answer, Call, Words};
use crate::common::client::{text, words};

/// What `XINFO` of Redis 8 says of `XADD IDMP` and `XNACK`.
const FIELDS_OF_MISSING_COMMANDS: &[&str] = &[
    "idmp-duration",
    "idmp-maxsize",
    "pids-tracked",
    "iids-tracked",
    "iids-added",
    "iids-duplicates",
    "nacked-count",
];

/// What a known difference leaves behind.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Known {
    /// Both servers still hold the same.
    InReply,
    /// They may hold different values, so nothing that follows can be compared.
    InContents,
}

/// Whether it is known that the replies to `call` differ like this, in this version of Redis.
pub(crate) fn known(version: (u32, u32), call: &Call, ours: &Answer, echo: &Echo) -> Option<Known> {
    let [our_tree, redis_tree] = [ours, &echo.answer].map(|it| comparable(version, call, it));
    let choices = echo.choices.as_ref().map(Answer::tree).filter(|it| b"*~%".contains(&it.kind));
    if our_tree.matches(&redis_tree, &|part| is_known_part(version, call, part))
        || is_possible(call, &our_tree, &redis_tree, choices.as_ref())
    {
        return Some(Known::InReply);
    }
    known_whole(version, call, &ours.reply, &echo.answer.reply)
}

fn comparable(version: (u32, u32), call: &Call, answer: &Answer) -> Tree {
    let reply = ordered(call, answer.tree());
    // Redis 7.0 lacks two of these fields, and miscounts after unread entries were deleted.
    let is_older = call.word(0) == "XINFO" && version < (7, 2);
    if is_older {
        // In a script, one field more changes the order of a consumer's table.
        reply
            .without(&["inactive", "active-time", "entries-read", "lag"])
            .with_sorted_maps(b"seen-time")
    } else if call.word(0) == "XINFO" {
        let reply =
            if version >= (8, 6) { reply.without(FIELDS_OF_MISSING_COMMANDS) } else { reply };
        // Earlier versions store any `ENTRIESREAD`.
        if version < (8, 8) { reply.without(&["entries-read", "lag"]) } else { reply }
    } else {
        reply
    }
}

/// Whether one number in a reply may differ like this.
fn is_known_part(version: (u32, u32), call: &Call, part: &Mismatch<'_>) -> bool {
    let (Some(ours), Some(redis)) = (part.ours.number(), part.redis.number()) else { return false };
    let is_same_time =
        ours.min(redis) >= 0.0 && (ours - redis).abs() < (TTL_STEP_SECONDS * 1000 / 2) as f64;
    match (call.word(0).as_str(), part.label) {
        // The servers do not execute a command at the same moment.
        ("HPTTL", _) => is_same_time,
        ("HPEXPIRETIME", _) => is_same_time && redis < (ABSOLUTE_FROM * 1000) as f64,
        ("HTTL" | "HEXPIRETIME", _) => {
            is_same_time && redis < ABSOLUTE_FROM as f64 && (ours - redis).abs() < 500.0
        }
        // In Redis a group can still come to count more entries than its stream has had.
        ("XINFO", b"entries-read") => ours < redis,
        ("XINFO", b"lag") => redis < 0.0 && ours >= 0.0,
        // Coracle has no radix tree.
        ("XINFO", b"radix-tree-keys" | b"radix-tree-nodes") => true,
        // The servers do not execute a command at the same moment.
        ("XINFO", b"idle" | b"inactive" | b"seen-time" | b"active-time") => is_same_time,
        ("XINFO", _) => is_same_time && redis > 1e11 && part.ours.kind == b':',
        ("XPENDING", _) => is_same_time && part.index == 2 && part.ours.kind == b':',
        // Coracle writes the shortest text of a number. Redis has 17 decimal places for
        // coordinates, and before 7.2 it had 17 digits for scores.
        (name, _) if name.starts_with("GEO") => (ours - redis).abs() < 1e-16,
        // The servers have different mathematical libraries, and this key holds distances.
        ("ZRANGE", _) if call[1] == b"{a}9" => (ours - redis).abs() <= redis * 1e-12,
        // Coracle stores a score of -0 as 0.
        (name, _) if name.starts_with('Z') => ours == redis && (version < (7, 2) || ours == 0.0),
        _ => false,
    }
}

fn known_whole(version: (u32, u32), call: &Call, ours: &Reply, redis: &Reply) -> Option<Known> {
    use Reply::{Bulk, Error, Integer, Null};
    let word = |at: usize| call.word(at);
    let is_near =
        |a: &i64, b: &i64, unit| a.min(b) > &0 && (a - b).abs() < TTL_STEP_SECONDS / 2 * unit;
    // A `RESTORE` that has lost its `ABSTTL` adds the clock to a Unix time.
    let is_relative = |seconds| !(0..1_500_000_000).contains(&(seconds - ABSOLUTE_FROM));
    let in_reply = match (word(0).as_str(), ours, redis) {
        // The servers do not execute a command at the same moment.
        ("TTL", Integer(a), Integer(b)) => is_near(a, b, 1),
        ("PTTL", Integer(a), Integer(b)) => is_near(a, b, 1000),
        ("EXPIRETIME", Integer(a), Integer(b)) => is_relative(*b) && is_near(a, b, 1),
        ("PEXPIRETIME", Integer(a), Integer(b)) => is_relative(b / 1000) && is_near(a, b, 1000),

        // Coracle checks all arguments before it looks at the key.
        (name, Error(_), _) if !is_valid(call) && is_about_the_key(name, redis) => {
            return Some(if is_invalid_store(call) { Known::InContents } else { Known::InReply });
        }
        // Of a missing key Redis skips the radius, and names the next wrong argument.
        ("GEORADIUSBYMEMBER" | "GEORADIUSBYMEMBER_RO", Error(error), Error(_)) => {
            ["radius", "unsupported unit"]
                .iter()
                .any(|it| error.contains(it) && !text(redis).contains(it))
        }
        // `NX` and `XX` are options in Valkey, so they are a limit, which stops the pipeline.
        ("HSETEX", Error(a), Error(b)) if a.contains("not supported") && a.starts_with(&**b) => {
            return Some(Known::InContents);
        }
        // A limit is refused when it is queued (seed 2084079310).
        ("HSETEX", Error(a), _) if a.contains("not supported") && text(redis) == "QUEUED" => {
            return Some(Known::InContents);
        }
        // Redis is sent a `DELEX`, and Coracle has the errors of Valkey.
        ("DELIFEQ", Error(a), Error(b)) => {
            (a.starts_with("WRONGTYPE") && b.contains("should be of string type"))
                || (a.contains("wrong number") && b.contains("wrong number"))
        }
        ("SETRANGE", Error(a), Error(b)) => a.contains("maximum") && b.starts_with("WRONGTYPE"),
        ("BITCOUNT", Error(_), Integer(0)) | ("BITPOS", Error(_), Integer(0 | -1)) => {
            version < (7, 4) && is_bad_argument(ours)
        }
        ("GETEX", Error(_), Null) => is_bad_argument(ours) && !text(ours).contains("syntax"),
        ("INCRBYFLOAT", Error(infinite), Error(_)) if word(2) == "+INF" => infinite.contains("NaN"),
        ("RESTORE", Error(_), Error(busy)) if busy.starts_with("BUSYKEY") => is_bad_argument(ours),

        // Redis adds the time to live to its clock without a check.
        ("RESTORE", Error(error), Reply::Status("OK")) if error.contains("invalid expire") => {
            return (word(2) == i64::MAX.to_string()).then_some(Known::InContents);
        }
        // Redis reads a negative cursor as a large one, and an empty one as 0. Redis 8.8 also skips
        // spaces (seed 180972574).
        ("HSCAN" | "SSCAN" | "ZSCAN", Error(error), _) => {
            error == "ERR invalid cursor" && (word(2).starts_with(['-', ' ']) || word(2).is_empty())
        }
        // Redis writes the count into the value, which a read-only script may not.
        ("PFCOUNT", _, Error(error)) => error.contains("not allowed from read-only scripts"),
        ("XREAD" | "XREADGROUP", Error(a), Error(b)) => {
            let is_worded_otherwise = !((7, 2)..(8, 0)).contains(&version);
            is_worded_otherwise && [a, b].iter().all(|it| it.starts_with("ERR Unbalanced"))
        }
        // Redis 7.0 lacks these two checks.
        ("XSETID", _, Error(_)) => version < (7, 2) && is_below_a_deleted_id(ours),
        ("LPOS", Error(_), _) => version < (7, 2) && call.has(&i64::MIN.to_string()),
        // The version in the payload, and so its checksum.
        ("DUMP", Bulk(a), Bulk(b)) if a[0] == 0 => a[..a.len() - 10] == b[..b.len() - 10],
        // The encodings of collections differ. `payloads.rs` compares what they hold.
        ("DUMP", Bulk(_), Bulk(payload)) => payload[0] != 0,
        ("MEMORY", Integer(a), Integer(b)) => *a > 0 && *b > 0,
        // Redis also measures a key that has expired and is not removed yet.
        ("MEMORY", Null, Integer(_)) => true,
        ("OBJECT", ..) => is_known_of_object(&word(1), ours, redis),
        ("INCRBYFLOAT" | "HINCRBYFLOAT", ..) => {
            return is_rounding(ours, redis).then_some(Known::InContents);
        }
        _ => false,
    };
    in_reply.then_some(Known::InReply)
}

/// Whether `XSETID` was refused, because the stream has deleted an entry with a higher id.
pub(crate) fn is_below_a_deleted_id(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(error) if error.contains("current max_deleted"))
}

/// Whether `call` can end in [`Known::InContents`].
pub(crate) fn may_part(call: &Call) -> bool {
    call.word(0).ends_with("INCRBYFLOAT")
        || (call.word(0) == "RESTORE" && call.word(2) == i64::MAX.to_string())
        || is_invalid_store(call)
}

/// If its source is missing, Redis deletes the destination without a look at the radius.
fn is_invalid_store(call: &Call) -> bool {
    let stores = call.has("STORE") || call.has("STOREDIST");
    call.word(0) == "GEORADIUSBYMEMBER" && stores && !is_valid(call)
}

/// Whether this version of Redis can show what `call` should do.
pub(crate) fn is_comparable(version: (u32, u32), call: &Call) -> bool {
    let is_newer = ["ZRANK", "ZREVRANK"].contains(&call.word(0).as_str()) && call.len() > 3;
    // In a short list Redis 7.2 cuts this index to 32 bits.
    let index = call.get(2).and_then(|it| parse_integer(it)).filter(|_| call.word(0) == "LSET");
    let is_cut = version >= (7, 2) && index.is_some_and(|it| i32::try_from(it).is_err());
    let is_of_7_4 = call.has("NOVALUES") || (call.word(0) == "XREAD" && call.has("+"));
    (version >= (7, 4) || !is_of_7_4)
        && !is_cut
        && !is_answered_twice(call)
        && !overflows_in_redis(call)
        && (version >= (7, 2) || !is_newer)
}

/// Whether Redis 8.8 may send the old value and then an error, as if these were two commands.
fn is_answered_twice(call: &Call) -> bool {
    let is_digest = |word: &[u8]| word.to_ascii_uppercase().starts_with(b"IFD");
    call.has("GET") && call.windows(2).any(|it| is_digest(&it[0]) && it[1].len() != 16)
}

/// Whether `call` may saturate a signed field with a number so low that Redis overflows in its
/// check, and stores the highest value instead of the lowest. No reply shows that.
fn overflows_in_redis(call: &Call) -> bool {
    let is = |word: &[u8], name: &str| word.eq_ignore_ascii_case(name.as_bytes());
    let is_low = |word: &[u8]| parse_integer(word).is_some_and(|number| number < i64::MIN / 2);
    call.iter().any(|word| is(word, "sat"))
        && call.windows(4).any(|it| is(&it[0], "set") && it[1].starts_with(b"i") && is_low(&it[3]))
}

/// Whether a script has returned a number that Lua has rounded to 2^63. What Redis makes of that
/// depends on the processor.
pub(crate) fn is_beyond_lua(reply: &Reply) -> bool {
    match reply {
        Reply::Array(items) => items.iter().any(is_beyond_lua),
        reply => *reply == Reply::Integer(i64::MAX),
    }
}

/// Whether only one of the servers may count `call` as a change of a watched key.
pub(crate) fn is_watched_otherwise(call: &Call) -> bool {
    match call.word(0).as_str() {
        // For Coracle these are changes even if no bit changes.
        "SETBIT" | "BITFIELD" => true,
        // For Redis the groups and counters of a stream are no part of its value.
        "XREADGROUP" | "XACK" | "XCLAIM" | "XAUTOCLAIM" | "XGROUP" | "XSETID" => true,
        "XACKDEL" | "XDELEX" => true,
        // Redis keeps the count in the value.
        "PFCOUNT" => true,
        // With this time in the past Redis 7 creates a missing key. Redis 8.8 does not.
        "SET" | "PUT" => (call.has("EXAT") || call.has("PXAT")) && call.has("1000"),
        _ => false,
    }
}

/// Whether Redis has answered for a key that is missing or of another type, which these commands
/// look at before they have checked all arguments.
fn is_about_the_key(name: &str, redis: &Reply) -> bool {
    let is_wrong_type = text(redis).starts_with("WRONGTYPE");
    match name {
        "HSCAN" | "SSCAN" | "ZSCAN" => is_wrong_type || words(redis) == "0",
        "GEORADIUSBYMEMBER" | "GEORADIUSBYMEMBER_RO" => {
            ["", "0"].contains(&words(redis).as_str()) || is_wrong_type || is_no_member(redis)
        }
        _ if name.starts_with("GEORADIUS") || name.starts_with("GEOSEARCH") => {
            is_wrong_type || is_no_member(redis)
        }
        "GETEX" | "BITCOUNT" | "BITPOS" | "INCRBYFLOAT" | "LINDEX" | "LSET" if is_wrong_type => {
            true
        }
        "HEXPIRE" | "HPEXPIRE" | "HEXPIREAT" | "HPEXPIREAT" | "HPERSIST" | "HGETDEL" | "HGETEX"
        | "HTTL" | "HPTTL" | "HEXPIRETIME" | "HPEXPIRETIME" | "XDELEX" | "XACKDEL" => is_wrong_type,
        "DELEX" => *redis == Reply::Integer(0) || text(redis).contains("should be of string type"),
        "LINDEX" => *redis == Reply::Null,
        "LSET" => text(redis) == "ERR no such key",
        "LCS" => text(redis).contains("must contain string values"),
        "XGROUP" => {
            let is_missing = |it| text(redis).contains(it);
            is_wrong_type || is_missing("NOGROUP") || is_missing("requires the key to exist")
        }
        _ => ["ZUNION", "ZINTER", "ZDIFF"].iter().any(|it| name.starts_with(it)) && is_wrong_type,
    }
}

fn is_no_member(reply: &Reply) -> bool {
    text(reply).contains("could not decode requested zset member")
}

fn is_bad_argument(reply: &Reply) -> bool {
    let reasons = ["syntax", "not an integer", "invalid expire", "Invalid TTL", "DUMP payload"];
    reasons.iter().any(|reason| text(reply).contains(reason))
}

fn is_known_of_object(subcommand: &str, ours: &Reply, redis: &Reply) -> bool {
    let (ours_text, redis_text) = (text(ours), text(redis));
    match subcommand {
        // In Redis it also depends on the commands that made the value.
        "ENCODING" => matches!(
            (ours_text.as_str(), redis_text.as_str()),
            ("int" | "embstr", "raw")
                | ("int", "embstr")
                | ("hashtable" | "skiplist" | "quicklist", "listpack")
                | ("listpack", "hashtable" | "skiplist" | "quicklist")
                | ("hashtable" | "listpack", "intset")
                | ("hashtable" | "listpack", "listpackex")
                | ("listpackex", "hashtable")
        ),
        // Redis shares small integers, and values with the queue of a transaction.
        "REFCOUNT" => matches!((ours, redis), (Reply::Integer(1), Reply::Integer(2..))),
        "IDLETIME" => ours_text.contains("not supported") && matches!(redis, Reply::Integer(_)),
        "FREQ" => ours_text.split('.').next() == redis_text.split('.').next(),
        _ => false,
    }
}

/// Coracle adds decimal numbers below 10^21 exactly; Redis rounds to a `long double`.
fn is_rounding(ours: &Reply, redis: &Reply) -> bool {
    match (text(ours).parse::<f64>(), text(redis).parse::<f64>()) {
        (Ok(a), Ok(b)) => (a - b).abs() <= b.abs().max(1.0) * 1e-15,
        (Err(_), Ok(b)) => b.abs() >= 1e21,
        _ => false,
    }
}
