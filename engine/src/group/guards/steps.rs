//! The leader's steps for guards (`docs/internals/guards.md`). Each is a linearizable read, and
//! nothing of a guard is logged.

use std::collections::BTreeSet;

use crate::Reply;
use crate::command::encoding::Op;
use crate::command::guard::{GuardName, KEEP_TICKS, QUIET_TICKS, Request, Status, Step};
use crate::command::transaction_id::TransactionId;
use crate::group::Group;
use crate::group::guards::{Barrier, Guard, cover, is_flush, is_own};
use crate::group::turn::Turn;
use crate::planted::{Bug, planted};
use crate::request::{Task, overloaded};

/// Guards of one group.
const GUARDS_MAX: usize = 1024;
/// Ticks without a request after which a guard leaves the line, and after which it ends.
const LINE_TICKS: u64 = 5 * KEEP_TICKS;
const LIFE_TICKS: u64 = 3 * QUIET_TICKS;
/// Ticks for which one guard may keep the barrier closed: as long as a large command may take.
const BARRIER_TICKS_MAX: u64 = 2400;
/// Ticks after which the transactions at the barrier are refused. Their locks in shards without a
/// barrier may be what its owner waits for.
const REFUSAL_TICKS: u64 = 20;
/// Locks that a check looks at. With more, it assumes that one matches.
const CHECKED_LOCKS_MAX: usize = 16_384;

impl Group {
    /// Answers a confirmed request, or lets it wait.
    pub(in crate::group) fn serve_guard(&mut self, mut task: Task, turn: &mut Turn<'_, '_>) {
        let Some(request) = Request::decode(&task.command.view()) else {
            return turn.out.reply(task.origin, Reply::error("ERR malformed command"));
        };
        if !self.leads() {
            return turn.out.retries.push(task);
        }
        self.update_guards();
        let (name, step, now) = (request.name, request.step, self.now(turn.clocks));
        if step == Step::End {
            self.guards.all.remove(&name);
            self.leave_line(|other, _| other == name);
        } else if step == Step::Open {
            if !self.knows_locks() || self.meets_lock(&mut task, now) {
                return self.hold_read(task, turn);
            }
            if request.instance == 0 && !self.begin_guard(name) {
                return turn.out.reply(task.origin, overloaded("listings of a shard", GUARDS_MAX));
            }
        }
        let Some(guard) = self.take_request(&request, turn.tick) else {
            return turn.out.reply(task.origin, Reply::Null);
        };
        // A flush needs no keys, and frees the buckets that wait for a value.
        let (waited, reads_keys) = (turn.tick - guard.asked_at, !is_flush(&guard.filters));
        if step == Step::Check && reads_keys && !task.settled && self.settled() < self.applied() {
            return self.reads.settle(task, self.applied());
        }
        let status = match step {
            Step::Queue | Step::Drain | Step::Hold => self.close_barrier(&request, turn.tick),
            Step::Check => Status { is_done: self.check_guard(&request), ..Status::default() },
            _ => Status { is_done: true, ..Status::default() },
        };
        let hold = self.guards.barrier.as_ref().and_then(|it| it.hold.as_ref());
        let end = hold.map(|(_, end)| *end).filter(|&end| reads_keys && self.settled() < end);
        let has_news = status.open.iter().any(|it| request.passing.binary_search(it).is_err());
        match (step, status.is_done, end) {
            (Step::Hold, true, Some(end)) => self.reads.settle(task, end),
            (Step::Queue | Step::Drain, false, _) if self.is_releasing() => self.retry_read(task),
            (Step::Queue, false, _) if waited < KEEP_TICKS => self.locks.hold_read(task),
            (Step::Drain, false, _) if waited == 0 && !has_news => self.locks.hold_read(task),
            _ => {
                let Guard { instance, changes, ref filters, ref notes, .. } =
                    self.guards.all[&name];
                let counted = filters.iter().filter(|it| it.op() == Op::Size);
                let sizes = counted.map(|it| self.store.keys_in(it.view().database())).collect();
                let status = Status { instance, changes, sizes, notes: notes.clone(), ..status };
                turn.out.reply(task.origin, status.into_reply());
            }
        }
    }

    /// Ends what has lasted too long. Returns the transactions that are to be refused.
    pub(crate) fn tick_guards(&mut self, now: u64) -> Vec<Task> {
        self.guards.all.retain(|_, guard| now - guard.asked_at <= LIFE_TICKS);
        self.update_guards();
        self.leave_line(|_, guard| guard.is_none_or(|it| now - it.asked_at > LINE_TICKS));
        let (age, first) = (self.guards.barrier_ticks(now), self.guards.line.front().copied());
        self.leave_line(|name, _| Some(name) == first && age > BARRIER_TICKS_MAX);
        match &self.guards.barrier {
            Some(barrier) if age.is_multiple_of(REFUSAL_TICKS) => self.locks.extract(|task| {
                matches!(task.command.op(), Op::Prepare | Op::Stage)
                    && barrier.stops(&task.command.view())
            }),
            _ => Vec::new(),
        }
    }

    pub(crate) const fn has_guards(&self) -> bool {
        !self.guards.is_idle()
    }

    /// Whether a flush holds this shard. No follower may read then, and none should take the lead.
    pub(crate) fn is_flushing(&self) -> bool {
        self.guards.is_flushing()
    }

    fn update_guards(&mut self) {
        let count = self.guards.all.len();
        if self.guards.term != self.leads_in() {
            self.guards.term = self.leads_in();
            self.guards.all.clear();
        }
        self.guards.collect(&mut self.store);
        if self.guards.all.len() < count {
            self.leave_line(|_, guard| guard.is_none());
        }
    }

    /// Returns false if there are too many.
    fn begin_guard(&mut self, name: GuardName) -> bool {
        let guards = &mut self.guards;
        let has_room = guards.all.len() < GUARDS_MAX;
        if has_room {
            guards.begun = guards.begun.wrapping_add(1);
            let instance = (self.raft.term().get() << 32) | u64::from(guards.begun);
            guards.all.entry(name).or_insert_with(|| Guard { instance, ..Guard::default() });
            if guards.is_idle() {
                guards.collect(&mut self.store);
            }
        }
        has_room
    }

    /// `None` if the guard is lost, or has had a later request.
    fn take_request(&mut self, request: &Request, now: u64) -> Option<&Guard> {
        let guard = self.guards.all.get_mut(&request.name)?;
        if ![0, guard.instance].contains(&request.instance) || request.round < guard.round {
            return None;
        }
        if request.round > guard.round {
            let confirmed = usize::try_from(request.received.checked_sub(guard.received)?).ok()?;
            guard.notes = guard.notes.get(confirmed..)?.to_vec();
            (guard.round, guard.asked_at, guard.received) = (request.round, now, request.received);
            if request.step == Step::Open {
                guard.filters.clone_from(&request.filters);
                self.leave_line(|name, _| name == request.name);
            }
        }
        self.guards.all.get(&request.name)
    }

    /// What one barrier has held goes ahead of the next, so that it cannot starve.
    const fn is_releasing(&self) -> bool {
        self.guards.is_releasing && self.has_commands_to_release()
    }

    fn close_barrier(&mut self, request: &Request, now: u64) -> Status {
        if !self.guards.line.contains(&request.name) {
            self.guards.line.push_back(request.name);
        }
        let drains = request.step != Step::Queue;
        let open = if drains { self.open_transactions(request.own) } else { Vec::new() };
        if self.guards.line[0] != request.name || self.is_releasing() {
            return Status { open, ..Status::default() };
        }
        self.guards.is_releasing = false;
        let new = || Box::new(Barrier { closed_at: now, ..Barrier::default() });
        let barrier = self.guards.barrier.get_or_insert_with(new);
        let holds = request.step == Step::Hold && open.is_empty();
        if holds {
            let filters = &self.guards.all[&request.name].filters;
            barrier.hold.get_or_insert_with(|| (filters.clone(), self.raft.last_index()));
        }
        let ends_hold = barrier.hold.take_if(|_| !holds).is_some();
        let lets_pass = barrier.passing != request.passing;
        barrier.passing.clone_from(&request.passing);
        barrier.own = request.own;
        if ends_hold || lets_pass {
            self.locks.release_all(&mut self.reads);
        }
        Status { is_done: open.is_empty(), open, ..Status::default() }
    }

    /// Whether the hold of a flush has lasted until now, or else whether the notes of a guard are
    /// complete. A prepared transaction may be committed already.
    fn check_guard(&mut self, request: &Request) -> bool {
        let holds = self.guards.line.front() == Some(&request.name)
            && self.guards.barrier.as_ref().is_some_and(|it| it.hold.is_some());
        if let Some(guard) = self.guards.all.get_mut(&request.name).filter(|_| holds) {
            guard.held_until = request.round;
        }
        self.leave_line(|name, _| name == request.name);
        let guard = &self.guards.all[&request.name];
        if is_flush(&guard.filters) {
            return guard.held_until == request.round;
        }
        let locks = self.store.buckets().iter().flat_map(|it| it.transactions().locks());
        let may_change = !self.open_transactions(request.own).is_empty()
            && !planted(Bug::GuardIgnoresPrepares)
            && locks.enumerate().any(|(count, (key, lock))| {
                count >= CHECKED_LOCKS_MAX
                    || (!is_own(request.own, lock.txn_id) && cover(&guard.filters, key))
            });
        !may_change && !self.guards.is_flushing()
    }

    /// Those of others that have locks here, or are about to.
    fn open_transactions(&self, own: Option<TransactionId>) -> Vec<TransactionId> {
        let buckets = self.store.buckets().iter().take_while(|_| self.has_locks());
        let stored = buckets.map(|it| it.transactions()).flat_map(|table| {
            table.prepared().iter().map(|it| *it.0).chain(table.staged().iter().map(|it| *it.0))
        });
        let others = stored.chain(self.locks.claimants()).filter(|&it| !is_own(own, it));
        others.collect::<BTreeSet<_>>().into_iter().collect()
    }

    fn leave_line(&mut self, leaves: impl Fn(GuardName, Option<&Guard>) -> bool) {
        let guards = &mut self.guards;
        let first = guards.line.front().copied();
        guards.line.retain(|name| !leaves(*name, guards.all.get(name)));
        if guards.line.front().copied() != first {
            (guards.barrier, guards.is_releasing) = (None, true);
            self.locks.release_all(&mut self.reads);
        }
    }
}
