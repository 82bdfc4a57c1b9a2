//! The requests and replies by which a core fetches the key events of a shard
//! (`docs/internals/key-events.md`).

use coracle_raft::{LogIndex, Term};

use crate::command::Command;
use crate::command::encoding::{CommandView, Header, Op};
use crate::{EventClasses, EventFilter, Reply, SlotId, WallMillis};

/// Asks for the events of the entries after `cursor`. The answer is a [`Page`], or null for a gap.
pub(crate) fn poll(slot: SlotId, cursor: LogIndex, filter: EventFilter) -> Command {
    let filter = match filter {
        EventFilter::Classes(classes) => i64::from(classes.bits()),
        EventFilter::All => -1,
    };
    Header::new(Op::Events, slot, WallMillis(0))
        .encode(&[&cursor.get().to_le_bytes(), &filter.to_le_bytes()])
}

/// A linearizable read, whose answer is a [`JournalEnd`].
pub(crate) fn journal_end(slot: SlotId) -> Command {
    Header::new(Op::JournalEnd, slot, WallMillis(0)).encode(&[])
}

impl CommandView<'_> {
    /// The cursor and the filter of a [`poll`].
    pub(crate) fn polled_events(&self) -> (LogIndex, EventFilter) {
        let classes = u16::try_from(self.number(1)).map(EventClasses::from_bits);
        (index(self.number(0)), classes.map_or(EventFilter::All, EventFilter::Classes))
    }
}

/// The events of consecutive entries of one term.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Page {
    /// The last of those entries.
    pub(crate) cursor: LogIndex,
    pub(crate) term: Term,
    /// Later entries are applied already.
    pub(crate) has_more: bool,
    pub(crate) events: Vec<u8>,
}

impl Page {
    pub(crate) fn into_reply(self) -> Reply {
        let numbers = [self.cursor.get(), self.term.get(), self.has_more.into()].map(number);
        Reply::Array(numbers.into_iter().chain([Reply::Bulk(self.events)]).collect())
    }

    pub(crate) fn parse(reply: &Reply) -> Option<Self> {
        use Reply::Integer;
        let Reply::Array(parts) = reply else { return None };
        let [Integer(cursor), Integer(term), Integer(more), events] = &parts[..] else {
            return None;
        };
        let (term, events) = (Term::new(term.cast_unsigned()), events.as_bytes()?.to_vec());
        Some(Self { cursor: index(*cursor), term, has_more: *more != 0, events })
    }
}

/// How far a journal reaches.
#[derive(Clone, Copy, Debug)]
pub(crate) struct JournalEnd {
    /// A cursor for a core that has none.
    pub(crate) cursor: LogIndex,
    /// No later entry has had events.
    pub(crate) last_event: LogIndex,
}

impl JournalEnd {
    pub(crate) fn into_reply(self) -> Reply {
        Reply::Array(vec![number(self.cursor.get()), number(self.last_event.get())])
    }

    pub(crate) fn parse(reply: &Reply) -> Option<Self> {
        let Reply::Array(parts) = reply else { return None };
        let [Reply::Integer(cursor), Reply::Integer(last)] = parts[..] else { return None };
        Some(Self { cursor: index(cursor), last_event: index(last) })
    }
}

const fn number(value: u64) -> Reply {
    Reply::Integer(value.cast_signed())
}

const fn index(number: i64) -> LogIndex {
    LogIndex::new(number.cast_unsigned())
}
