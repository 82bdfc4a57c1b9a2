//! Retries of forwarded commands after a leader change.
//!
//! Reads go to the next leader at once: to read twice does no harm. A write may be sent again only
//! if the old leader has not appended it for good, nor ever will, and it may just be paused, with
//! the write in its socket. Therefore a write names the term that it is meant for: its receiver
//! appends it in that term, or never. What that term has left is settled as soon as an entry of a
//! later one is committed, because all logs are the same up to there (Raft paper §5.3, §5.4). So if
//! the sender has a replica of the group, it looks for the write among the entries that it did not
//! know to be committed when it sent it. If the write is not there, it never will be.
//!
//! If it seems to be there, only the old leader can tell what it answers, for two clients may have
//! written the same at the same time. It is waited for as long as it shows signs of life; so it is
//! if there is no replica here, or its log has forgotten those entries. Then the client is told
//! that the outcome is unknown.

use std::collections::BTreeMap;

use ahash::RandomState;
use coracle_raft::{EntryKind, GroupId, LogIndex, NodeId, Raft, Term};

use crate::api::peer::{Forward, PeerMessage};
use crate::command::encoding::with_stamp;
use crate::command::flags::TIMED;
use crate::command::{Access, Command};
use crate::core::Core;
use crate::core::context::Context;
use crate::core::requests::forward::Sent;
use crate::group::leadership::Leadership;
use crate::group::log_time::STAMP_AHEAD_MS_MAX;
use crate::planted::{Bug, planted};
use crate::request::{Origin, Task, TaskOutcome};
use crate::{CoreAddr, Effects, NewLeader, ReadMode, Reply};

/// Nodes that read messages of this version know [`PeerMessage::ForwardIn`].
const BOUND_FROM_VERSION: u16 = 2;

/// Writes that may have been appended, by everything in them but their stamps.
struct Appended {
    hasher: RandomState,
    stamps: BTreeMap<u64, Vec<Option<u64>>>,
    /// All entries from here on are among them.
    from: LogIndex,
}

impl Appended {
    /// The commands of terms before `term` behind `after`, as far as the log has them in memory.
    fn new(raft: &Raft, after: LogIndex, term: Term, hasher: RandomState) -> Self {
        let mut found = Self { hasher, stamps: BTreeMap::new(), from: raft.commit().next() };
        while found.from > after.next()
            && let Some(entry) = raft.recent_entry(found.from.prev())
        {
            found.from = entry.index;
            if entry.kind == EntryKind::Command && entry.term < term {
                let (likeness, stamp) = found.look_at(entry.payload.bytes());
                found.stamps.entry(likeness).or_default().push(stamp);
            }
        }
        found
    }

    /// A number that is the same for writes that are alike, and the stamp if the sender gave it.
    fn look_at(&self, bytes: &[u8]) -> (u64, Option<u64>) {
        let (head, rest) = bytes.split_at(8);
        if head[1] & TIMED != 0 {
            // The leader has put its own stamp there.
            return (self.hasher.hash_one(with_stamp(bytes, 0)), None);
        }
        let (stamp, rest) = rest.split_first_chunk().expect("a command has a header");
        (self.hasher.hash_one((head, rest)), Some(u64::from_le_bytes(*stamp)))
    }

    /// Whether a write that was sent when `after` was committed may be among them.
    fn may_hold(&self, command: &Command, after: LogIndex) -> bool {
        let holds = |bytes: &[u8]| {
            let (likeness, stamp) = self.look_at(bytes);
            let stamps = self.stamps.get(&likeness).into_iter().flatten();
            // The leader replaces a stamp that is far ahead of its clock.
            let is_replaced =
                |own| own < stamp.map(|stamp| stamp.saturating_sub(STAMP_AHEAD_MS_MAX));
            stamps.into_iter().any(|&own| own == stamp || is_replaced(own))
        };
        let (bytes, view) = (command.payload().bytes(), command.view());
        let mut parts = view.op.is_batch().then(|| view.parts()).into_iter().flatten();
        self.from > after.next() || holds(bytes) || parts.any(|part| holds(part.bytes()))
    }
}

impl Core {
    /// Handles a change of the term or the leader that a replica here has seen.
    pub(in crate::core) fn leadership_changed(
        &mut self,
        id: GroupId,
        before: Leadership,
        now: Leadership,
        effects: &mut Effects,
    ) {
        self.ctx.promises.carry_over(id, before.leader);
        let is_first = self.ctx.peers.hint(id).last.is_none();
        if let Some(leader) = now.leader.filter(|_| now.leader != before.leader) {
            self.ctx.counters.leader_changes += 1;
            effects.leaders.push(NewLeader { group: id, term: now.term, leader });
        }
        if now.here && !(before.here && before.term == now.term) {
            self.ctx.counters.elections_won += 1;
            self.leaderships.won(id, self.ctx.ticks, is_first);
            announce(&mut self.ctx, vec![(id, now.term)]);
        }
        if let Some(leader) = now.leader {
            self.leader_known(id, now.term, leader);
        }
        if now.is_settled {
            self.settle_forwards(id);
        }
    }

    /// Forwards a command to the last known leader of its group.
    pub(super) fn send_on(&mut self, group: GroupId, to: CoreAddr, task: Task, bytes: usize) {
        let (at, command) = (task.at, task.command.clone());
        let ctx = &mut self.ctx;
        let raft = ctx.groups.get(group).map(|group| &group.raft);
        let followed = raft.filter(|raft| raft.remembers() && raft.leader() == Some(to.node));
        let known = ctx.peers.hint(group).term;
        let term = followed.map_or(known, |raft| raft.term().max(known));
        let is_bound =
            command.access() == Access::Write && ctx.peers.version(to) >= BOUND_FROM_VERSION;
        let followed = followed.filter(|raft| is_bound && raft.term() == term);
        let after = followed.map(Raft::commit);
        let sent = Sent { task, to, group, term, after, lost_at: None, bytes };
        let forward = Forward::new(self.forwards.send(sent, ctx.deadline()), at, &command);
        ctx.counters.forwarded += 1;
        let message = match after {
            Some(_) => PeerMessage::ForwardIn { term, forward },
            None => PeerMessage::Forward(forward),
        };
        ctx.outgoing.send(to, message);
    }

    /// Handles a forwarded command. If `term` is given, only a leader of that term may take it: the
    /// sender may have sent it to the next one since.
    pub(in crate::core) fn take_forward(
        &mut self,
        from: CoreAddr,
        link: u32,
        forward: Forward,
        term: Option<Term>,
    ) {
        self.ctx.counters.forwards_received += 1;
        let Forward { id, at, slot, access, payload } = forward;
        let origin = Origin::Forwarded { from, id, link };
        let is_meant = |command: &Command| (command.slot(), command.access()) == (slot, access);
        let Some(command) = Command::parse(payload).filter(is_meant) else {
            return self.ctx.out.reply(origin, Reply::error("ERR malformed command"));
        };
        let group = self.ctx.config.map.group_of_slot(slot);
        let mut task = Task::new(origin, command, at, self.ctx.deadline());
        if task.command.is_local_fetch() && from.node == self.ctx.config.addr.node {
            task.read_mode = ReadMode::AnyReplica;
        }
        let leads_in = |term| {
            let group = self.ctx.groups.get(group);
            group.is_some_and(|group| group.leads() && group.raft.term() == term)
        };
        match term.is_none_or(leads_in) {
            true => self.route(task),
            false => self.elsewhere(group, None, task),
        }
    }

    /// Handles the list of groups that `from` leads.
    pub(in crate::core) fn leads(&mut self, from: CoreAddr, led: &[(GroupId, Term)]) {
        for &(group, term) in led {
            if self.ctx.is_replica(group, from) {
                self.leader_known(group, term, from.node);
            } else {
                self.ctx.counters.ignored_messages += 1;
            }
        }
    }

    /// Records that `leader` leads a group in `term`, and sends it the parked commands and the
    /// reads that were forwarded to an earlier leader.
    pub(super) fn leader_known(&mut self, group: GroupId, term: Term, leader: NodeId) {
        let known = self.ctx.peers.note_leader(group, term, leader, self.ctx.ticks);
        if term < known {
            return;
        }
        if term > known {
            let reads = self.forwards.take(|sent| {
                sent.group == group
                    && sent.term < term
                    && sent.to.node != leader
                    && sent.task.command.access() == Access::Read
            });
            let hint = Some(leader).filter(|&node| node != self.ctx.config.addr.node);
            reads.into_iter().for_each(|task| self.again(task, hint));
        }
        self.retry_parked(group);
    }

    /// An entry of the newest term of a group here is committed. Sends the writes again that
    /// earlier leaders have certainly left out.
    fn settle_forwards(&mut self, id: GroupId) {
        let group = &self.ctx.groups[id];
        let (raft, hasher) = (&group.raft, group.hasher());
        let term = raft.term();
        let is_meant = |sent: &Sent| sent.group == id && sent.term < term;
        let sent = self.forwards.iter().filter(|sent| is_meant(sent));
        let Some(oldest) = sent.filter_map(|sent| sent.after).min() else { return };
        let appended = Appended::new(raft, oldest, term, hasher.clone());
        let left_out = self.forwards.take(|sent| {
            is_meant(sent)
                && sent.after.take().is_some_and(|after| {
                    // What may be there is not looked for again.
                    !appended.may_hold(&sent.task.command, after)
                })
        });
        left_out.into_iter().for_each(|task| self.again(task, None));
    }

    /// Retries or gives up the commands that were forwarded over a link that broke.
    pub(in crate::core) fn forwards_lost(&mut self, to: CoreAddr) {
        let now = self.ctx.ticks;
        let is_retried = planted(Bug::LostForwardRetried);
        let lost = self.forwards.take(|sent| {
            if sent.to != to {
                return false;
            }
            sent.lost_at.get_or_insert(now);
            // What is bound to a term may be found out when that is over.
            sent.task.command.access() == Access::Read || sent.after.is_none() || is_retried
        });
        for task in lost {
            if task.command.access() == Access::Read || is_retried {
                self.again(task, None);
            } else {
                leave_open(&mut self.ctx, &task, "the link to the leader broke");
            }
        }
    }

    /// Times out forwarded commands for which no answer will come.
    pub(in crate::core) fn expire_forwards(&mut self) {
        let ctx = &mut self.ctx;
        while let Some(task) = self.forwards.overdue(ctx.ticks) {
            match task.command.access() {
                Access::Read => ctx.refuse(&task, TaskOutcome::given_up()),
                Access::Write => leave_open(ctx, &task, "the leader did not answer in time"),
            }
        }
        let pulse = u64::from(ctx.config.heartbeat_ticks);
        if !ctx.ticks.is_multiple_of(pulse) {
            return;
        }
        // A core that runs says at least so often which groups it leads.
        let patience = u64::from(ctx.config.leads_interval_ticks) + pulse;
        let (now, peers) = (ctx.ticks, &ctx.peers);
        let is_silent =
            |to: CoreAddr| peers.link(to).is_none_or(|link| now - link.heard > patience);
        let given_up = self.forwards.take(|sent| {
            let hint = peers.hint(sent.group);
            let is_open = match sent.lost_at {
                // It goes on, and what it answered went with the link.
                Some(at) if hint.term == sent.term => hint.told_at > at,
                Some(_) => sent.after.is_none(),
                None => sent.after.is_none() && hint.term > sent.term && is_silent(sent.to),
            };
            is_open && sent.task.command.access() == Access::Write
        });
        for task in given_up {
            leave_open(ctx, &task, "the leader failed before it answered");
        }
    }
}

/// Tells every other core about groups led here.
pub(in crate::core) fn announce(ctx: &mut Context, led: Vec<(GroupId, Term)>) {
    let here = ctx.config.addr;
    let others = ctx.config.map.cores().filter(|&addr| addr != here);
    ctx.outgoing.broadcast(others, &PeerMessage::Leads(led));
}

/// No core can tell whether the write will have been executed.
fn leave_open(ctx: &mut Context, task: &Task, why: &str) {
    ctx.tally.uncertain += 1;
    ctx.refuse(task, TaskOutcome::unknown(why));
}
