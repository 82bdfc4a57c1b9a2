//! The commands that write records: whole keys, and collections piece by piece.
//!
//! A serving cluster never sees half a collection. It is built under a temporary name with a short
//! time to live, and then gets its own name in one step.

use std::time::Duration;

use coracle_dial::Batch;
use coracle_dial::error_kind::ErrorKind;
use coracle_engine::{Reply, SlotId};
use coracle_rdb::{Record, Value, payload};
use coracle_setup::fatal::Fatal;
use coracle_text::one_line;
use crossbeam::channel::{Receiver, RecvTimeoutError};

use super::hold::random_id;
use super::link::{Link, unexpected};
use super::merge::Existing;
use crate::LeftOut;

/// Pieces of one collection that are sent together.
pub(super) const PIECES_PER_ROUND: usize = 4;
/// The time to live of a temporary key, in milliseconds. It is renewed with each piece.
const TEMPORARY_MS: &[u8] = b"30000";
/// And so often while no piece comes.
const RENEW_INTERVAL: Duration = Duration::from_secs(5);
/// The expiry by which earlier versions marked a half copy under its real name.
const HALF_COPY_MS: i64 = 253_402_212_345_678;

/// Whose commands these are, and what happens to keys that exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    /// The loader with this id holds the cluster. Unless it `replaces` them, a command that arrives
    /// late and a second time cannot undo a later write.
    Fill { loader: u64, replaces: bool },
    /// The cluster serves.
    Copy { replaces: bool, existing: Existing },
}

/// Writes whole keys. Returns the positions of those that exist and stay.
pub(super) fn write_keys(
    link: &mut Link<'_>,
    mode: Mode,
    records: &[Record],
) -> Result<Vec<usize>, Fatal> {
    let replies = match mode {
        Mode::Fill { replaces, .. } => {
            let mut batch = Batch::default();
            for it in records {
                // The anchor of an earlier attempt would stay.
                command(it, replaces || !it.is_last, |args| batch.push(it.database, args));
            }
            link.execute(&batch)
        }
        Mode::Copy { replaces, .. } => link.execute_once(|writes| {
            for record in records {
                command(record, replaces, |args| writes.push(record.database, args));
            }
        }),
    };
    let mut existing = Vec::new();
    for (position, reply) in replies?.into_iter().enumerate() {
        match reply {
            Reply::Status(_) => {}
            // In a cluster that is loading, it is of an earlier attempt.
            reply if says_it_exists(&reply) => {
                existing.extend(matches!(mode, Mode::Copy { .. }).then_some(position));
            }
            other => return Err(cannot_write(&records[position], other)),
        }
    }
    Ok(existing)
}

/// Writes the collection that begins with `first`. If it is left out, some of `rest` may be unread;
/// if that is because it exists, all is, and `first` is unchanged.
pub(super) fn write_collection(
    link: &mut Link<'_>,
    mode: Mode,
    first: &mut Record,
    rest: &mut Rest<'_>,
) -> Result<Option<LeftOut>, Fatal> {
    if let Mode::Copy { replaces: false, .. } = mode {
        match link.call(first.database, &[b"PEXPIRETIME", &first.key])? {
            Reply::Integer(-2) => {}
            Reply::Integer(HALF_COPY_MS) => return Ok(Some(LeftOut::HalfCopy)),
            Reply::Integer(_) => return Ok(Some(LeftOut::Exists)),
            other => return Err(cannot_write(first, other)),
        }
    }
    let (anchor, first) = (add_anchor(first), &*first);
    let end = |link: &mut Link<'_>, key| remove_anchor(link, first, key, anchor.as_deref());
    let Mode::Copy { replaces, .. } = mode else {
        write_keys(link, mode, std::slice::from_ref(first))?;
        append(link, first, None, rest)?;
        return end(link, &first.key).map(|()| None);
    };
    let temporary = begin_temporary(link, first)?;
    let outcome = append(link, first, Some(&temporary), rest)
        .and_then(|()| end(link, &temporary))
        .and_then(|()| rename(link, &temporary, first, replaces));
    if outcome != Ok(None) {
        // If this fails too, it expires.
        let _ = link.without_retries(|link| link.call(first.database, &[b"DEL", &temporary]));
    }
    outcome
}

/// Adds a field that does not expire to the first piece of a hash whose fields do, and returns its
/// name. Without it, the key could be gone before the pieces with its lasting fields arrive.
fn add_anchor(first: &mut Record) -> Option<Vec<u8>> {
    let Value::Hash(fields, field_times) = &mut first.value else {
        return None;
    };
    let name = (!field_times.is_empty()).then(|| format!("coracle-restore:{:x}", random_id()))?;
    fields.push((name.clone().into(), Vec::new()));
    field_times.push(0);
    Some(name.into())
}

fn remove_anchor(
    link: &mut Link<'_>,
    first: &Record,
    key: &[u8],
    anchor: Option<&[u8]>,
) -> Result<(), Fatal> {
    let Some(anchor) = anchor else { return Ok(()) };
    match link.call(first.database, &[b"HDEL", key, anchor])? {
        Reply::Integer(_) => Ok(()),
        other => Err(cannot_write(first, other)),
    }
}

/// The pieces of a collection behind its first.
pub(super) struct Rest<'a> {
    pub(super) pieces: &'a Receiver<Record>,
    /// The [`size`] of those that were taken.
    pub(super) bytes: u64,
    pub(super) is_over: bool,
}

impl Rest<'_> {
    /// The next piece, unless it takes longer than `timeout`.
    pub(super) fn next(&mut self, timeout: Duration) -> Result<Option<Record>, Fatal> {
        match self.pieces.recv_timeout(timeout) {
            Ok(piece) => {
                (self.bytes, self.is_over) = (self.bytes + size(&piece), piece.is_last);
                Ok(Some(piece))
            }
            Err(RecvTimeoutError::Timeout) => Ok(None),
            Err(RecvTimeoutError::Disconnected) => Err(cut_short()),
        }
    }
}

/// Writes the first piece under a new name in the slot of its key, and returns that name.
fn begin_temporary(link: &mut Link<'_>, first: &Record) -> Result<Vec<u8>, Fatal> {
    let (own, payload) =
        (format!("coracle-restore:{:x}:", random_id()), payload::encode(&first.value));
    let mut reply = Reply::Null;
    // The first matches no pattern of the application. The second is for a user who is limited to
    // such patterns.
    for base in [own.as_bytes(), &[&first.key, &b":"[..], own.as_bytes()].concat()] {
        let name = in_slot_of(&first.key, base);
        reply = link.call(first.database, &[b"RESTORE", &name, TEMPORARY_MS, &payload])?;
        match &reply {
            Reply::Error(text) if ErrorKind::of(text) == ErrorKind::NoPermission => {}
            // It exists if the command was sent twice.
            reply if *reply == Reply::OK || says_it_exists(reply) => return Ok(name),
            _ => break,
        }
    }
    Err(cannot_write(first, reply))
}

/// `base` and a number.
fn in_slot_of(key: &[u8], base: &[u8]) -> Vec<u8> {
    let slot = SlotId::of_key(key);
    let mut names = (0u64..).map(|number| [base, number.to_string().as_bytes()].concat());
    names.find(|name| SlotId::of_key(name) == slot).expect("numbers reach every slot")
}

/// Sends the pieces after the first, to the key itself or to its temporary name.
fn append(
    link: &mut Link<'_>,
    first: &Record,
    temporary: Option<&[u8]>,
    rest: &mut Rest<'_>,
) -> Result<(), Fatal> {
    let (key, mut position) = (temporary.unwrap_or(&first.key), element_count(&first.value));
    while !rest.is_over {
        let (mut pieces, mut timeout) = (Vec::new(), RENEW_INTERVAL);
        while pieces.len() < PIECES_PER_ROUND
            && !rest.is_over
            && let Some(piece) = rest.next(std::mem::take(&mut timeout))?
        {
            pieces.push((position.to_string(), payload::encode(&piece.value)));
            position += element_count(&piece.value);
            // Those that follow have the same position, so a wrong order would not be refused.
            if matches!(&piece.value, Value::Stream(stream) if !stream.groups.is_empty()) {
                break;
            }
        }
        let batch = |pieces: &[(String, Vec<u8>)]| {
            let mut batch = Batch::default();
            for (at, payload) in pieces {
                batch.push(first.database, &[b"KV.APPEND", key, at.as_bytes(), payload]);
            }
            temporary.inspect(|key| batch.push(first.database, &[b"PEXPIRE", key, TEMPORARY_MS]));
            batch
        };
        let replies = link.without_retries(|link| link.execute(&batch(&pieces)));
        if replies.is_ok_and(|replies| replies.iter().all(|it| *it == Reply::Integer(1))) {
            continue;
        }
        // A retry of several could change their order.
        for piece in pieces.chunks(1) {
            for reply in link.execute(&batch(piece))? {
                match reply {
                    Reply::Integer(0) if temporary.is_some() => return Err(vanished(first)),
                    // 0 if the key has expired meanwhile. Any other loss fails the comparison.
                    Reply::Integer(_) => {}
                    other => return Err(cannot_write(first, other)),
                }
            }
        }
    }
    Ok(())
}

fn rename(
    link: &mut Link<'_>,
    temporary: &[u8],
    record: &Record,
    replaces: bool,
) -> Result<Option<LeftOut>, Fatal> {
    let at = record.expires_at_ms.map(|at| at.to_string());
    let mut args: Vec<&[u8]> = vec![b"KV.RENAME", temporary, &record.key];
    args.extend((!replaces).then_some(&b"NX"[..]));
    args.extend(at.iter().flat_map(|at| [b"PXAT", at.as_bytes()]));
    match link.execute_once(|writes| writes.push(record.database, &args))?.swap_remove(0) {
        Reply::Integer(1) => Ok(None),
        Reply::Integer(_) => Ok(Some(LeftOut::Appeared)),
        Reply::Error(text)
            if !record.value.field_times().is_empty() && text == "ERR no such key" =>
        {
            Ok(Some(LeftOut::Expired))
        }
        other => Err(cannot_write(record, other)),
    }
}

/// Gives `take` the command that writes a whole value, or the first piece of one.
fn command(record: &Record, replaces: bool, take: impl FnOnce(&[&[u8]])) {
    let (key, at) = (&record.key[..], record.expires_at_ms.map(|at| at.to_string()));
    match (&record.value, at.as_ref().map(String::as_bytes)) {
        (Value::String(value), None) => {
            take(&[b"SET", key, value, b"NX"][..4 - usize::from(replaces)]);
        }
        (Value::String(value), Some(at)) => {
            take(&[b"SET", key, value, b"PXAT", at, b"NX"][..6 - usize::from(replaces)]);
        }
        (_, at) => {
            let payload = payload::encode(&record.value);
            let args = [b"RESTORE", key, at.unwrap_or(b"0"), &payload, b"ABSTTL", b"REPLACE"];
            take(&args[..5 + usize::from(replaces)]);
        }
    }
}

/// The bytes of a record's elements, and for the first piece those of its key.
pub(super) fn size(record: &Record) -> u64 {
    let pairs = |pairs: &[(Vec<u8>, Vec<u8>)]| pairs.iter().map(|it| it.0.len() + it.1.len()).sum();
    let value: usize = match &record.value {
        Value::String(bytes) => bytes.len(),
        Value::List(items) | Value::Set(items) => items.iter().map(Vec::len).sum(),
        Value::SortedSet(members) => members.iter().map(|it| it.0.len() + size_of::<f64>()).sum(),
        Value::Hash(fields, _) => pairs(fields),
        Value::Stream(stream) => stream.entries.iter().map(|it| pairs(&it.fields)).sum(),
    };
    (value + if record.is_first { record.key.len() } else { 0 }) as u64
}

/// Names a key in an error.
pub(crate) fn named(database: u32, key: &[u8]) -> String {
    const SHOWN_BYTES_MAX: usize = 200;
    format!("key '{}' of database {database}", one_line(&key[..key.len().min(SHOWN_BYTES_MAX)]))
}

pub(super) const fn element_count(value: &Value) -> usize {
    match value {
        Value::String(_) => 1,
        Value::List(items) | Value::Set(items) => items.len(),
        Value::SortedSet(members) => members.len(),
        Value::Hash(fields, _) => fields.len(),
        Value::Stream(stream) => stream.entries.len(),
    }
}

/// The refusals of `SET … NX`, and of `RESTORE` without `REPLACE`.
fn says_it_exists(reply: &Reply) -> bool {
    match reply {
        Reply::Error(text) => ErrorKind::of(text) == ErrorKind::BusyKey,
        reply => *reply == Reply::Null,
    }
}

pub(super) fn cannot_write(record: &Record, reply: Reply) -> Fatal {
    unexpected(format!("cannot write {}", named(record.database, &record.key)), reply)
}

fn vanished(record: &Record) -> Fatal {
    Fatal::failed(
        format!("cannot write {}", named(record.database, &record.key)),
        "its temporary copy was deleted, or has expired because nothing renewed it for 30 s",
        "run this command again",
    )
}

/// If the reader has failed, its own error is reported instead.
pub(super) fn cut_short() -> Fatal {
    Fatal::failed("cannot read the source", "it ends within a collection", "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_temporary_name_is_in_the_slot_of_its_key() {
        for key in ["", "queue", "{tag}:queue", "{}", "open{", "a{}{b}", "}{"].map(str::as_bytes) {
            for base in [&b"own:"[..], &[key, b":own:"].concat()] {
                let name = in_slot_of(key, base);
                assert!(name.starts_with(base) && SlotId::of_key(&name) == SlotId::of_key(key));
            }
        }
    }
}
