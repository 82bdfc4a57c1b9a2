//! `XINFO`, which describes a stream, its groups and their consumers.

use super::lag::{History, corrected};
use super::rows::{Consumer, Entry, Group, Pending, Serial};
use super::view::{ALL, Stream};
use super::{at_most, list, no_group, now_ms};
use crate::Reply;
use crate::command::encoding::EncodedArgs;
use crate::command::error::CommandError;
use crate::command::parse_integer;
use crate::execute::keys::Keys;
use crate::execute::stop::CommandResult;
use crate::execute::work_budget::WorkBudget;

/// The entries in a node of Redis's radix tree, by default. The fields about that tree follow from
/// the length, because the shape of our own tree differs between replicas.
const ENTRIES_PER_NODE: usize = 100;
/// The default `COUNT` of `XINFO STREAM … FULL`.
const FULL_COUNT: usize = 10;

type Described = Result<Reply, CommandError>;
type Field = (&'static str, Reply);

/// `rest` has the arguments after the key, as the client has sent them.
pub(in crate::execute) fn info(
    keys: &Keys<'_>,
    key: &[u8],
    subcommand: &[u8],
    rest: EncodedArgs<'_>,
) -> CommandResult {
    let stream = Stream::of(keys, key)?;
    if !stream.exists() {
        return Err(CommandError::NoSuchKey.into());
    }
    let report = Report { stream, history: History::of(stream), budget: keys.budget() };
    let is = |arg: &[u8], word: &str| arg.eq_ignore_ascii_case(word.as_bytes());
    Ok(match rest.take(4).collect::<Vec<_>>()[..] {
        [] if is(subcommand, "groups") => each(stream.groups(), |it| report.group(it)),
        [name] if is(subcommand, "consumers") => {
            let group = stream.group(name).ok_or_else(|| no_group(keys.name(key), name))?.serial;
            each(stream.consumers(group), |it| report.consumer(group, it, now_ms(keys)))
        }
        [] => report.stream(),
        [full] if is(full, "full") => report.full_stream(FULL_COUNT),
        [full, option, count] if is(full, "full") && is(option, "count") => {
            report.full_stream(match parse_integer(count).ok_or(CommandError::NotAnInteger)? {
                ..0 => FULL_COUNT,
                0 => usize::MAX,
                count => at_most(count),
            })
        }
        _ => Err(CommandError::subcommand_syntax("XINFO", subcommand)),
    }?)
}

struct Report<'a> {
    stream: Stream<'a>,
    history: History,
    budget: &'a WorkBudget,
}

impl Report<'_> {
    fn stream(&self) -> Described {
        let edge = |entry: Option<Entry<'_>>| {
            entry.map_or(Ok(Reply::Null), |entry| self.budget.element(entry.reply()))
        };
        self.map(self.stream_fields().into_iter().chain([
            ("groups", Reply::count(self.stream.groups().len())),
            ("first-entry", edge(self.stream.entries(ALL).next())?),
            ("last-entry", edge(self.stream.entries(ALL).next_back())?),
        ]))
    }

    /// Lists of entries are cut after `count`.
    fn full_stream(&self, count: usize) -> Described {
        let entries = self.stream.entries(ALL).take(count).map(Entry::reply);
        self.map(self.stream_fields().into_iter().chain([
            ("entries", list(self.budget, entries)?),
            ("groups", each(self.stream.groups(), |it| self.full_group(it, count))?),
        ]))
    }

    fn stream_fields(&self) -> [Field; 7] {
        let (head, len) = (self.stream.head(), self.stream.len());
        let nodes = len.div_ceil(ENTRIES_PER_NODE);
        [
            ("length", Reply::count(len)),
            ("radix-tree-keys", Reply::count(nodes)),
            ("radix-tree-nodes", Reply::count(nodes + 1)),
            ("last-generated-id", head.last_id.into()),
            ("max-deleted-entry-id", head.max_deleted_id.into()),
            ("entries-added", Reply::Integer(head.entries_added)),
            ("recorded-first-entry-id", self.stream.first_id().into()),
        ]
    }

    fn group(&self, (name, group): (Vec<u8>, Group)) -> Described {
        let counts = [
            ("name", Reply::Bulk(name)),
            ("consumers", Reply::count(self.stream.consumers(group.serial).len())),
            ("pending", Reply::count(self.stream.pending_in_group(group.serial, ALL).len())),
        ];
        self.map(counts.into_iter().chain(self.progress_fields(&group)))
    }

    fn full_group(&self, (name, group): (Vec<u8>, Group), count: usize) -> Described {
        let (stream, serial) = (self.stream, group.serial);
        let pending = stream.pending_in_group(serial, ALL);
        let describe = |it| delivery(it, Some(stream.owner_name(serial, it)));
        let lists = [
            ("pel-count", Reply::count(pending.len())),
            ("pending", list(self.budget, pending.take(count).map(describe))?),
            (
                "consumers",
                each(stream.consumers(serial), |it| self.full_consumer(serial, it, count))?,
            ),
        ];
        let name = [("name", Reply::Bulk(name))];
        self.map(name.into_iter().chain(self.progress_fields(&group)).chain(lists))
    }

    fn progress_fields(&self, group: &Group) -> [Field; 3] {
        let group = corrected(self.stream, *group);
        [
            ("last-delivered-id", group.last_delivered_id.into()),
            ("entries-read", group.entries_read.map_or(Reply::Null, Reply::Integer)),
            ("lag", self.history.lag(&group).map_or(Reply::Null, Reply::Integer)),
        ]
    }

    fn consumer(
        &self,
        group: Serial,
        (name, consumer): (Vec<u8>, Consumer),
        now_ms: i64,
    ) -> Described {
        let since = |then_ms| now_ms.saturating_sub(then_ms).max(0);
        self.map([
            ("name", Reply::Bulk(name)),
            ("pending", Reply::count(self.stream.pending_for(group, consumer.serial, ALL).len())),
            ("idle", Reply::Integer(since(consumer.seen_ms))),
            ("inactive", Reply::Integer(consumer.active_ms.map_or(-1, since))),
        ])
    }

    fn full_consumer(
        &self,
        group: Serial,
        (name, consumer): (Vec<u8>, Consumer),
        count: usize,
    ) -> Described {
        let pending = self.stream.pending_for(group, consumer.serial, ALL);
        self.map([
            ("name", Reply::Bulk(name)),
            ("seen-time", Reply::Integer(consumer.seen_ms)),
            ("active-time", Reply::Integer(consumer.active_ms.unwrap_or(-1))),
            ("pel-count", Reply::count(pending.len())),
            ("pending", list(self.budget, pending.take(count).map(|it| delivery(it, None)))?),
        ])
    }

    /// Makes a map and counts it against the budget, except for the content of its lists, which
    /// was counted as they were made.
    fn map(&self, fields: impl IntoIterator<Item = Field>) -> Described {
        self.budget.element(Reply::Null)?;
        let count = |(name, value): Field| {
            let value = if matches!(value, Reply::Array(_)) {
                self.budget.element(Reply::Null).map(|_| value)
            } else {
                self.budget.element(value)
            };
            Ok((self.budget.bulk(name.as_bytes())?, value?))
        };
        fields.into_iter().map(count).collect::<Result<_, _>>().map(Reply::Map)
    }
}

fn each<T>(items: impl Iterator<Item = T>, describe: impl FnMut(T) -> Described) -> Described {
    items.map(describe).collect::<Result<_, _>>().map(Reply::Array)
}

fn delivery(pending: Pending, owner: Option<&[u8]>) -> Reply {
    let mut parts = vec![pending.id.into()];
    parts.extend(owner.map(|name| Reply::Bulk(name.to_vec())));
    parts.extend([pending.delivery.at_ms, pending.delivery.count].map(Reply::Integer));
    Reply::Array(parts)
}
