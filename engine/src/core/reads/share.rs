//! A *share*: the commands of a spanning read that one core executes on its replicas.
//!
//! It reads them unconfirmed and keeps the versions of their keys, so that only these replicas can
//! confirm it.

use std::ops::Range;

use coracle_raft::{GroupId, LogIndex, Term};

use crate::command::Command;
use crate::command::encoding::CommandView;
use crate::command::share_request::{is_readable, list};
use crate::core::context::Context;
use crate::core::reads::follower_reads;
use crate::execute::lookups::KeyLookups;
use crate::execute::read::PartialReply;
use crate::planted::{Bug, planted};
use crate::request::Task;
use crate::store::prefetch_keys;
use crate::{Reply, SlotId};

/// Keys of one spanning read.
pub(super) const KEYS_MAX: usize = 1024;
/// Bytes of the commands and replies of a share.
pub(super) const BYTES_MAX: usize = 1 << 20;
/// Elements that it may look at before its last command.
const WORK_MAX: u64 = 50_000;

#[derive(Debug, Default)]
pub(super) struct Share {
    /// For each command that was executed.
    pub(super) results: Vec<(Reply, KeyLookups)>,
    /// The values that those lack.
    pub(super) loads: Vec<Load>,
    /// In the order of their commands.
    keys: Vec<ReadKey>,
    /// So many of them are confirmed.
    confirmed: usize,
    round: u64,
    pub(super) bytes: usize,
    work: u64,
    /// The position of the first command that has read an unsynced entry.
    pub(super) first_unsynced: Option<usize>,
    /// The group of the first command that was left out, if no replica here can confirm it.
    pub(super) unserved: Option<GroupId>,
}

/// A read that waits for the disk: a command, or one element of a list.
#[derive(Debug)]
pub(super) struct Load {
    pub(super) position: usize,
    pub(super) element: Option<usize>,
    pub(super) command: Command,
    pub(super) partial: PartialReply,
}

#[derive(Debug)]
struct ReadKey {
    /// That of its command.
    position: usize,
    group: GroupId,
    slot: SlotId,
    /// Where it is in the bytes of its command.
    range: (usize, usize),
    version: i64,
    /// The applied index when it was read; 0 if it has an expiry, and so may end without an entry.
    read_at: LogIndex,
    confirmation: Confirmation,
}

/// The source of a key's read index.
#[derive(Clone, Copy, Debug)]
enum Confirmation {
    /// The leader here needs no round, and has this commit index.
    Known(LogIndex),
    /// The leader here had this commit index, which counts once a quorum answers in its term.
    Quorum(Term, LogIndex),
    /// The follower here has asked its leader.
    Leader,
    Impossible,
}

/// Whether the next round of this core can confirm a read of a group.
#[inline]
pub(super) fn can_confirm(ctx: &Context, id: GroupId) -> bool {
    ctx.groups.get(id).is_some_and(|it| it.shares_rounds() || follower_reads::is_possible(ctx, id))
}

impl Share {
    /// Finds the keys of the first commands. Returns how many the replicas here can execute.
    pub(super) fn locate(&mut self, ctx: &Context, commands: &[CommandView<'_>]) -> usize {
        self.keys.reserve(commands.len());
        let is_here = |&(position, view): &(usize, &CommandView<'_>)| {
            let mut add = |key: &[u8]| {
                let slot = if view.op.is_multi_key() { SlotId::of_key(key) } else { view.slot };
                let group = ctx.config.map.group_of_slot(slot);
                if !can_confirm(ctx, group) {
                    self.unserved = Some(group);
                    return false;
                }
                let start = key.as_ptr().addr() - view.bytes().as_ptr().addr();
                self.keys.push(ReadKey {
                    position,
                    group,
                    slot,
                    range: (start, start + key.len()),
                    version: 0,
                    read_at: LogIndex::ZERO,
                    confirmation: Confirmation::Impossible,
                });
                self.keys.len() <= KEYS_MAX
            };
            match view.op.is_multi_key() {
                _ if !is_readable(view, &ctx.config.map) => false,
                true => view.keys().all(add),
                false => view.first_key().is_some_and(&mut add),
            }
        };
        let count = commands.iter().enumerate().take_while(is_here).count();
        self.truncate(count);
        count
    }

    /// Executes the commands that were located, up to one that has to wait or is too much. Replies
    /// for `own_clients` must find room.
    pub(super) fn read(&mut self, ctx: &mut Context, all: &[CommandView<'_>], own_clients: bool) {
        self.results.reserve(all.len());
        prefetch_keys(self.keys.iter().filter_map(|key| {
            let bucket = ctx.groups[key.group].store.bucket(key.slot)?;
            Some((bucket, key.slot, key.bytes(all[key.position].bytes())))
        }));
        let mut first = 0;
        while let Some(&ReadKey { position, .. }) = self.keys.get(first) {
            let count = self.keys[first..].iter().take_while(|it| it.position == position).count();
            match self.execute(ctx, &all[position], first..first + count, own_clients) {
                Some(result) => self.results.push(result),
                None => return self.truncate(position),
            }
            first += count;
        }
    }

    /// Leaves out the commands from a position on.
    pub(super) fn truncate(&mut self, count: usize) {
        while self.keys.pop_if(|key| key.position >= count).is_some() {}
        while self.loads.pop_if(|load| load.position >= count).is_some() {}
        self.results.truncate(count);
    }

    /// Asks for the read indexes, which cover what is committed now.
    pub(super) fn confirm(&mut self, ctx: &mut Context, round: u64) {
        self.round = round;
        self.keys
            .iter_mut()
            .for_each(|key| key.confirmation = Confirmation::request(ctx, key.group));
    }

    /// Confirms the next keys. Returns whether the share is over: all are confirmed, or the next
    /// one has changed, or cannot be confirmed. `command` gives the bytes for a position.
    #[inline]
    pub(super) fn advance<'a>(
        &mut self,
        ctx: &Context,
        command: impl Fn(usize) -> &'a [u8],
    ) -> bool {
        while let Some(key) = self.keys.get(self.confirmed) {
            let Some(group) = ctx.groups.get(key.group) else { return true };
            let index = match key.confirmation {
                Confirmation::Impossible => return true,
                Confirmation::Known(index) => Some(index),
                Confirmation::Quorum(term, _) if !group.leads() || group.raft.term() != term => {
                    return true;
                }
                Confirmation::Quorum(_, index) => {
                    (ctx.read_rounds.reached(group) >= self.round).then_some(index)
                }
                Confirmation::Leader => match ctx.read_rounds.asks.index(key.group, self.round) {
                    None if !follower_reads::is_possible(ctx, key.group) => return true,
                    index => index,
                },
            };
            let Some(index) = index.filter(|&index| index <= group.applied()) else {
                return false;
            };
            if key.read_at < index && !planted(Bug::SpanningReadUnchecked) {
                let glance = group.glance(key.slot, key.bytes(command(key.position)), &ctx.clocks);
                if glance.is_none_or(|it| it.version != key.version) {
                    return true;
                }
            }
            self.confirmed += 1;
        }
        true
    }

    /// The number of commands whose keys are all confirmed.
    pub(super) fn confirmed_count(&self) -> usize {
        self.keys.get(self.confirmed).map_or(self.results.len(), |key| key.position)
    }

    /// The group of the first key that is not confirmed.
    pub(super) fn awaited_group(&self) -> Option<GroupId> {
        Some(self.keys.get(self.confirmed)?.group)
    }

    #[inline]
    fn execute(
        &mut self,
        ctx: &mut Context,
        view: &CommandView<'_>,
        keys: Range<usize>,
        needs_room: bool,
    ) -> Option<(Reply, KeyLookups)> {
        if self.work > WORK_MAX {
            return None;
        }
        let (&ReadKey { group, position, .. }, is_list) =
            (&self.keys[keys.start], view.op.lists_strings());
        let mut strings = Vec::with_capacity(if is_list { keys.len() } else { 0 });
        let (mut lookups, mut string_bytes, mut cold_bytes) = (KeyLookups::default(), 0, 0);
        self.bytes += size_of::<Task>() + view.bytes().len() + keys.len() * size_of::<ReadKey>();
        for key in &mut self.keys[keys] {
            let (group, name) = (&ctx.groups[key.group], key.bytes(view.bytes()));
            let glance = group.glance(key.slot, name, &ctx.clocks)?;
            group.count_reads(1, 0);
            if is_list {
                string_bytes += glance.item.map_or(0, |item| item.value().len());
                let string = match glance.item {
                    Some(_) if string_bytes > BYTES_MAX => return None,
                    Some(item) => group.string_reply(item, &mut ctx.cache)?,
                    None => Ok(Reply::Null),
                };
                let element = Some(strings.len());
                strings.push(string.unwrap_or_else(|partial| {
                    cold_bytes += partial.missing_bytes();
                    let (command, partial) = (list(&[name], view.at), *partial);
                    self.loads.push(Load { position, element, command, partial });
                    Reply::Null
                }));
                lookups = lookups.and(glance.item.is_some());
            }
            key.version = glance.version;
            if group.is_unsynced(key.slot, name) {
                self.first_unsynced.get_or_insert(position);
            }
            if glance.item.is_none_or(|item| item.expires_at == 0) {
                key.read_at = group.applied();
            }
        }
        let reply = if is_list {
            Reply::Array(strings)
        } else {
            ctx.tally.peeks += 1;
            let peek =
                ctx.groups[group].peek(view, ctx.tally.peeks, &mut ctx.cache, &ctx.clocks)?;
            (lookups, self.work) = (peek.lookups, self.work + peek.work);
            peek.reply.unwrap_or_else(|partial| {
                cold_bytes = partial.missing_bytes();
                let (command, partial) = (view.to_command(), *partial);
                self.loads.push(Load { position, element: None, command, partial });
                Reply::Null
            })
        };
        let bytes = reply.bytes() + cold_bytes;
        let fits = self.bytes + bytes <= BYTES_MAX
            && (cold_bytes == 0 || ctx.reads.readers() + self.loads.len() <= ctx.config.reads_max);
        (fits && (!needs_room || ctx.out.room.takes(bytes))).then(|| {
            self.bytes += bytes;
            (reply, lookups)
        })
    }
}

impl ReadKey {
    fn bytes<'a>(&self, command: &'a [u8]) -> &'a [u8] {
        &command[self.range.0..self.range.1]
    }
}

impl Confirmation {
    /// Has the next round confirm a read of a group.
    #[inline]
    fn request(ctx: &mut Context, id: GroupId) -> Self {
        // A flush holds its shards without an entry, and may have emptied others already.
        let Some(group) = ctx.groups.get(id).filter(|it| !it.is_flushing()) else {
            return Self::Impossible;
        };
        if !group.shares_rounds() {
            ctx.read_rounds.ask_leader(id);
            return Self::Leader;
        }
        let (commit, now) = (group.raft.commit(), ctx.lease_clock());
        let needs_no_round = group.is_sole_voter() || ctx.read_rounds.use_lease(group, now);
        if needs_no_round || planted(Bug::SpanningReadUnconfirmed) {
            return Self::Known(commit);
        }
        ctx.read_rounds.ask_voters(group);
        Self::Quorum(group.raft.term(), commit)
    }
}
