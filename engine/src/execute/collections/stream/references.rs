//! Removes entries with a look at the consumer groups that *refer* to them: those that have not
//! read them yet, and those in which they are pending.

use super::edit::{StreamEditor, edit};
use super::rows::{Head, Serial};
use super::view::Stream;
use crate::command::encoding::EncodedArgs;
use crate::command::error::CommandError;
use crate::command::flags::stream::{ACKED, DEL_REF};
use crate::command::stream_id::StreamId;
use crate::execute::keys::Keys;
use crate::execute::stop::CommandResult;
use crate::execute::work_budget::WorkBudget;
use crate::store::Collection;
use crate::{EventName, Reply};

// What the replies say of an id.
const UNKNOWN: i64 = -1;
const DELETED: i64 = 1;
const STILL_NEEDED: i64 = 2;

/// The groups of a stream, for a command with [`DEL_REF`] or [`ACKED`]. For any other it has none.
pub(super) struct References {
    groups: Vec<Serial>,
    /// With [`ACKED`]: all groups have read the entries up to this one.
    read_by_all: Option<StreamId>,
}

/// What a trimming removes.
#[derive(Default)]
pub(super) struct Removals {
    entries: Vec<StreamId>,
    pending: Vec<(Serial, StreamId)>,
}

impl References {
    /// `None` if no group matters.
    #[inline]
    pub(super) fn of(stream: Stream<'_>, flags: u8) -> Option<Self> {
        if flags & (DEL_REF | ACKED) == 0 {
            return None;
        }
        let groups = Vec::from_iter(stream.groups().map(|(_, group)| group));
        let read_by_all = groups.iter().map(|group| group.last_delivered_id).min()?;
        let groups = groups.iter().map(|group| group.serial).collect();
        Some(Self { groups, read_by_all: (flags & ACKED != 0).then_some(read_by_all) })
    }

    /// Chooses up to `count` of the `candidates`, which ascend.
    pub(super) fn choose(
        &self,
        stream: Stream<'_>,
        candidates: impl Iterator<Item = StreamId>,
        count: usize,
        budget: &WorkBudget,
    ) -> Result<Removals, CommandError> {
        let mut removals = Removals::default();
        for id in candidates.take_while(|&id| self.read_by_all.is_none_or(|last| id <= last)) {
            if removals.entries.len() == count {
                break;
            }
            budget.search_many(self.groups.len(), 0)?;
            if self.read_by_all.is_none() {
                removals.pending.extend(self.pending_in(stream, id).map(|group| (group, id)));
            } else if self.pending_in(stream, id).next().is_some() {
                continue;
            }
            removals.entries.push(id);
            budget.check_change(removals.entries.len() + removals.pending.len())?;
        }
        budget.change(removals.entries.len() + removals.pending.len())?;
        Ok(removals)
    }

    /// Does what comes before the deletion of an entry. Returns false if it has to stay.
    fn release(&self, stream: &mut StreamEditor<'_, '_>, id: StreamId) -> bool {
        let Some(last) = self.read_by_all else {
            self.groups.iter().for_each(|&group| _ = stream.remove_pending(group, id));
            return true;
        };
        id <= last && self.pending_in(stream.view(), id).next().is_none()
    }

    fn pending_in(&self, stream: Stream<'_>, id: StreamId) -> impl Iterator<Item = Serial> {
        self.groups.iter().copied().filter(move |&group| stream.pending(group, id).is_some())
    }
}

impl Removals {
    /// Returns the number of entries.
    pub(super) fn apply(self, stream: &mut StreamEditor<'_, '_>) -> usize {
        self.pending.into_iter().for_each(|(group, id)| _ = stream.remove_pending(group, id));
        self.entries.into_iter().filter(|&id| stream.remove_entry(id)).count()
    }
}

/// The number of groups in the rows of a stream.
pub(in crate::execute) fn count_groups(rows: &Collection) -> usize {
    Stream(rows).groups().len()
}

pub(in crate::execute) fn del_ex(
    keys: &mut Keys<'_>,
    key: &[u8],
    flags: u8,
    ids: EncodedArgs<'_>,
) -> CommandResult {
    match Stream::of(keys, key)?.exists() {
        true => delete(keys, key, flags, None, ids),
        false => all_unknown(keys, ids),
    }
}

pub(in crate::execute) fn ack_del(
    keys: &mut Keys<'_>,
    key: &[u8],
    flags: u8,
    group: &[u8],
    ids: EncodedArgs<'_>,
) -> CommandResult {
    match Stream::of(keys, key)?.group(group) {
        Some(group) => delete(keys, key, flags, Some(group.serial), ids),
        None => all_unknown(keys, ids),
    }
}

/// Only the entries that are pending in the group `acknowledging` count, if there is one.
fn delete(
    keys: &mut Keys<'_>,
    key: &[u8],
    flags: u8,
    acknowledging: Option<Serial>,
    ids: EncodedArgs<'_>,
) -> CommandResult {
    let references = References::of(Stream::of(keys, key)?, flags);
    keys.budget().change(ids.len() * (references.as_ref().map_or(0, |it| it.groups.len()) + 1))?;
    let ids = ids.map(StreamId::parse).collect::<Result<Vec<_>, _>>()?;
    let mut highest = None;
    let mut delete_one = |stream: &mut StreamEditor<'_, '_>, id| {
        if acknowledging.is_some_and(|group| !stream.remove_pending(group, id)) {
            return UNKNOWN;
        } else if references.as_ref().is_some_and(|it| !it.release(stream, id)) {
            return STILL_NEEDED;
        }
        let existed = stream.remove_entry(id);
        highest = highest.max(existed.then_some(id));
        if existed || acknowledging.is_some() { DELETED } else { UNKNOWN }
    };
    let replies = keys.silently(|keys| {
        edit(keys, key, |stream| {
            ids.into_iter().map(|id| Reply::Integer(delete_one(stream, id))).collect()
        })
    })?;
    if let Some(highest) = highest {
        keys.silently(|keys| {
            edit(keys, key, |stream| {
                let head = stream.view().head();
                stream.put_head(Head { max_deleted_id: head.max_deleted_id.max(highest), ..head });
            })
        })?;
        keys.notify(EventName::XDel, key);
    }
    Ok(Reply::Array(replies))
}

fn all_unknown(keys: &Keys<'_>, ids: EncodedArgs<'_>) -> CommandResult {
    keys.budget().change(ids.len())?;
    Ok(Reply::Array(ids.map(|_| Reply::Integer(UNKNOWN)).collect()))
}
