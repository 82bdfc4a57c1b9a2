//! Questions to a running Redis, and the reading of replies. Nothing here changes its data.

use std::time::Duration;

use coracle_dial::error_kind::ErrorKind;
use coracle_dial::{Connection, DialError, Info};
use coracle_engine::Reply;
use coracle_engine::command::parse_integer;
use coracle_setup::fatal::Fatal;
use coracle_text::one_line;

use super::server::Server;
use crate::load::time_ms;

const TIMEOUT: Duration = Duration::from_secs(15);
const REPLY_BYTES_MAX: usize = 600 << 20;
pub(super) const RIGHTS_FIX: &str =
    "give the user of --from the rights that docs/coming-from-redis.md lists";

/// A command with its database.
pub(super) type Question = (u32, Vec<Vec<u8>>);

pub(super) fn question(database: u32, args: &[&[u8]]) -> Question {
    (database, args.iter().map(|arg| arg.to_vec()).collect())
}

/// An ordinary connection to the source.
pub(super) struct Query<'a> {
    pub(super) server: &'a Server,
    pub(super) connection: Connection,
    database: u32,
}

/// Replies that the source has given at one point of its history.
pub(super) struct Moment {
    pub(super) replies: Vec<Reply>,
    /// Its replication id and offset.
    pub(super) id: String,
    pub(super) offset: u64,
    pub(super) now_ms: u64,
}

/// When a key of the source expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expiry {
    /// It does not exist, or its time has passed.
    Gone,
    Never,
    At(u64),
}

impl<'a> Query<'a> {
    pub(super) fn open(server: &'a Server) -> Result<Self, Fatal> {
        Self::try_open(server).map_err(|error| server.explain(error))
    }

    pub(super) fn try_open(server: &'a Server) -> Result<Self, DialError> {
        let connection = Connection::new(server.connect(TIMEOUT)?, REPLY_BYTES_MAX);
        Ok(Self { server, connection, database: 0 })
    }

    /// The reply to one command, which may be an error.
    pub(super) fn try_call(&mut self, args: &[&[u8]]) -> Result<Reply, Fatal> {
        let _wait = self.server.wait();
        self.connection.send(args);
        self.receive()
    }

    pub(super) fn call(&mut self, args: &[&[u8]]) -> Result<Reply, Fatal> {
        let reply = self.try_call(args)?;
        self.accept(args[0], reply)
    }

    pub(super) fn info(&mut self, section: &str) -> Result<Info, Fatal> {
        self.call(&[b"INFO", section.as_bytes()]).map(|reply| Info::of(&reply))
    }

    /// `None` also if `CONFIG` is forbidden, as it is by many services.
    pub(super) fn setting(&mut self, name: &str) -> Result<Option<String>, Fatal> {
        let reply = self.try_call(&[b"CONFIG", b"GET", name.as_bytes()])?;
        Ok(field(&reply, name).and_then(bytes).map(one_line).map(String::from))
    }

    /// As [`Self::ask`], in one transaction.
    pub(super) fn ask_at_once(&mut self, questions: Vec<Question>) -> Result<Moment, Fatal> {
        let (first, last) = (self.database, questions.last().map_or(self.database, |it| it.0));
        let mut all =
            vec![question(first, &[b"MULTI"]), question(first, &[b"INFO", b"replication"])];
        all.extend(questions);
        all.extend([question(last, &[b"TIME"]), question(last, &[b"EXEC"])]);
        let Some(Reply::Array(found)) = self.ask(&all)?.pop() else {
            return Err(self.malformed("EXEC"));
        };
        let (mut found, mut replies) = (found.into_iter(), Vec::with_capacity(all.len()));
        for pair in all[..all.len() - 1].windows(2) {
            // A `SELECT` has preceded it.
            match found.nth(usize::from(pair[0].0 != pair[1].0)) {
                Some(Reply::Error(text)) if is_refusal(&text) => {
                    return Err(self.refused(&pair[1].1[0], text));
                }
                reply => replies.push(reply.ok_or_else(|| self.malformed("EXEC"))?),
            }
        }
        let (info, now_ms) =
            (Info::of(&replies.remove(0)), replies.pop().as_ref().and_then(time_ms));
        match (info.text("master_replid"), info.get("master_repl_offset"), now_ms) {
            (Some(id), Some(offset), Some(now_ms)) => {
                Ok(Moment { replies, id: id.to_owned(), offset, now_ms })
            }
            _ => Err(self.malformed("INFO")),
        }
    }

    /// The replies to a pipeline. Errors about a key, such as `WRONGTYPE`, are among them.
    pub(super) fn ask(&mut self, questions: &[Question]) -> Result<Vec<Reply>, Fatal> {
        let (_wait, selects) = (self.server.wait(), self.send(questions));
        let mut replies = Vec::with_capacity(questions.len());
        for ((_, args), selects) in questions.iter().zip(selects) {
            if selects {
                self.receive().and_then(|reply| self.accept(b"SELECT", reply))?;
            }
            replies.push(match self.receive()? {
                Reply::Error(text) if is_refusal(&text) => return Err(self.refused(&args[0], text)),
                reply => reply,
            });
        }
        Ok(replies)
    }

    /// The replies to commands that tell durations, each with the Unix time from which they count.
    pub(super) fn ask_timed(&mut self, questions: &[Question]) -> Result<Vec<(Reply, u64)>, Fatal> {
        let mut all = Vec::with_capacity(4 * questions.len());
        for (database, args) in questions {
            // No other client may run between the two.
            let others = ["MULTI", "TIME", "EXEC"].map(|it| question(*database, &[it.as_bytes()]));
            let [multi, time, exec] = others;
            all.extend([multi, (*database, args.clone()), time, exec]);
        }
        let pairs = self.ask(&all)?.into_iter().skip(3).step_by(4).map(|pair| {
            let Reply::Array(mut pair) = pair else { return None };
            let now_ms = time_ms(&pair.pop()?)?;
            Some((pair.pop()?, now_ms))
        });
        pairs.collect::<Option<_>>().ok_or_else(|| self.malformed("EXEC"))
    }

    /// When keys expire, by `PTTL`: to within a millisecond or so, in all versions.
    pub(super) fn expiries(&mut self, keys: &[(u32, &[u8])]) -> Result<Vec<Expiry>, Fatal> {
        let questions: Vec<_> = keys.iter().map(|it| question(it.0, &[b"PTTL", it.1])).collect();
        let expiries = self.ask_timed(&questions)?.into_iter().map(|(left, now_ms)| {
            Some(match Expiry::of(&left)? {
                Expiry::At(left_ms) => Expiry::At(now_ms + left_ms),
                other => other,
            })
        });
        expiries.collect::<Option<_>>().ok_or_else(|| self.malformed("PTTL"))
    }

    pub(super) fn time_ms(&mut self) -> Result<u64, Fatal> {
        time_ms(&self.call(&[b"TIME"])?).ok_or_else(|| self.malformed("TIME"))
    }

    pub(super) fn malformed(&self, command: &str) -> Fatal {
        let what = format!("cannot read the reply of {} to {command}", self.server);
        Fatal::failed(what, "it does not answer as Redis does", "check --from")
    }

    pub(super) fn refused(&self, command: &[u8], text: String) -> Fatal {
        let fix = match ErrorKind::of(&text) {
            ErrorKind::NoPermission => RIGHTS_FIX,
            // A full server takes no transaction, even of reads, unless it is paused.
            ErrorKind::OutOfMemory => "raise its maxmemory a little, or the pause will be longer",
            _ => "",
        };
        Fatal::failed(format!("{} refuses {}", self.server, command.escape_ascii()), text, fix)
    }

    /// Queues the commands. Returns for each whether a `SELECT` precedes it.
    fn send(&mut self, questions: &[Question]) -> Vec<bool> {
        let send = |(database, args): &Question| {
            let selects = std::mem::replace(&mut self.database, *database) != *database;
            if selects {
                self.connection.send(&[b"SELECT", database.to_string().as_bytes()]);
            }
            self.connection.send(&args.iter().map(Vec::as_slice).collect::<Vec<_>>());
            selects
        };
        questions.iter().map(send).collect()
    }

    fn accept(&self, command: &[u8], reply: Reply) -> Result<Reply, Fatal> {
        match reply {
            Reply::Error(text) => Err(self.refused(command, text)),
            reply => Ok(reply),
        }
    }

    fn receive(&mut self) -> Result<Reply, Fatal> {
        self.connection.receive().map_err(|error| {
            let fix = "see the log of that server. A CLIENT PAUSE must end in WRITE, or it holds \
                       up reads too";
            Fatal::failed(format!("{} does not answer", self.server), error.to_string(), fix)
        })
    }
}

impl Expiry {
    /// Reads a reply to `PEXPIRETIME` or `PTTL`.
    pub(super) const fn of(reply: &Reply) -> Option<Self> {
        match *reply {
            Reply::Integer(-2) => Some(Self::Gone),
            Reply::Integer(-1) => Some(Self::Never),
            Reply::Integer(ms @ 0..) => Some(Self::At(ms.cast_unsigned())),
            _ => None,
        }
    }
}

/// Whether an error is about the command or the server, and not about its key.
pub(super) fn is_refusal(text: &str) -> bool {
    !["WRONGTYPE", "NOGROUP", "ERR no such key"].iter().any(|it| text.starts_with(it))
}

/// The major and minor version of Redis that a server is, or stands in for.
pub(super) fn version(info: &Info) -> Option<(u32, u32)> {
    let mut numbers = info.text("redis_version")?.split('.').map(str::parse);
    Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
}

/// Whether fields of hashes can expire there: from Redis 7.4 and Valkey 9 on.
pub(super) fn has_field_times(info: &Info) -> bool {
    let valkey = info.text("valkey_version").and_then(|it| it.split('.').next()?.parse().ok());
    version(info) >= Some((7, 4)) || valkey >= Some(9)
}

/// The keys and the expiring keys of each database in `INFO keyspace`.
pub(super) fn key_counts(info: &Info) -> impl Iterator<Item = (u32, u64, u64)> {
    info.fields().filter_map(|(name, counts)| {
        let count = |name| item(counts, name)?.parse().ok();
        Some((name.strip_prefix("db")?.parse().ok()?, count("keys")?, count("expires")?))
    })
}

/// The value of an item in a field of `INFO` like `keys=2,expires=1`.
pub(super) fn item<'a>(items: &'a str, name: &str) -> Option<&'a str> {
    items.split(',').find_map(|it| it.strip_prefix(name)?.strip_prefix('='))
}

pub(super) fn list(reply: &Reply) -> Option<&[Reply]> {
    if let Reply::Array(items) = reply { Some(items) } else { None }
}

/// The text of a status; empty for any other reply.
pub(super) fn status(reply: &Reply) -> &str {
    match reply {
        Reply::Status(text) => text,
        Reply::OwnedStatus(text) => text,
        _ => "",
    }
}

pub(super) fn bytes(reply: &Reply) -> Option<&[u8]> {
    if let Reply::Bulk(bytes) = reply { Some(bytes) } else { None }
}

pub(super) fn integer(reply: &Reply) -> Option<i64> {
    if let Reply::Integer(number) = reply { Some(*number) } else { parse_integer(bytes(reply)?) }
}

/// The value of a name in a list of names and values.
pub(super) fn field<'a>(reply: &'a Reply, name: &str) -> Option<&'a Reply> {
    let mut pairs = list(reply)?.chunks_exact(2);
    pairs.find(|pair| bytes(&pair[0]) == Some(name.as_bytes())).map(|pair| &pair[1])
}
