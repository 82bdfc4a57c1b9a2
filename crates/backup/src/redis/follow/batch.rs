//! Turns what a primary sends its replicas into commands for the cluster.
//!
//! A primary sends the effects of scripts and of random and blocking commands, and a `DEL` for each
//! key that expires. So most commands pass unchanged.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use coracle_engine::Database;
use coracle_engine::command::{FIELD_TIME_MS_MAX, lookup, parse_integer};
use coracle_rdb::payload;

use super::extent::{Extent, changed_keys, is, stream_options};
use super::marker::{Commands, Key, Marker, shown};
use crate::load::the_databases;

static LATEST_FIELD_TIME: LazyLock<String> = LazyLock::new(|| FIELD_TIME_MS_MAX.to_string());

/// A change to the set of streams whose groups the cut-over copies.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Note {
    Add(Key),
    Remove(Key),
    /// The second key takes the place of the first, or is a copy of it.
    Carry(Key, Key),
}

/// The writes of one transaction.
pub(super) struct Batch {
    /// The marker behind them.
    pub(super) next: Marker,
    pub(super) commands: Commands,
    /// The commands are no writes of the source, but mend keys that differ.
    pub(super) has_mends: bool,
    /// What they change, and so has to be compared.
    pub(super) changed: Vec<(Key, Extent)>,
    pub(super) notes: Vec<Note>,
    /// The keys whose expiry the source has to tell. Redis 6.2 sends times to live, which would
    /// begin again whenever they are replayed.
    pub(super) untimed: BTreeSet<Key>,
    pub(super) changes_libraries: bool,
}

/// Why a command cannot be replayed.
type Refusal = String;

impl Batch {
    pub(super) fn behind(marker: &Marker) -> Self {
        Self {
            next: marker.clone(),
            commands: Commands::default(),
            has_mends: false,
            changed: Vec::new(),
            notes: Vec::new(),
            untimed: BTreeSet::new(),
            changes_libraries: false,
        }
    }

    /// Takes the next command of the source, as words and as it was sent.
    pub(super) fn add(&mut self, args: &[&[u8]], encoded: &[u8]) -> Result<(), Refusal> {
        self.translate(args, encoded).map_err(|why| format!("{}: {why}", shown(args)))?;
        self.next.offset += encoded.len() as u64;
        Ok(())
    }

    /// The number that a database has in the cluster; `None` if it is left out.
    pub(super) fn target(&self, database: u32) -> Result<Option<u32>, Refusal> {
        match self.next.databases.number(database).map_err(|fatal| fatal.cause)? {
            Some(number) if Database::numbered(number).is_none() => {
                Err(format!("it is for database {number}, and {}", the_databases()))
            }
            number => Ok(number),
        }
    }

    fn translate(&mut self, args: &[&[u8]], encoded: &[u8]) -> Result<(), Refusal> {
        let name = args[0].to_ascii_lowercase();
        match (&name[..], &args[1..]) {
            (b"select", [number]) => self.next.database = database(number)?,
            // The cluster has no clients yet, so a transaction need not stay whole. `PFCOUNT` only
            // caches its result.
            (b"ping" | b"replconf" | b"multi" | b"exec" | b"script" | b"pfcount", _)
            | (b"publish" | b"spublish", _) => {}
            (b"function", _) => {
                self.changes_libraries = true;
                self.next.writes += 1;
            }
            (b"flushall", _) => return Err("a flush would remove the marker too".into()),
            (b"swapdb", [first, second]) => {
                if self.target(database(first)?)?.or(self.target(database(second)?)?).is_some() {
                    return Err("Coracle cannot swap databases".into());
                }
            }
            (b"move" | b"copy", _) => self.add_move_or_copy(&name, args)?,
            _ => {
                if let Some(target) = self.target(self.next.database)? {
                    self.add_write(target, &name, args, encoded)?;
                    self.next.writes += 1;
                }
            }
        }
        Ok(())
    }

    fn add_write(
        &mut self,
        target: u32,
        name: &[u8],
        args: &[&[u8]],
        encoded: &[u8],
    ) -> Result<(), Refusal> {
        let spec = match lookup(name) {
            _ if name == b"flushdb" => return Err("a flush is no part of a transaction".into()),
            _ if name.starts_with(b"eval") => {
                return Err("the server sends a script, and not its writes; set \
                            lua-replicate-commands yes"
                    .into());
            }
            spec => spec.ok_or("Coracle lacks this command")?,
        };
        let (database, changed) = (self.next.database, &mut self.changed);
        changed_keys(spec, args, &mut |key, extent| {
            changed.push((Key::new(database, key), extent));
        })?;
        self.take_notes(name, args);
        match self.rewritten(name, args)? {
            None => self.commands.push_encoded(target, encoded),
            Some(args) if args.is_empty() => {}
            Some(args) => self.commands.push(target, &args),
        }
        Ok(())
    }

    /// Notes the streams that may have consumer groups. A replica lacks some of their state.
    fn take_notes(&mut self, name: &[u8], args: &[&[u8]]) {
        let key = |name: &[u8]| Key::new(self.next.database, name);
        let note = match (name, &args[1..]) {
            (b"del" | b"unlink", keys) if self.next.has_keys_to_copy => {
                return self.notes.extend(keys.iter().map(|it| Note::Remove(key(it))));
            }
            (b"rename" | b"renamenx", [from, to]) => return self.carry(key(from), key(to)),
            (b"xgroup", [verb, stream, ..]) if is(verb, "create") => key(stream),
            (b"restore", [stream, _, value, ..]) if payload::is_stream(value) => key(stream),
            _ => return,
        };
        self.next.has_keys_to_copy = true;
        self.notes.push(Note::Add(note));
    }

    fn carry(&mut self, from: Key, to: Key) {
        self.untimed.extend(self.next.has_relative_times.then(|| to.clone()));
        self.notes.extend(self.next.has_keys_to_copy.then_some(Note::Carry(from, to)));
    }

    /// The words to send in place of a command, if it cannot pass as it is. They may be none.
    fn rewritten<'a>(
        &mut self,
        name: &[u8],
        args: &[&'a [u8]],
    ) -> Result<Option<Vec<&'a [u8]>>, Refusal> {
        let without_option = |at: usize| [&args[..at], &args[at + 2..]].concat();
        let is_relative = |word: &&[u8]| is(word, "ex") || is(word, "px");
        let timeless = match (name, &args[1..]) {
            (b"set", [_, _, options @ .., _]) => match options.iter().position(is_relative) {
                Some(at) => without_option(3 + at),
                None => return Ok(None),
            },
            (b"setex" | b"psetex", &[key, _, value]) => vec![b"SET", key, value],
            (b"expire" | b"pexpire", [_, ..]) => Vec::new(),
            (b"restore", &[key, ttl, value, ref options @ ..])
                if ttl != b"0" && !options.iter().any(|it| is(it, "absttl")) =>
            {
                [&[args[0], key, b"0", value], options].concat()
            }
            // A primary makes approximate trimming exact, and leaves `LIMIT` in, which its replicas
            // ignore and which is an error from a client.
            (b"xadd" | b"xtrim", [_, rest @ ..]) => {
                let is_limit = |&at: &usize| at + 1 < rest.len() && is(rest[at], "limit");
                return Ok(stream_options(rest).find(is_limit).map(|at| without_option(2 + at)));
            }
            (b"hpexpireat", [_, _, ..]) => return Ok(with_field_time_cut(args, 2)),
            // No known server sends these.
            (b"getex" | b"hexpire" | b"hpexpire" | b"hgetex", _) => return Err(relative()),
            (b"hsetex", [_, rest @ ..]) => {
                let mut options = rest.iter().take_while(|it| !is(it, "fields"));
                if options.clone().any(is_relative) {
                    return Err(relative());
                }
                let time = options.position(|it| is(it, "pxat"));
                return Ok(time.and_then(|at| with_field_time_cut(args, 3 + at)));
            }
            (b"msetex", [count, rest @ ..]) => {
                let count = parse_integer(count).and_then(|it| usize::try_from(it).ok());
                let mut options = rest.iter().skip(count.unwrap_or(0).saturating_mul(2));
                return if options.any(is_relative) { Err(relative()) } else { Ok(None) };
            }
            _ => return Ok(None),
        };
        self.next.has_relative_times = true;
        self.untimed.insert(Key::new(self.next.database, args[1]));
        Ok(Some(timeless))
    }

    /// These name a second database, which may have another number in the cluster.
    fn add_move_or_copy(&mut self, name: &[u8], args: &[&[u8]]) -> Result<(), Refusal> {
        let here = self.next.database;
        let (from, to, at) = match (name, &args[1..]) {
            (b"move", &[key, _, ..]) => (key, key, Some(2)),
            (_, &[from, to, ref options @ ..]) => {
                (from, to, options.windows(2).rposition(|it| is(it[0], "db")).map(|at| 4 + at))
            }
            _ => return Err("it lacks arguments".into()),
        };
        let there = at.map_or(Ok(here), |at| database(args[at]))?;
        match (self.target(here)?, self.target(there)?) {
            (Some(target), Some(other)) => {
                let (number, mut args) = (other.to_string(), args.to_vec());
                at.inspect(|&at| args[at] = number.as_bytes());
                self.commands.push(target, &args);
                self.changed.push((Key::new(there, to), Extent::Whole));
                self.carry(Key::new(here, from), Key::new(there, to));
            }
            (Some(target), None) if name == b"move" => self.commands.push(target, &[b"DEL", from]),
            (None, Some(_)) => return Err("it is from a database that --db leaves out".into()),
            (_, None) => return Ok(()),
        }
        self.changed.extend((name == b"move").then(|| (Key::new(here, from), Extent::Whole)));
        self.next.writes += 1;
        Ok(())
    }
}

/// The command with the latest time that Coracle stores, if that at `position` is later. Valkey
/// takes such times.
fn with_field_time_cut<'a>(args: &[&'a [u8]], position: usize) -> Option<Vec<&'a [u8]>> {
    parse_integer(args.get(position)?).filter(|&it| it > FIELD_TIME_MS_MAX.cast_signed())?;
    Some([&args[..position], &[LATEST_FIELD_TIME.as_bytes()], &args[position + 1..]].concat())
}

fn database(text: &[u8]) -> Result<u32, Refusal> {
    parse_integer(text).and_then(|it| it.try_into().ok()).ok_or_else(|| "no database".into())
}

fn relative() -> Refusal {
    "it has a time to live, which would begin again".into()
}

#[cfg(test)]
mod tests {
    use coracle_net::resp::encode_request;

    use super::*;
    use crate::DatabaseMap;

    fn words(line: &str) -> Vec<&[u8]> {
        line.split(' ').map(str::as_bytes).collect()
    }

    /// Databases 0 and 1 are read, and 1 becomes 100.
    fn batch_of(lines: &str) -> Result<Batch, Refusal> {
        let databases = DatabaseMap::new(&[0, 1], &[(1, 100)]).unwrap();
        let mut batch = Batch::behind(&Marker { databases, ..Marker::default() });
        for args in lines.split("; ").map(words) {
            let mut encoded = Vec::new();
            encode_request(&args, &mut encoded);
            batch.add(&args, &encoded)?;
        }
        Ok(batch)
    }

    #[test]
    fn commands_are_passed_dropped_or_rewritten() {
        type Sent<'a> = &'a [(u32, &'a str)];
        let cases: &[(&str, Sent<'_>, usize)] = &[
            ("MULTI; INCR a; PUBLISH c m; EXEC; PING; REPLCONF GETACK *", &[(0, "INCR a")], 0),
            ("SELECT 1; SET px px; SELECT 2; SET b 1; FLUSHDB", &[(100, "SET px px")], 0),
            (
                "SET a v PXAT 5; SET b px KEEPTTL",
                &[(0, "SET a v PXAT 5"), (0, "SET b px KEEPTTL")],
                0,
            ),
            ("SET a v PX 5 NX; setex b 5 v; EXPIRE c 5", &[(0, "SET a v NX"), (0, "SET b v")], 3),
            ("PEXPIRE a 5; RENAME a b", &[(0, "RENAME a b")], 2),
            ("RESTORE a 5 x REPLACE", &[(0, "RESTORE a 0 x REPLACE")], 1),
            ("RESTORE a 5 x ABSTTL", &[(0, "RESTORE a 5 x ABSTTL")], 0),
            ("XADD s MAXLEN = 9 LIMIT 5 1-1 f v", &[(0, "XADD s MAXLEN = 9 1-1 f v")], 0),
            ("XADD s MINID 9 1-1 limit 5", &[(0, "XADD s MINID 9 1-1 limit 5")], 0),
            (
                "HPEXPIREAT h 70368744177664 FIELDS 1 f; HSETEX h PXAT 99999999999999 FIELDS 1 f v",
                &[
                    (0, "HPEXPIREAT h 70368744177663 FIELDS 1 f"),
                    (0, "HSETEX h PXAT 70368744177663 FIELDS 1 f v"),
                ],
                0,
            ),
            ("MOVE a 1; COPY a db DB 1", &[(0, "MOVE a 100"), (0, "COPY a db DB 100")], 0),
            ("MOVE a 2; COPY a b DB 2; SWAPDB 2 3", &[(0, "DEL a")], 0),
        ];
        for &(lines, want, untimed) in cases {
            let (batch, mut commands) = (batch_of(lines).unwrap(), Commands::default());
            want.iter().for_each(|&(database, line)| commands.push(database, &words(line)));
            assert!(batch.commands == commands, "{lines}");
            assert_eq!(batch.untimed.len(), untimed, "{lines}");
        }
    }

    #[test]
    fn what_cannot_be_replayed_is_named() {
        let cases = [
            ("FLUSHALL", "FLUSHALL: a flush"),
            ("flushdb async", "flushdb async: a flush"),
            ("SWAPDB 1 2", "SWAPDB 1: Coracle cannot swap"),
            ("JSON.SET doc $ secret", "JSON.SET doc: Coracle lacks"),
            ("EVALSHA abc 0", "EVALSHA abc: the server sends a script"),
            ("SELECT 2; MOVE a 0", "MOVE a: it is from a database"),
            ("HSETEX h EX 5 FIELDS 1 f v", "HSETEX h: it has a time to live"),
            ("MSETEX 1 a ex PX 5", "MSETEX 1: it has a time to live"),
        ];
        for (lines, want) in cases {
            let refusal = batch_of(lines).err().unwrap();
            assert!(refusal.starts_with(want), "{refusal}");
        }
        assert!(batch_of("HSETEX h PXAT 5 FIELDS 1 ex px; MSETEX 1 a ex PXAT 5").is_ok());
    }

    #[test]
    fn streams_with_groups_are_noted_under_their_current_names() {
        let batch = batch_of("DEL x; XGROUP CREATE s g $; RENAME s t; MOVE t 1; DEL u").unwrap();
        let key = |database, name: &str| Key::new(database, name.as_bytes());
        let want = [
            Note::Add(key(0, "s")),
            Note::Carry(key(0, "s"), key(0, "t")),
            Note::Carry(key(0, "t"), key(1, "t")),
            Note::Remove(key(0, "u")),
        ];
        assert_eq!(batch.notes, want);
    }
}
