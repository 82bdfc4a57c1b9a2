//! Repair of values that cannot be read from the local disk, by fetching them from other replicas.
//!
//! What is asked for is the value of a key of a group as the entry at one index left it: that is
//! the same on every replica, wherever each of them keeps it. What comes back is written to the log
//! once more, like a value that is moved out of an old segment, and the index is pointed at it. All
//! that wait for the value (client reads, commands, snapshots, a segment that is to be emptied)
//! wait for that. A bucket whose command waits may also go on with a later version, see
//! [`crate::group::blocked::missing_values`].
//!
//! Replicas are asked one at a time, in turn. When none of them could help, clients are sent
//! elsewhere, leadership goes to another replica, the value is tried on the own disk once more, and
//! after a while it all begins again.

use coracle_raft::{GroupId, LogIndex, LogLocation, Payload};

use crate::api::peer::{PeerMessage, ValueAnswer, ValueWanted};
use crate::core::context::Context;
use crate::core::leaders::leadership;
use crate::core::pending_reads::Open;
use crate::core::repair::replica_query::{Query, ReplicaCursor};
use crate::core::repair::unrecoverable::{self, Unrecoverable};
use crate::core::values::value_waiters;
use crate::core::values::value_writer::Relocated;
use crate::group::blocked::missing_values::{MISSING_MAX, MissingValue};
use crate::group::turn::Waiter;
use crate::planted::{Bug, planted};
use crate::request::TaskOutcome;
use crate::sorted::SortedMap;
use crate::values::located::{Located, OldValue, Relocation, Wanted};
use crate::values::record::ValueRecord;
use crate::{CoreAddr, RepairNews, SlotId};

/// Values that are repaired at once; those found beyond that are given up by whoever needs them.
const OPEN_MAX: usize = 1024;
/// Values that are on their way from other replicas into the log at once, and their bytes.
const COMING_MAX: usize = 64;
const COMING_BYTES_MAX: usize = 16 << 20;
/// Ticks until all are asked again.
const AGAIN_TICKS: u64 = 20;
/// Rounds without success after which leadership goes to another replica, in case that one can
/// reach more. After that many nobody is likely to have the value, and it would go round for ever.
const ROUNDS_SHED_MAX: u32 = 3;
/// Rounds without success (30 s at least) after which a value does not keep its segment.
const ROUNDS_GIVEN_UP: u32 = 60;

/// The state of a repair.
#[derive(Debug)]
enum Stage {
    /// The next replica is to be asked at this tick.
    Ready(u64),
    /// A replica was asked.
    Asked(Query),
    /// It is tried on the own disk.
    Reading,
    /// It is on its way into the log.
    Writing(Payload),
}

/// A value that is being repaired.
#[derive(Debug)]
struct Repair {
    wanted: Wanted,
    waiters: Vec<Waiter>,
    stage: Stage,
    replicas: ReplicaCursor,
    /// Rounds in which no replica could help.
    rounds: u32,
}

/// The values of one core that are being repaired.
#[derive(Debug)]
pub(crate) struct ValueRepairs {
    last_id: u64,
    /// By group and key.
    open: SortedMap<(GroupId, Box<[u8]>), Repair>,
    /// Those for which there is no other replica.
    pub(in crate::core) unrecoverable: Unrecoverable,
}

impl ValueRepairs {
    /// `first_id` should differ between starts, so that no late answer is taken for another.
    pub(in crate::core) fn new(first_id: u64) -> Self {
        let unrecoverable = Unrecoverable::default();
        Self { last_id: first_id, open: SortedMap::new(), unrecoverable }
    }

    pub(crate) fn len(&self) -> usize {
        self.open.len()
    }

    /// Drops the repairs of a replica that is deleted. Returns who waited for them.
    pub(in crate::core) fn forget(&mut self, group: GroupId) -> Vec<Waiter> {
        let mut waiters = Vec::new();
        self.open.retain(|key, repair| {
            if key.0 == group {
                waiters.append(&mut repair.waiters);
            }
            key.0 != group
        });
        waiters
    }

    /// Whether `waiter` waits for the repair of a key.
    pub(crate) fn waits(&self, group: GroupId, key: &[u8], waiter: Waiter) -> bool {
        let open = self.open.get(&(group, Box::from(key)));
        open.is_some_and(|open| open.waiters.contains(&waiter))
    }

    /// Values that replicas were asked for or have sent, and their bytes.
    fn coming(&self) -> (usize, usize) {
        let coming = |open: &&Repair| matches!(open.stage, Stage::Asked(_) | Stage::Writing(_));
        let coming = self.open.values().filter(coming);
        coming.fold((0, 0), |(count, bytes), open| {
            (count + 1, bytes + open.wanted.located.len as usize)
        })
    }

    /// The repair that a replica answers.
    fn answered(&mut self, from: CoreAddr, answer: u64) -> Option<(GroupId, Box<[u8]>)> {
        let mut open = self.open.iter_mut();
        let found = open.find(|(_, open)| match open.stage {
            Stage::Asked(query) => query.is_answered_by(from, answer),
            _ => false,
        });
        found.map(|(key, _)| key.clone())
    }

    /// Begins to repair an unreadable value for all that wait for it.
    pub(in crate::core) fn unreadable(&mut self, ctx: &mut Context, open: Open, why: &str) {
        let Open { wanted, group, mut waiters } = open;
        let key = (group, wanted.key.clone());
        if value_waiters::item_at(ctx, group, &wanted).is_none() {
            if self.open.get(&key).is_some_and(|repair| repair.wanted == wanted) {
                // It waits for this very read, and nothing else would end it.
                self.close(ctx, &key, None);
            }
            return value_waiters::look_again(ctx, group, &wanted, waiters);
        }
        if self.open.get(&key).is_some_and(|repair| repair.wanted != wanted) {
            // It was for a value that is gone. Its waiters must not get this one.
            self.close(ctx, &key, None);
        }
        if let Some(repair) = self.open.get_mut(&key) {
            waiters.retain(|waiter| !repair.waiters.contains(waiter));
            repair.waiters.append(&mut waiters);
            if matches!(repair.stage, Stage::Reading) {
                repair.stage = Stage::Ready(ctx.ticks + AGAIN_TICKS);
                if repair.rounds >= ROUNDS_GIVEN_UP && repair.waiters.contains(&Waiter::Gc) {
                    // The repair goes on, for a replica that comes back with the value.
                    repair.wanted.located.location = LogLocation::NOWHERE;
                    let waiters = std::mem::take(&mut repair.waiters);
                    unrecoverable::forget_location(ctx, group, &wanted);
                    value_waiters::look_again(ctx, group, &wanted, waiters);
                }
            }
            return;
        }
        let alone = ctx.peers_of(group).is_empty();
        let location = wanted.located.location;
        let mut is_news = true;
        if alone {
            // There is no other replica to help, or to come to another result without it.
            ctx.groups[group].skip_write(&wanted);
            ctx.groups.mark(group);
            is_news = self.unrecoverable.note(ctx, location);
            let is_over = self.unrecoverable.is_given_up(ctx.ticks, location);
            if is_over && waiters.contains(&Waiter::Gc) {
                unrecoverable::forget_location(ctx, group, &wanted);
            } else {
                unrecoverable::stop_waiting(
                    ctx,
                    group,
                    &wanted,
                    is_over || location == LogLocation::NOWHERE,
                );
            }
        }
        let is_full = self.open.len() >= OPEN_MAX;
        if is_news && !is_full {
            ctx.counters.values_damaged += 1;
            let why = why.to_owned();
            ctx.outgoing.report_repair(RepairNews::Damaged { group, location, why });
        }
        if alone || is_full {
            return value_waiters::give_up_value(ctx, group, waiters, why);
        }
        let (stage, replicas) = (Stage::Ready(ctx.ticks), ReplicaCursor::default());
        self.open.insert(key.clone(), Repair { wanted, waiters, stage, replicas, rounds: 0 });
        self.ask_next(ctx, key);
    }

    /// Advances the repairs whose timeouts have passed.
    pub(in crate::core) fn tick(&mut self, ctx: &mut Context) {
        let now = ctx.ticks;
        let due = self.open.iter().filter(|(_, open)| match open.stage {
            Stage::Ready(at) => at <= now,
            Stage::Asked(query) => query.is_overdue(now),
            Stage::Reading | Stage::Writing(_) => false,
        });
        let due: Vec<_> = due.map(|(key, _)| key.clone()).collect();
        for key in due {
            self.ask_next(ctx, key);
        }
    }

    /// Handles a broken link: requests on it go to the next replica.
    pub(in crate::core) fn peer_lost(&mut self, ctx: &mut Context, addr: CoreAddr) {
        let lost = self.open.iter().filter(|(_, open)| match open.stage {
            Stage::Asked(query) => query.to == addr,
            _ => false,
        });
        let lost: Vec<_> = lost.map(|(key, _)| key.clone()).collect();
        for key in lost {
            self.ask_next(ctx, key);
        }
    }

    /// Asks the next replica, or ends the round.
    fn ask_next(&mut self, ctx: &mut Context, key: (GroupId, Box<[u8]>)) {
        let (now, coming) = (ctx.ticks, self.coming());
        let Some(repair) = self.open.get_mut(&key) else { return };
        let wanted = repair.wanted.clone();
        repair.stage = Stage::Ready(now + 1);
        let Some(item) = value_waiters::item_at(ctx, key.0, &wanted) else {
            return self.close(ctx, &key, None);
        };
        let version = item.version;
        if ctx.peers_of(key.0).is_empty() {
            // The other replicas were removed. Retry the local disk, which may have recovered.
            let waiters = self.open.remove(&key).map_or_else(Vec::new, |open| open.waiters);
            return value_waiters::look_again(ctx, key.0, &wanted, waiters);
        }
        let Some(repair) = self.open.get_mut(&key) else { return };
        let fits = coming.0 == 0
            || (coming.0 < COMING_MAX
                && coming.1 + repair.wanted.located.len as usize <= COMING_BYTES_MAX);
        if !fits {
            return;
        }
        if let Some(query) = repair.replicas.next_query(ctx, key.0, &mut self.last_id) {
            repair.stage = Stage::Asked(query);
            let (group, checksum) = (key.0, coracle_crc::crc32c(&key.1));
            let key = Payload::new(key.1.to_vec(), checksum);
            let wanted = ValueWanted { id: query.id, group, version, key };
            ctx.outgoing.send(query.to, PeerMessage::ValueWanted(wanted));
            return;
        }
        self.round_failed(ctx, &key, wanted);
    }

    /// None of the other replicas could help. Clients and snapshots do not wait any longer.
    fn round_failed(&mut self, ctx: &mut Context, key: &(GroupId, Box<[u8]>), wanted: Wanted) {
        let is_overdue = self.open.get(key).is_some_and(|it| it.rounds >= ROUNDS_GIVEN_UP);
        if unrecoverable::may_go_on_alone(&ctx.groups[key.0], &key.1, is_overdue)
            && unrecoverable::stop_waiting(ctx, key.0, &wanted, false)
        {
            return self.close(ctx, key, None);
        }
        let Some(repair) = self.open.get_mut(key) else { return };
        ctx.counters.repairs_failed += 1;
        repair.replicas = ReplicaCursor::default();
        (repair.rounds, repair.stage) = (repair.rounds + 1, Stage::Reading);
        let sheds = repair.rounds <= ROUNDS_SHED_MAX;
        let patient = |waiter: &mut Waiter| !matches!(waiter, Waiter::Bucket(_) | Waiter::Gc);
        let waiters: Vec<_> = repair.waiters.extract_if(.., patient).collect();
        let blocked = repair.waiters.iter().any(|waiter| matches!(waiter, Waiter::Bucket(_)));
        ctx.reads.want(key.0, wanted, Waiter::Check);
        if sheds {
            value_waiters::give_up_value(ctx, key.0, waiters, "no other replica has it now");
            if blocked {
                leadership::shed_leadership(ctx, key.0);
            }
            return;
        }
        for waiter in waiters {
            match waiter {
                Waiter::Task(reader, _) => {
                    if let Some((task, _)) = ctx.reads.give_up(reader) {
                        ctx.out.reply(task.origin, TaskOutcome::given_up());
                    }
                }
                Waiter::Snapshot(to) => ctx.groups[key.0].sender.value_failed(to),
                Waiter::Bucket(_) | Waiter::Peer(..) | Waiter::Gc | Waiter::Check => {}
            }
        }
        ctx.groups.mark(key.0);
    }

    /// Ends the repair of a value that turned out to be readable. Returns its waiters.
    pub(in crate::core) fn readable_again(
        &mut self,
        ctx: &mut Context,
        group: GroupId,
        wanted: &Wanted,
    ) -> Vec<Waiter> {
        self.unrecoverable.forget(wanted.located.location);
        let key = (group, wanted.key.clone());
        let writing = |repair: &Repair| matches!(repair.stage, Stage::Writing(_));
        let mine = |open: &&Repair| open.wanted == *wanted && !writing(open);
        if self.open.get(&key).filter(mine).is_none() {
            return Vec::new();
        }
        let location = wanted.located.location;
        ctx.outgoing.report_repair(RepairNews::Repaired { group, location });
        self.open.remove(&key).map_or_else(Vec::new, |open| open.waiters)
    }

    /// Handles another replica's answer to a request for a value.
    pub(in crate::core) fn answered_by(
        &mut self,
        ctx: &mut Context,
        from: CoreAddr,
        answer: ValueAnswer,
    ) {
        let Some(key) = self.answered(from, answer.id) else {
            ctx.counters.ignored_messages += 1;
            return;
        };
        if !self.take_answer(ctx, &key, answer) {
            self.ask_next(ctx, key);
        }
        // There is room for another request.
        let now = ctx.ticks;
        let ready = |open: &Repair| {
            matches!(open.stage, Stage::Ready(at) if at <= now + 1) && open.replicas.is_at_start()
        };
        let next = self.open.iter().find(|(_, open)| ready(open));
        if let Some(next) = next.map(|(key, _)| key.clone()) {
            self.ask_next(ctx, next);
        }
    }

    /// Whether the answer is of use.
    fn take_answer(
        &mut self,
        ctx: &mut Context,
        key: &(GroupId, Box<[u8]>),
        answer: ValueAnswer,
    ) -> bool {
        let group = key.0;
        let Some(repair) = self.open.get(key) else { return false };
        let wanted = repair.wanted.clone();
        let Some(item) = value_waiters::item_at(ctx, group, &wanted) else {
            self.close(ctx, key, None);
            return true;
        };
        let Some(payload) = answer.value else {
            return self.goes_on_without(ctx, &wanted, group, answer.at, None);
        };
        let bucket = ctx.config.map.bucket_of_key(group, &key.1);
        let moved = ValueRecord::parse(payload.bytes());
        let meant = |moved: &ValueRecord<'_>| moved.key == &*key.1 && moved.bucket == bucket;
        let Some(moved) = moved.filter(meant) else { return false };
        let version = item.version;
        let same = (moved.version, moved.checksum) == (version, item.checksum)
            && moved.value.len() == wanted.located.len as usize;
        if same || planted(Bug::RepairTakesAnyVersion) {
            let from = OldValue::Log(wanted.located.location);
            let relocation = Relocation { group, bucket, key: wanted.key, from };
            ctx.state.push_value(relocation, payload.clone());
            if let Some(repair) = self.open.get_mut(key) {
                repair.stage = Stage::Writing(payload);
            }
            return true;
        }
        if moved.version <= version {
            return false;
        }
        let (known_at, value) = (moved.version, (moved.checksum, moved.value.to_vec()));
        self.goes_on_without(ctx, &wanted, group, known_at, Some(value))
    }

    /// A bucket waits for a value, and another replica has told what is left of it at a later
    /// entry: lets the bucket go on without the old bytes. Whether it did.
    fn goes_on_without(
        &mut self,
        ctx: &mut Context,
        wanted: &Wanted,
        group: GroupId,
        known_at: LogIndex,
        value: Option<(u32, Vec<u8>)>,
    ) -> bool {
        let here = &ctx.groups[group];
        let index = here.store.index_of_slot(SlotId::of_key(&wanted.key));
        let Some(bucket) = index else { return false };
        let passed = here.blocked().wanted_by(bucket).is_some_and(|(waits, needed_at)| {
            waits == wanted && (known_at >= needed_at || planted(Bug::LostWithoutProof))
        });
        if passed && here.blocked().need_bytes(bucket, &wanted.key, known_at) {
            ctx.groups[group].await_snapshot(bucket);
            return false;
        }
        // A transaction may lack many values, and settles them all at once.
        let others = here.missing().iter().filter(|missing| missing.bucket != bucket).count();
        // With the lines full nothing is applied that could settle the others: then this bucket
        // must go on, which empties its line.
        if !passed || (others >= MISSING_MAX && !here.blocked().is_full()) {
            return false;
        }
        let key = wanted.key.clone();
        let missing = MissingValue { bucket, key, known_at, value, is_given_up: false };
        ctx.groups.change(group, |group| group.apply_without_value(missing));
        ctx.cache.remove(wanted.located.location);
        self.close(ctx, &(group, wanted.key.clone()), None);
        ctx.groups.mark(group);
        true
    }

    /// A value that was in the log before is written: the index refers to it, or means something
    /// else by now.
    pub(in crate::core) fn relocated(&mut self, ctx: &mut Context, value: Relocated) {
        let Relocated { group, key, old, new } = value;
        let key = (group, key);
        let Some(repair) = self.open.get(&key) else { return };
        if repair.wanted.located.location != old {
            return;
        }
        match (&repair.stage, new) {
            (Stage::Writing(payload), Some(new)) => {
                let payload = payload.clone();
                ctx.cache.insert(new, payload.clone());
                ctx.tally.values_repaired += 1;
                self.close(ctx, &key, Some((new, payload)));
            }
            // It was read and moved meanwhile.
            (_, Some(_)) => self.close(ctx, &key, None),
            (Stage::Writing(_), None) => self.close(ctx, &key, None),
            (_, None) => {}
        }
    }

    /// The end of a repair, with the value if it is there.
    fn close(
        &mut self,
        ctx: &mut Context,
        key: &(GroupId, Box<[u8]>),
        value: Option<(LogLocation, Payload)>,
    ) {
        let Some(repair) = self.open.remove(key) else { return };
        let (group, location) = (key.0, repair.wanted.located.location);
        ctx.outgoing.report_repair(RepairNews::Repaired { group, location });
        let wanted = repair.wanted.clone();
        let Some((new, payload)) = value else {
            return value_waiters::look_again(ctx, group, &wanted, repair.waiters);
        };
        let located = Located { location: new, arg: Located::MOVED, ..repair.wanted.located };
        let slice = located.slice(&key.1, wanted.checksum, &payload);
        for waiter in repair.waiters {
            match waiter {
                Waiter::Task(reader, at) => match slice.clone() {
                    Some(value) => value_waiters::value_for_reader(ctx, reader, at, value),
                    None => value_waiters::look_again(ctx, group, &wanted, vec![waiter]),
                },
                Waiter::Bucket(bucket) => {
                    ctx.groups[group].unblock(bucket, Some((new, payload.clone())));
                }
                Waiter::Snapshot(to) => {
                    let value =
                        ValueRecord::parse(payload.bytes()).map_or(&[][..], |moved| moved.value);
                    ctx.groups[group].sender.value_repaired(to, &wanted, value);
                }
                Waiter::Peer(..) | Waiter::Gc | Waiter::Check => {}
            }
        }
        ctx.groups.mark(group);
    }
}
