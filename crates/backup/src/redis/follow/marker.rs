//! What the cluster knows about the import that follows, and the transactions that change it.
//!
//! Invariant: the keys of the cluster are those that the source had at the offset in the marker.
//! Every write is in a transaction that watches the marker, so it takes effect once and in order,
//! whatever is sent again or arrives late.

use std::collections::BTreeSet;
use std::io;

use coracle_dial::Connection;
use coracle_dial::error_kind::ErrorKind;
use coracle_engine::Reply;
use coracle_net::resp::{Limits, RequestParser, encode_request};
use coracle_setup::fatal::Fatal;
use coracle_text::one_line;
use serde::{Deserialize, Serialize};

use crate::DatabaseMap;
use crate::cluster::is_transient;
use crate::load::hold::Hold;
use crate::load::link::{require_loader, unexpected};

/// A key of the source.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Key {
    pub(super) database: u32,
    pub(super) name: Vec<u8>,
}

impl Key {
    pub(super) fn new(database: u32, name: &[u8]) -> Self {
        Self { database, name: name.to_vec() }
    }

    /// As a member of a set.
    pub(super) fn encode(&self) -> Vec<u8> {
        [&self.database.to_be_bytes()[..], &self.name].concat()
    }

    pub(super) fn decode(member: &[u8]) -> Option<Self> {
        let (database, name) = member.split_first_chunk()?;
        Some(Self::new(u32::from_be_bytes(*database), name))
    }
}

/// The keys of one import in database 0. The cut-over deletes them.
pub(super) struct Names {
    pub(super) marker: Vec<u8>,
    /// The set of streams with consumer groups, whose state the cut-over copies.
    pub(super) to_copy: Vec<u8>,
}

impl Names {
    pub(super) fn of(hold: &Hold<'_>) -> Self {
        let name = |end| format!("coracle-follow:{{{}}}:{end}", hold.loading.started_ms).into();
        Self { marker: name("marker"), to_copy: name("copy") }
    }

    /// The command `name` on both.
    pub(super) fn command<'a>(&'a self, name: &'a [u8]) -> [&'a [u8]; 3] {
        [name, &self.marker, &self.to_copy]
    }
}

/// A place between two writes of the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Position {
    pub(super) offset: u64,
    /// The database that is selected there.
    pub(super) database: u32,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Marker {
    /// The replication id of the source.
    pub(super) id: String,
    pub(super) offset: u64,
    /// The database that the source's writes have selected there.
    pub(super) database: u32,
    /// The writes that were replayed. It stays the same while the source only sends pings.
    pub(super) writes: u64,
    pub(super) databases: DatabaseMap,
    /// The source has sent times to live, and not Unix times.
    pub(super) has_relative_times: bool,
    /// Whether [`Names::to_copy`] has ever had a member.
    pub(super) has_keys_to_copy: bool,
    pub(super) stage: Stage,
    /// The keys of all writes before this were compared. `None` while all keys have to be.
    pub(super) compared: Option<Position>,
    /// The rounds of comparisons without a difference, which show that there is progress.
    pub(super) rounds: u64,
    /// How often a key has differed, and was copied.
    pub(super) differences: u64,
    /// The replicas that the source has had since its last write.
    pub(super) replicas: BTreeSet<String>,
    /// Some large keys that were compared only where they were written.
    #[serde(skip)]
    pub(super) large_keys: Vec<Key>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Stage {
    #[default]
    Following,
    /// A cut-over has found the data equal, and nothing more is replayed.
    Sealed,
}

impl Marker {
    pub(super) const fn position(&self) -> Position {
        Position { offset: self.offset, database: self.database }
    }

    pub(super) fn is_compared(&self) -> bool {
        self.compared.is_some_and(|it| it.offset >= self.offset)
    }

    /// A line of JSON, and then each key behind its length.
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = serde_json::to_vec(self).expect("plain fields become JSON");
        out.push(b'\n');
        for member in self.large_keys.iter().map(Key::encode) {
            out.extend((member.len() as u32).to_be_bytes());
            out.extend(member);
        }
        out
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (json, rest) = bytes.split_at(bytes.iter().position(|&it| it == b'\n')?);
        let (mut marker, mut rest) = (serde_json::from_slice::<Self>(json).ok()?, &rest[1..]);
        while let Some((len, tail)) = rest.split_first_chunk() {
            let (member, tail) = tail.split_at_checked(u32::from_be_bytes(*len) as usize)?;
            marker.large_keys.push(Key::decode(member)?);
            rest = tail;
        }
        Some(marker)
    }

    /// `None` while the dump is being loaded, and at the end of a cut-over.
    pub(super) fn read(hold: &Hold<'_>) -> Result<Option<Self>, Fatal> {
        Self::of(hold.link()?.call(0, &[b"GET", &Names::of(hold).marker])?)
    }

    pub(super) fn of(reply: Reply) -> Result<Option<Self>, Fatal> {
        const WHAT: &str = "cannot read how far the import is";
        match reply {
            Reply::Null => Ok(None),
            Reply::Bulk(bytes) => Self::decode(&bytes).map(Some).ok_or_else(|| {
                Fatal::failed(WHAT, "its marker has another form", "use the version that began it")
            }),
            other => Err(unexpected(WHAT, other)),
        }
    }
}

/// The encoded commands of a transaction, which begins in database 0.
#[derive(Default, PartialEq, Eq)]
pub(super) struct Commands {
    bytes: Vec<u8>,
    starts: Vec<usize>,
    database: u32,
    pub(super) selects: usize,
}

impl Commands {
    pub(super) fn push(&mut self, database: u32, args: &[&[u8]]) {
        self.begin(database);
        encode_request(args, &mut self.bytes);
    }

    pub(super) fn push_encoded(&mut self, database: u32, command: &[u8]) {
        self.begin(database);
        self.bytes.extend_from_slice(command);
    }

    /// Adds `SADD` or `SREM`, unless there are no keys.
    pub(super) fn push_members<'a>(
        &mut self,
        command: [&[u8]; 2],
        keys: impl IntoIterator<Item = &'a Key>,
    ) {
        let members: Vec<_> = keys.into_iter().map(Key::encode).collect();
        if !members.is_empty() {
            self.push(
                0,
                &Vec::from_iter(command.into_iter().chain(members.iter().map(|it| &**it))),
            );
        }
    }

    pub(super) const fn count(&self) -> usize {
        self.starts.len()
    }

    pub(super) const fn size_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// The first error among the replies, with the start of its command.
    pub(super) fn first_error(&self, replies: &[Reply]) -> Option<(String, String)> {
        replies.iter().zip(&self.starts).find_map(|(reply, &start)| {
            let Reply::Error(text) = reply else { return None };
            let (command, mut ranges) = (&self.bytes[start..], Vec::new());
            let _ = RequestParser::new(NO_LIMITS).parse(command, &mut ranges);
            let args: Vec<_> = ranges.into_iter().map(|range| &command[range]).collect();
            Some((shown(&args), text.clone()))
        })
    }

    fn begin(&mut self, database: u32) {
        if std::mem::replace(&mut self.database, database) != database {
            self.starts.push(self.bytes.len());
            encode_request(&[b"SELECT", database.to_string().as_bytes()], &mut self.bytes);
            self.selects += 1;
        }
        self.starts.push(self.bytes.len());
    }
}

/// For commands that a server has accepted.
pub(super) const NO_LIMITS: Limits = Limits {
    args_max: i32::MAX as usize,
    bulk_bytes_max: i32::MAX as usize,
    command_bytes_max: i32::MAX as usize,
    ..Limits::DEFAULT
};

/// Names a command by its first two words. The others may be values, which belong in no log.
pub(super) fn shown(args: &[&[u8]]) -> String {
    const WORD_BYTES_MAX: usize = 100;
    let words = args.iter().take(2).map(|it| one_line(&it[..it.len().min(WORD_BYTES_MAX)]));
    words.collect::<Vec<_>>().join(" ")
}

/// The outcome of one attempt at a transaction.
pub(super) enum Attempt {
    /// With the reply to each command.
    Committed(Vec<Reply>),
    /// Nothing was sent, because the cluster has this marker.
    Moved(Marker),
    /// The cluster does not take these commands together.
    Refused(String),
    /// It may have been committed, or may be later.
    Unknown(Fatal),
}

/// The connection on which a loader sends its transactions.
pub(super) struct Transactions<'a> {
    pub(super) hold: &'a Hold<'a>,
    pub(super) names: Names,
    connection: Option<Connection>,
}

impl<'a> Transactions<'a> {
    pub(super) fn new(hold: &'a Hold<'a>) -> Self {
        Self { hold, names: Names::of(hold), connection: None }
    }

    /// Commits the commands, if the marker `is_expected` and stays as it is until then.
    pub(super) fn attempt(
        &mut self,
        is_expected: impl FnOnce(&Marker) -> bool,
        commands: &Commands,
    ) -> Result<Attempt, Fatal> {
        // After any other outcome than a commit, the next attempt goes to another node.
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.hold.link()?.into_connection()?,
        };
        let found = match self.begin(&mut connection) {
            Ok(Reply::Error(text)) => return self.judge(text.clone(), text),
            Ok(reply) => Marker::of(reply)?,
            Err(error) => return Ok(lost(&error)),
        };
        let Some(found) = found else {
            self.require_hold()?;
            return Err(Fatal::failed("the marker of the import is gone", "", "run it again"));
        };
        if !is_expected(&found) {
            return Ok(Attempt::Moved(found));
        }
        connection.send_encoded(&commands.bytes);
        connection.send(&[b"EXEC"]);
        let replies = (0..=commands.count()).map(|_| connection.receive());
        let mut replies = match replies.collect::<io::Result<Vec<_>>>() {
            Ok(replies) => replies,
            Err(error) => return Ok(lost(&error)),
        };
        match (replies.pop(), commands.first_error(&replies)) {
            (Some(Reply::Array(replies)), None) => {
                self.connection = Some(connection);
                Ok(Attempt::Committed(replies))
            }
            (_, Some((command, text))) => self.judge(format!("{command}: {text}"), text),
            (Some(Reply::Error(text)), None) => self.judge(text.clone(), text),
            _ => {
                Ok(Attempt::Unknown(Fatal::failed("another import writes to the cluster", "", "")))
            }
        }
    }

    /// Opens a transaction. Returns the marker, or the first error.
    fn begin(&self, connection: &mut Connection) -> io::Result<Reply> {
        let watch: [&[u8]; 2] = match is_planted!("retry-lacks-watch") {
            true => [b"SELECT", b"0"],
            false => [b"WATCH", &self.names.marker],
        };
        // The commands wait for these replies: after a refused `MULTI` each would be executed.
        for args in
            [&[&b"SELECT"[..], b"0"][..], &watch, &[b"GET", &self.names.marker], &[b"MULTI"]]
        {
            connection.send(args);
        }
        let mut replies = (0..4).map(|_| connection.receive()).collect::<io::Result<Vec<_>>>()?;
        let error = replies.iter().position(|it| matches!(it, Reply::Error(_)));
        Ok(replies.swap_remove(error.unwrap_or(2)))
    }

    fn judge(&self, cause: String, text: String) -> Result<Attempt, Fatal> {
        match ErrorKind::of(&text) {
            // A node that is behind says that too.
            ErrorKind::Loading => self.require_hold()?,
            ErrorKind::OutOfMemory => {}
            _ if is_transient(&text) => {}
            _ => return Ok(Attempt::Refused(cause)),
        }
        Ok(Attempt::Unknown(unexpected("the cluster takes no writes", Reply::Error(text))))
    }

    fn require_hold(&self) -> Result<(), Fatal> {
        let newest = self.hold.cluster.newest_configuration()?;
        require_loader(&newest, Some(self.hold.loading.loader))
    }
}

fn lost(error: &io::Error) -> Attempt {
    Attempt::Unknown(crate::cluster::does_not_serve(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_marker_keeps_keys_of_any_bytes() {
        let large_keys = vec![Key::new(0, b""), Key::new(15, b"\n\xff\0")];
        let id = "two\nlines".into();
        let databases = DatabaseMap::new(&[0, 3], &[(0, 100)]).unwrap();
        let marker = Marker { offset: u64::MAX, id, large_keys, databases, ..Marker::default() };
        let bytes = marker.encode();
        assert_eq!(Marker::decode(&bytes), Some(marker));
        assert_eq!(Marker::decode(&bytes[..bytes.len() - 1]), None);
    }
}
