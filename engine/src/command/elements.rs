//! The elements of a collection as the arguments of an encoded `RESTORE` or `KV.APPEND`. They are
//! stored in the log, whose meaning must not depend on how a later version reads payloads.
//!
//! | type | arguments |
//! |---|---|
//! | list, set | each element |
//! | hash | each field and its value; with [`restore::FIELD_TIMES`] then its big-endian time |
//! | sorted set | each member, and its [`Score`] |
//! | stream | [`StreamPart`]s, of which the head is the first |
//!
//! A part is a tag, ids of 16 bytes and numbers of 8, big-endian, and perhaps a name. The fields
//! and values of an entry are the arguments after it.

use std::iter::Take;

use coracle_rdb::{Stream, Value};

use crate::command::encoding::{EncodedArgs, Header};
use crate::command::error::CommandError;
use crate::command::flags::restore;
use crate::command::span::Score;
use crate::command::stream_id::StreamId;
use crate::command::tiny_limits::effective;
use crate::command::{Command, VALUE_BYTES_MAX};

const HEAD: u8 = 0;
const ENTRY: u8 = 1;
const GROUP: u8 = 2;
const CONSUMER: u8 = 3;
const PENDING: u8 = 4;

/// A part of a stream. A consumer belongs to the group before it, and a pending entry to the
/// consumer before it. Times are Unix times, and -1 stands for an unknown count or time.
#[derive(Clone, Debug)]
pub(crate) enum StreamPart<'a> {
    Head { last_id: StreamId, max_deleted_id: StreamId, entries_added: i64 },
    Entry { id: StreamId, strings: Take<EncodedArgs<'a>> },
    Group { last_id: StreamId, entries_read: i64, name: &'a [u8] },
    Consumer { seen_ms: i64, active_ms: i64, name: &'a [u8] },
    Pending { id: StreamId, delivered_ms: i64, deliveries: i64 },
}

impl<'a> StreamPart<'a> {
    /// Takes the next part off the arguments; `None` if there is no well-formed one.
    pub(crate) fn take(args: &mut EncodedArgs<'a>) -> Option<Self> {
        let (&tag, mut rest) = args.next()?.split_first()?;
        let rest = &mut rest;
        Some(match tag {
            HEAD => Self::Head {
                last_id: take_id(rest)?,
                max_deleted_id: take_id(rest)?,
                entries_added: take_number(rest)?,
            },
            ENTRY => {
                let (id, pairs) = (take_id(rest)?, usize::try_from(take_number(rest)?).ok()?);
                let count = pairs.checked_mul(2).filter(|&count| count <= args.len())?;
                let strings = args.clone().take(count);
                args.take(count).for_each(drop);
                Self::Entry { id, strings }
            }
            GROUP => Self::Group {
                last_id: take_id(rest)?,
                entries_read: take_number(rest)?,
                name: rest,
            },
            CONSUMER => Self::Consumer {
                seen_ms: take_number(rest)?,
                active_ms: take_number(rest)?,
                name: rest,
            },
            PENDING => Self::Pending {
                id: take_id(rest)?,
                delivered_ms: take_number(rest)?,
                deliveries: take_number(rest)?,
            },
            _ => return None,
        })
    }
}

/// The [flags](restore) and the arguments for a collection; the error has a string's bytes.
pub(crate) fn encode(value: Value) -> Result<(u8, Vec<Vec<u8>>), Vec<u8>> {
    let has_times = value.has_expiring_fields();
    Ok(match value {
        Value::String(bytes) => return Err(bytes),
        Value::List(elements) => (restore::LIST, elements),
        Value::Set(members) => (restore::SET, members),
        Value::Hash(pairs, times) if has_times => {
            let timed = pairs.into_iter().zip(times);
            let args =
                timed.flat_map(|((field, value), at)| [field, value, at.to_be_bytes().into()]);
            (restore::HASH | restore::FIELD_TIMES, args.collect())
        }
        Value::Hash(pairs, _) => {
            (restore::HASH, pairs.into_iter().flat_map(<[_; 2]>::from).collect())
        }
        Value::SortedSet(entries) => {
            let pair = |(member, score)| [member, Score::new(score).to_bytes().to_vec()];
            (restore::SORTED_SET, entries.into_iter().flat_map(pair).collect())
        }
        Value::Stream(stream) => (restore::STREAM, encode_stream(stream)),
    })
}

/// The command with the arguments `first` and the elements.
pub(crate) fn command(
    header: Header,
    first: &[&[u8]],
    elements: &[Vec<u8>],
) -> Result<Command, CommandError> {
    if elements.iter().any(|element| element.len() > effective(VALUE_BYTES_MAX)) {
        return Err(CommandError::ElementTooLong);
    }
    let args = Vec::from_iter(first.iter().copied().chain(elements.iter().map(Vec::as_slice)));
    Ok(header.encode(&args))
}

fn encode_stream(Stream { entries, head, groups }: Stream) -> Vec<Vec<u8>> {
    // Redis shows all counts as signed numbers.
    let signed = |count: u64| i64::try_from(count).unwrap_or(i64::MAX);
    let ids = [head.last_id, head.max_deleted_id];
    let mut args = vec![part(HEAD, &ids, &[signed(head.entries_added)], b"")];
    for entry in entries {
        args.push(part(ENTRY, &[entry.id], &[signed(entry.fields.len() as u64)], b""));
        args.extend(entry.fields.into_iter().flat_map(<[_; 2]>::from));
    }
    for group in groups {
        let entries_read = group.entries_read.map_or(-1, signed);
        args.push(part(GROUP, &[group.last_id], &[entries_read], &group.name));
        for it in group.consumers {
            args.push(part(CONSUMER, &[], &[it.seen_at_ms, it.active_at_ms], &it.name));
            for it in it.pending {
                args.push(part(
                    PENDING,
                    &[it.id],
                    &[it.delivered_at_ms, signed(it.deliveries)],
                    b"",
                ));
            }
        }
    }
    args
}

fn part(tag: u8, ids: &[coracle_rdb::StreamId], numbers: &[i64], name: &[u8]) -> Vec<u8> {
    let mut part = Vec::with_capacity(1 + size_of_val(ids) + size_of_val(numbers) + name.len());
    part.push(tag);
    part.extend(ids.iter().flat_map(|&id| StreamId::from(id).to_bytes()));
    part.extend(numbers.iter().flat_map(|number| number.to_be_bytes()));
    part.extend_from_slice(name);
    part
}

fn take_id(bytes: &mut &[u8]) -> Option<StreamId> {
    bytes.split_off(..16)?.try_into().ok().map(StreamId::from_bytes)
}

fn take_number(bytes: &mut &[u8]) -> Option<i64> {
    bytes.split_off(..8)?.try_into().ok().map(i64::from_be_bytes)
}
