//! Where Coracle may answer otherwise than Redis. `docs/commands.md` lists the same for users.

use coracle_engine::Reply;
use coracle_engine::command::parse_integer;

use super::generate::{ABSOLUTE_FROM, TTL_STEP_SECONDS};
use super::wire::Call;
use crate::common::client::text;

/// What a known difference leaves behind.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Known {
    /// Both servers still hold the same.
    InReply,
    /// They may hold different values, so nothing that follows can be compared.
    InContents,
}

/// Whether it is known that the replies to `call` differ like this, in this version of Redis.
pub(crate) fn known(
    version: (u32, u32),
    call: &Call,
    ours: &Reply,
    redis: &Reply,
) -> Option<Known> {
    use Reply::{Bulk, Error, Integer, Null};
    let word =
        |at: usize| String::from_utf8_lossy(call.get(at).map_or(&[], |it| it)).to_uppercase();
    let is_near =
        |a: &i64, b: &i64, unit| a.min(b) > &0 && (a - b).abs() < TTL_STEP_SECONDS / 2 * unit;
    let in_reply = match (word(0).as_str(), ours, redis) {
        // The servers do not execute a command at the same moment.
        ("TTL", Integer(a), Integer(b)) => is_near(a, b, 1),
        ("PTTL", Integer(a), Integer(b)) => is_near(a, b, 1000),
        ("EXPIRETIME", Integer(a), Integer(b)) => *b < ABSOLUTE_FROM && is_near(a, b, 1),
        ("PEXPIRETIME", Integer(a), Integer(b)) => *b < ABSOLUTE_FROM * 1000 && is_near(a, b, 1000),

        // Coracle checks all arguments before it looks at the key.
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
        // The version in the payload, and so its checksum.
        ("DUMP", Bulk(a), Bulk(b)) => a[..a.len() - 10] == b[..b.len() - 10],
        ("MEMORY", Integer(a), Integer(b)) => *a > 0 && *b > 0,
        // Redis also measures a key that has expired and is not removed yet.
        ("MEMORY", Null, Integer(_)) => true,
        ("OBJECT", ..) => is_known_of_object(&word(1), ours, redis),
        ("INCRBYFLOAT", ..) => return is_rounding(ours, redis).then_some(Known::InContents),
        _ => false,
    };
    in_reply.then_some(Known::InReply)
}

/// Whether `call` may saturate a signed field with a number so low that Redis overflows in its
/// check, and stores the highest value instead of the lowest. No reply shows that.
pub(crate) fn overflows_in_redis(call: &Call) -> bool {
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

/// Whether Coracle may count `call` as a change of a watched key though its value stays the same.
pub(crate) fn always_changes(call: &Call) -> bool {
    [&b"setbit"[..], b"bitfield"].iter().any(|name| call[0].eq_ignore_ascii_case(name))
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
            ("int" | "embstr", "raw") | ("int", "embstr")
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
