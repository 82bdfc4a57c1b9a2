//! Repair of log entries that cannot be read from the local disk, by fetching them from other
//! replicas.
//!
//! An entry is known by its index and its term: whoever has one with both has the same (Raft paper
//! §5.3, log matching). So other replicas are asked for what is at an index in a term, and of what
//! they answer counts what this replica's log says to be there; the terms of all its entries are in
//! memory. Consensus takes it as if it had come from the disk. The entry itself is not written once
//! more, but its long values are, since nobody could read them where it stands.
//!
//! Replicas are asked one at a time, in turn. When none of them could help, consensus is told, and
//! asks again after a while. Until then leadership goes to another replica if this one has to apply
//! the entries, and a snapshot takes the place of what the others have forgotten. The end of a
//! leader's log that none of the others has ever held is dropped: it was never committed.
//!
//! A replica that cannot read what it is asked for says so, and asks no other replica.

use coracle_raft::{
    Entry, EntryKind, GroupId, LoadRange, LogIndex, LogPosition, NodeId, Payload, Raft, Role, Term,
};

use crate::api::peer::{EntriesAnswer, EntriesWanted, PeerMessage};
use crate::core::context::Context;
use crate::core::leaders::leadership;
use crate::core::repair::replica_query::{Query, ReplicaCursor};
use crate::planted::{Bug, planted};
use crate::sorted::SortedMap;
use crate::{CoreAddr, RepairNews};

/// Entries of one answer.
const COUNT_MAX: usize = 1024;
/// Bytes of one answer, unless its first entry alone has more.
const BYTES_MAX: usize = 1 << 20;
/// Requests under way at once; further entries wait in line.
const ASKED_MAX: usize = 16;
/// Rounds in vain, for the same entry, after which leadership goes to another replica. After that
/// the others are likely to lack it too, and it goes round only now and then.
const SHED_ROUNDS: u32 = 3;
const SHED_AGAIN_ROUNDS: u32 = 16;
/// Lost entries that are remembered, so that they are told once.
const FOUND_MAX: usize = 1024;
/// Reads for other replicas at once.
const LENDING_MAX: usize = 64;

/// The state of a fetch.
#[derive(Debug)]
enum Stage {
    /// The next replica is to be asked once there is room.
    Ready,
    /// A replica was asked.
    Asked(Query),
}

/// Unreadable entries that Raft waits for.
#[derive(Debug)]
struct Fetch {
    /// Why they cannot be read here.
    why: String,
    stage: Stage,
    replicas: ReplicaCursor,
    /// One that should have them does not: waiting for the others may be in vain.
    gone: bool,
    /// Those that have applied them, and forgotten them.
    ahead: Vec<NodeId>,
    /// The term that this replica led when it began to ask.
    led: Option<Term>,
    /// Those that have denied in that term that they hold the first one.
    denied: Vec<NodeId>,
}

/// Entries that are read for another replica.
#[derive(Debug)]
struct Lending {
    to: CoreAddr,
    /// The asker's number.
    id: u64,
    group: GroupId,
    first: LogIndex,
    last: LogIndex,
}

/// The entries of one core that are being fetched, and those that are read for other replicas.
#[derive(Debug)]
pub(in crate::core) struct EntryRepairs {
    last_id: u64,
    /// By group and first entry. No more than consensus waits for: one for each
    /// replica of a group.
    open: SortedMap<(GroupId, LogIndex), Fetch>,
    /// How often none of the others could help, for those that were found lost and have not come.
    found: SortedMap<(GroupId, LogIndex), u32>,
    lending: Vec<Lending>,
}

impl EntryRepairs {
    /// `first_id` should differ between starts, so that no late answer is taken for another.
    pub(in crate::core) const fn new(first_id: u64) -> Self {
        Self {
            last_id: first_id,
            open: SortedMap::new(),
            found: SortedMap::new(),
            lending: Vec::new(),
        }
    }

    pub(in crate::core) fn len(&self) -> usize {
        self.open.len()
    }

    /// Drops the fetches of a deleted replica.
    pub(in crate::core) fn forget(&mut self, group: GroupId) {
        self.open.retain(|key, _| key.0 != group);
        self.found.retain(|key, _| key.0 != group);
        self.lending.retain(|lending| lending.group != group);
    }

    /// The fetch that a replica answers.
    fn answered(&self, from: CoreAddr, answer: u64) -> Option<(GroupId, LogIndex)> {
        let mut open = self.open.iter();
        let found = open.find(|(_, fetch)| match fetch.stage {
            Stage::Asked(query) => query.is_answered_by(from, answer),
            Stage::Ready => false,
        });
        found.map(|(key, _)| *key)
    }

    fn keys(&self, wanted: impl Fn(&Stage) -> bool) -> Vec<(GroupId, LogIndex)> {
        let keys = self.open.iter().filter(|(_, fetch)| wanted(&fetch.stage));
        keys.map(|(key, _)| *key).collect()
    }

    /// Whether another request may be made.
    fn have_room(&self) -> bool {
        let asked = |fetch: &&Fetch| matches!(fetch.stage, Stage::Asked(_));
        self.open.values().filter(asked).count() < ASKED_MAX
    }

    /// Handles the result of reading entries from the local log.
    pub(in crate::core) fn entries_loaded(
        &mut self,
        ctx: &mut Context,
        group: GroupId,
        first: LogIndex,
        entries: Result<Vec<Entry>, String>,
    ) {
        if !ctx.groups.contains(group) {
            return;
        }
        self.lend_loaded(ctx, group, first, entries.as_deref().unwrap_or_default());
        let raft = &ctx.groups[group].raft;
        if !raft.waits_for(first) {
            return;
        }
        match entries {
            Err(_) if planted(Bug::LostEntrySkipped) => {
                let term = raft.term_of(first).unwrap_or_default();
                let (index, kind, payload) = (first, EntryKind::Empty, Payload::empty());
                self.entries_there(
                    ctx,
                    group,
                    first,
                    Ok(vec![Entry { term, index, kind, payload }]),
                    false,
                );
            }
            Err(why) => self.fetch(ctx, group, first, why),
            Ok(_) => {
                self.open.remove(&(group, first));
                self.entries_there(ctx, group, first, entries, false);
            }
        }
    }

    /// Hands consensus what it waits for.
    fn entries_there(
        &mut self,
        ctx: &mut Context,
        group: GroupId,
        first: LogIndex,
        entries: Result<Vec<Entry>, String>,
        is_fetched: bool,
    ) {
        if entries.is_ok() {
            self.found.remove(&(group, first));
        }
        ctx.groups[group].loaded(first, entries, is_fetched, &mut ctx.out, &mut ctx.tally);
        ctx.groups.mark(group);
    }

    /// Entries cannot be read here: begins to ask the other replicas.
    fn fetch(&mut self, ctx: &mut Context, group: GroupId, first: LogIndex, why: String) {
        if self.open.contains_key(&(group, first)) {
            return;
        }
        if !self.found.contains_key(&(group, first)) {
            self.found.insert((group, first), 0);
            ctx.outgoing.report_repair(RepairNews::EntriesLost { group, first, why: why.clone() });
            if self.found.len() > FOUND_MAX {
                self.found.pop_first();
            }
        }
        let raft = &ctx.groups[group].raft;
        let fetch = Fetch {
            why,
            stage: Stage::Ready,
            replicas: ReplicaCursor::default(),
            gone: false,
            ahead: Vec::new(),
            led: (raft.role() == Role::Leader).then(|| raft.term()),
            denied: Vec::new(),
        };
        self.open.insert((group, first), fetch);
        self.ask_for_entries(ctx, (group, first));
    }

    /// Advances the fetches whose timeouts have passed.
    pub(in crate::core) fn tick(&mut self, ctx: &mut Context) {
        let now = ctx.ticks;
        let due = self.keys(|stage| match stage {
            Stage::Ready => true,
            Stage::Asked(query) => query.is_overdue(now),
        });
        due.into_iter().for_each(|key| self.ask_for_entries(ctx, key));
    }

    /// Handles a broken link: requests on it go to the next replica.
    pub(in crate::core) fn peer_lost(&mut self, ctx: &mut Context, addr: CoreAddr) {
        let of_it = |stage: &Stage| matches!(stage, Stage::Asked(query) if query.to == addr);
        let lost = self.keys(of_it);
        lost.into_iter().for_each(|key| self.ask_for_entries(ctx, key));
    }

    /// Asks the next replica, or gives up for now.
    fn ask_for_entries(&mut self, ctx: &mut Context, key: (GroupId, LogIndex)) {
        let (group, first) = key;
        let Some(fetch) = self.open.get_mut(&key) else { return };
        fetch.stage = Stage::Ready;
        let raft = &ctx.groups[group].raft;
        let term = raft.term_of(first).filter(|_| first > raft.base().index);
        let Some(term) = term.filter(|_| raft.waits_for(first)) else {
            // The log has moved on meanwhile.
            self.open.remove(&key);
            return self.entries_there(
                ctx,
                group,
                first,
                Err("not needed any more".to_owned()),
                false,
            );
        };
        if !self.have_room() {
            return;
        }
        let Some(fetch) = self.open.get_mut(&key) else { return };
        if let Some(query) = fetch.replicas.next_query(ctx, group, &mut self.last_id) {
            fetch.stage = Stage::Asked(query);
            let last = last_of(raft, first, raft.last_on_disk_only());
            let first = LogPosition { term, index: first };
            let wanted = EntriesWanted { id: query.id, group, first, last };
            ctx.outgoing.send(query.to, PeerMessage::EntriesWanted(wanted));
            return;
        }
        if let Some(fetch) = self.open.remove(&key) {
            self.nobody_has(ctx, group, first, fetch);
        }
    }

    /// None of the other replicas could help. A leader that cannot apply them serves nothing.
    fn nobody_has(&mut self, ctx: &mut Context, group: GroupId, first: LogIndex, fetch: Fetch) {
        ctx.tally.failed_loads += 1;
        let rounds = self.found.get_or_default((group, first));
        *rounds += 1;
        let sheds = *rounds <= SHED_ROUNDS || rounds.is_multiple_of(SHED_AGAIN_ROUNDS);
        if ctx.groups[group].raft.waits_to_apply(first) {
            if !fetch.ahead.is_empty() {
                leadership::shed_leadership_to(ctx, group, |node| fetch.ahead.contains(&node));
            } else if sheds {
                leadership::shed_leadership(ctx, group);
            }
        }
        let raft = &mut ctx.groups[group].raft;
        if fetch.led.is_some_and(|led| raft.drop_unheld(first, led, &fetch.denied)) {
            self.found.remove(&(group, first));
            ctx.outgoing.report_repair(RepairNews::EntriesDropped { group, first });
        } else if fetch.gone {
            raft.lacks(first);
        }
        self.entries_there(ctx, group, first, Err(fetch.why), false);
    }

    /// Handles another replica's answer to a fetch.
    pub(in crate::core) fn entries_answer(
        &mut self,
        ctx: &mut Context,
        from: CoreAddr,
        answer: EntriesAnswer,
    ) {
        let Some(key) = self.answered(from, answer.id) else {
            ctx.counters.ignored_messages += 1;
            return;
        };
        let (group, first) = key;
        let EntriesAnswer { base, denied_in, mut entries, .. } = answer;
        let raft = &ctx.groups[group].raft;
        let is_ours = |entry: &Entry, index| {
            let whole = coracle_crc::crc32c(entry.payload.bytes()) == entry.payload.checksum();
            entry.index.get() == index && raft.holds(entry.position()) && whole
        };
        let ours = entries.iter().zip(first.get()..).take_while(|&(entry, at)| is_ours(entry, at));
        let ours = ours.count();
        entries.truncate(ours);
        let Some(last) = entries.last().map(|entry| entry.index) else {
            let leads = |node| raft.leader() == Some(node);
            if let Some(fetch) = self.open.get_mut(&key) {
                fetch.ahead.extend((base >= first).then_some(from.node));
                fetch.gone |= base >= first || leads(from.node) || leads(ctx.config.addr.node);
                let denied = denied_in.is_some() && denied_in == fetch.led;
                fetch.denied.extend(denied.then_some(from.node));
            }
            return self.ask_for_entries(ctx, key);
        };
        self.open.remove(&key);
        ctx.counters.entries_fetched += entries.len() as u64;
        ctx.outgoing.report_repair(RepairNews::EntriesFetched { group, first, last });
        self.entries_there(ctx, group, first, Ok(entries), true);
        // There is room for another request.
        let next = self.keys(|stage| matches!(stage, Stage::Ready));
        if let Some(&next) = next.first() {
            self.ask_for_entries(ctx, next);
        }
    }

    /// Serves another replica that cannot read its entries.
    pub(in crate::core) fn entries_wanted(
        &mut self,
        ctx: &mut Context,
        from: CoreAddr,
        wanted: EntriesWanted,
    ) {
        let EntriesWanted { id, group, first, last } = wanted;
        if !ctx.is_replica(group, from) || !ctx.groups.contains(group) {
            ctx.counters.ignored_messages += 1;
            return;
        }
        let raft = &ctx.groups[group].raft;
        let is_here = first.index > raft.base().index && raft.holds(first) && last >= first.index;
        if !is_here {
            let (base, denied_in) = (raft.base().index, raft.denies(first));
            let answer = EntriesAnswer { id, base, denied_in, entries: Vec::new() };
            return ctx.outgoing.send(from, PeerMessage::EntriesAnswer(answer));
        }
        let first = first.index;
        let last = last_of(raft, first, last);
        if let Some(entries) = raft.recent_entries(first, last, BYTES_MAX, COUNT_MAX) {
            return self.answer_entries(ctx, from, id, group, entries);
        }
        if self.lending.len() >= LENDING_MAX {
            return self.answer_entries(ctx, from, id, group, Vec::new());
        }
        let last = last_of(raft, first, last.min(raft.last_on_disk_only()));
        self.lending.push(Lending { to: from, id, group, first, last });
        ctx.outgoing.load(group, LoadRange { first, last, bytes_max: BYTES_MAX });
    }

    /// Answers the replicas that want these entries; without any, they cannot be read here.
    fn lend_loaded(
        &mut self,
        ctx: &mut Context,
        group: GroupId,
        first: LogIndex,
        entries: &[Entry],
    ) {
        let theirs = |lending: &mut Lending| (lending.group, lending.first) == (group, first);
        let lendings: Vec<_> = self.lending.extract_if(.., theirs).collect();
        for Lending { to, id, last, .. } in lendings {
            let mut bytes = 0;
            let fits = |entry: &&Entry| {
                let is_first = bytes == 0;
                bytes += entry.size_bytes();
                entry.index <= last && (is_first || bytes <= BYTES_MAX)
            };
            let lent = entries.iter().take_while(fits).cloned().collect();
            self.answer_entries(ctx, to, id, group, lent);
        }
    }

    fn answer_entries(
        &mut self,
        ctx: &mut Context,
        to: CoreAddr,
        id: u64,
        group: GroupId,
        entries: Vec<Entry>,
    ) {
        ctx.counters.entries_lent += entries.len() as u64;
        let base = ctx.groups[group].raft.base().index;
        let answer = EntriesAnswer { id, base, denied_in: None, entries };
        ctx.outgoing.send(to, PeerMessage::EntriesAnswer(answer));
    }
}
/// The last entry of a request that begins with `first`: not after `last`, and one that exists.
fn last_of(raft: &Raft, first: LogIndex, last: LogIndex) -> LogIndex {
    let bound = first.plus(COUNT_MAX as u64 - 1).min(raft.last_index());
    last.min(bound).max(first)
}
