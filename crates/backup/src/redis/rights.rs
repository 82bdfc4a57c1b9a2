//! Tries the commands that an import sends to a server that it follows, so that a missing right
//! shows before anybody pauses the server.

use std::time::Duration;

use coracle_dial::Info;
use coracle_engine::Reply;
use coracle_setup::fatal::Fatal;

use super::query::{Query, has_field_times, is_refusal, version};
use crate::load::hold::random_id;

/// `@` stands for a key that does not exist.
const COMMANDS: &str = "CLIENT ID; CLIENT LIST ID 1; SELECT 0; TIME; SCAN 0 COUNT 1; TYPE @; \
    MEMORY USAGE @; PTTL @; DUMP @; GET @; STRLEN @; GETRANGE @ 0 0; LLEN @; LRANGE @ 0 0; \
    SCARD @; SSCAN @ 0; SMISMEMBER @ a; ZCARD @; ZSCAN @ 0; ZMSCORE @ a; HLEN @; HSCAN @ 0; \
    HMGET @ a; XLEN @; XRANGE @ - +; XINFO STREAM @; XPENDING @ a";
const SINCE_7: &str = "PEXPIRETIME @; FUNCTION DUMP";
const WITH_FIELD_TIMES: &str = "HPEXPIRETIME @ FIELDS 1 a";
/// A server that is paused already holds `PFCOUNT` up.
const PFCOUNT_MAX: Duration = Duration::from_secs(1);

/// The names of the commands that the server with this `INFO` refuses.
pub(super) fn refused_commands(query: &mut Query<'_>, info: &Info) -> Result<Vec<String>, Fatal> {
    let key = format!("coracle-follow:{:x}", random_id());
    let newer =
        [(SINCE_7, version(info) >= Some((7, 0))), (WITH_FIELD_TIMES, has_field_times(info))];
    let lines = newer.iter().filter(|it| it.1).map(|it| it.0).chain([COMMANDS]);
    let is_refused = |reply: &Reply| matches!(reply, Reply::Error(text) if is_refusal(text));
    let mut refused = Vec::new();
    for line in lines.flat_map(|it| it.split("; ")) {
        let words =
            line.split(' ').map(|it| if it == "@" { key.as_bytes() } else { it.as_bytes() });
        if is_refused(&query.try_call(&Vec::from_iter(words))?) {
            let is_name = |word: &&str| word.bytes().all(|it| it.is_ascii_uppercase());
            refused.push(Vec::from_iter(line.split(' ').take(2).take_while(is_name)).join(" "));
        }
    }
    // A refused `EXEC` may leave its connection in the transaction.
    let mut other = Query::open(query.server)?;
    for name in ["MULTI", "EXEC"] {
        if is_refused(&other.try_call(&[name.as_bytes()])?) {
            refused.push(name.to_owned());
            break;
        }
    }
    let mut probe = Query::open(query.server)?.connection;
    let reply =
        probe.set_timeout(PFCOUNT_MAX).and_then(|()| probe.call(&[b"PFCOUNT", key.as_bytes()]));
    refused.extend(reply.is_ok_and(|it| is_refused(&it)).then(|| "PFCOUNT".to_owned()));
    Ok(refused)
}
