//! Commands on the whole keyspace: `SCAN`, `KEYS`, `DBSIZE`, `RANDOMKEY`, `FLUSHDB`, `FLUSHALL`.
//!
//! The core that takes one asks the leaders of the groups, each by a command of its own that finds
//! its way like any other: through ReadIndex or the log, forwarded where that is due. On the plain
//! port all groups with slots of the database are meant; on a core's port those that this core
//! leads, because a cluster client asks every endpoint and puts the answers together; a flush
//! always means all. `WAIT` asks groups in the same way, see [`waits`].
//!
//! All but `SCAN` are atomic, see [`moment`].

mod gathering;
mod moment;
mod read_ahead;
mod step;
mod waits;

use std::collections::VecDeque;

use coracle_raft::GroupId;

pub(super) use self::gathering::scan_room_bytes;
use self::gathering::{Gathering, KeysMemory};
use self::moment::Moment;
pub(in crate::core) use self::step::Step;
use self::waits::Waits;
pub(in crate::core) use self::waits::Written;
use crate::command::Command;
use crate::command::cursor::Cursor;
use crate::command::encoding::{CommandView, Header, Op};
use crate::command::flags::scan;
use crate::core::admission;
use crate::core::context::Context;
use crate::core::guards::Guards;
use crate::core::outages;
use crate::core::requests::scan_coverage::Scans;
use crate::execute::scan::{PART_KEYS_MAX, Part};
use crate::planted::{Bug, planted};
use crate::request::{Origin, TaskOutcome, not_served, overloaded};
use crate::sorted::SortedMap;
use crate::{CoreConfig, Database, Reply, SlotId, Via, WallMillis};

/// Commands of this kind under way on one core.
const OPEN_MAX: usize = 256;
/// Of them, those that gather the keys of the whole keyspace.
const KEYS_OPEN_MAX: usize = 8;
/// Keys that one call of `SCAN` looks at, whatever its `COUNT`.
const SCAN_KEYS_MAX: u64 = 1_000_000;
/// The room that is reserved for the reply of `KEYS` before it begins.
pub(super) const KEYS_BYTES_MAX: usize = 8 << 20;
/// Groups that are asked for a random key before the keyspace is walked.
const DRAWS_MAX: u32 = 8;

/// The keyspace commands of one core.
#[derive(Debug)]
pub(in crate::core) struct Keyspace {
    next: u64,
    open: SortedMap<u64, Open>,
    /// Those of them that wait for room. A refusal would have their scripts run again and again.
    queued: VecDeque<u64>,
    random: u64,
    memory: KeysMemory,
    pub(in crate::core) guards: Guards,
    pub(in crate::core) scans: Scans,
    pub(in crate::core) waits: Waits,
}

/// One command that has not been answered.
#[derive(Debug)]
struct Open {
    origin: Origin,
    via: Via,
    at: WallMillis,
    database: Database,
    /// The flags of the client's command.
    flags: u8,
    work: Work,
    /// Groups that have not answered what they were asked.
    waiting: usize,
    moment: Option<Moment>,
}

impl Open {
    /// The header of what a group is asked, from one of its slots on.
    const fn header(&self, op: Op, slot: SlotId) -> Header {
        Header::new(op, slot, self.at).with_flags(self.flags).in_database(self.database)
    }
}

#[derive(Debug)]
enum Work {
    Scan(Gathering, u64),
    Keys(Gathering),
    Size {
        sum: i64,
    },
    Random {
        sizes: Vec<(GroupId, u64)>,
        draws: u32,
    },
    Flush {
        done: Vec<GroupId>,
        unknown: Vec<(GroupId, String)>,
        refused: Vec<(GroupId, TaskOutcome)>,
    },
}

/// The next action after a group's answer.
enum Next {
    /// More answers are awaited.
    Wait,
    /// These groups are to be asked.
    Ask(Vec<(GroupId, Command)>),
    Done(TaskOutcome),
}

impl Keyspace {
    pub(in crate::core) fn new(config: &CoreConfig) -> Self {
        let (scans, waits) = (Scans::default(), Waits::default());
        Self {
            next: 0,
            open: SortedMap::new(),
            queued: VecDeque::new(),
            random: config.seed,
            memory: KeysMemory::default(),
            guards: Guards::new(config.random(&format!("guards of {}", config.addr))),
            scans,
            waits,
        }
    }

    /// Cancels the commands of a client that has disconnected. A flush must not stop half way.
    pub(in crate::core) fn forget(&mut self, is_gone: impl Fn(Origin) -> bool) {
        self.open.retain(|_, open| {
            let is_gone = is_gone(open.origin) && !matches!(open.work, Work::Flush { .. });
            if is_gone {
                self.memory.discard(&mut open.work);
            }
            !is_gone
        });
        self.waits.forget(is_gone);
    }

    /// Takes the `WAIT` of a client that has sent writes to these shards.
    pub(in crate::core) fn wait(
        &mut self,
        ctx: &Context,
        origin: Origin,
        command: &Command,
        written: &Written,
    ) -> Step {
        self.next += 1;
        self.waits.begin(ctx, self.next, origin, command, written)
    }

    /// Whether no command is under way, `WAIT` apart.
    pub(in crate::core) fn is_idle(&self) -> bool {
        self.open.is_empty()
    }

    fn has_room_for_keys(&self) -> bool {
        let gathers = |open: &&Open| matches!(&open.work, Work::Keys(it) if it.dice.is_none());
        let count = self.open.values().filter(gathers).count();
        count - self.queued.len() < KEYS_OPEN_MAX
    }

    /// Begins the next `KEYS` of a coordinator, if it has room now.
    pub(in crate::core) fn begin_queued(&mut self, ctx: &mut Context) -> Option<Step> {
        let id = *self.queued.front().filter(|_| self.has_room_for_keys())?;
        self.queued.pop_front();
        let mut open = self.open.remove(&id)?;
        let first = self.gather(ctx, &mut open, Cursor::at_slot(0));
        self.open.insert(id, open);
        Some(self.advance(ctx, id, first))
    }

    fn refusal(&self, view: &CommandView<'_>, origin: Origin) -> Option<TaskOutcome> {
        if self.open.len() >= OPEN_MAX {
            return Some(overloaded("commands on the whole keyspace", OPEN_MAX));
        }
        let full = view.op == Op::Keys && origin.is_own_client() && !self.has_room_for_keys();
        full.then(|| overloaded("KEYS commands", KEYS_OPEN_MAX))
    }

    /// Takes a client's command on the whole keyspace.
    pub(in crate::core) fn take(
        &mut self,
        ctx: &mut Context,
        origin: Origin,
        via: Via,
        at: WallMillis,
        command: &Command,
    ) -> Step {
        let view = command.view();
        if let Some(refusal) = admission::version_refusal(ctx, command) {
            return Step::Done(origin, refusal);
        }
        if let Some(refusal) = self.refusal(&view, origin) {
            ctx.counters.refused_overload += 1;
            return Step::Done(origin, refusal);
        }
        let pattern = |n: usize| (view.arg_count() > n).then(|| view.arg(n).to_vec());
        let began_ms = ctx.clocks.boot_ms();
        let gathering = |pattern| Gathering { pattern, began_ms, ..Gathering::default() };
        let work = match view.op {
            Op::Scan if view.flags & scan::NOTHING != 0 => {
                return Step::Done(origin, scanned(None, Vec::new()).into());
            }
            Op::Scan => {
                let count = u64::try_from(view.number(1)).unwrap_or(1);
                Work::Scan(gathering(pattern(2)), count.clamp(1, SCAN_KEYS_MAX))
            }
            Op::Keys => Work::Keys(gathering(pattern(0))),
            Op::Size => Work::Size { sum: 0 },
            Op::RandomKey => Work::Random { sizes: Vec::new(), draws: 0 },
            _ => Work::Flush { done: Vec::new(), unknown: Vec::new(), refused: Vec::new() },
        };
        let position = if view.op == Op::Scan { view.number(0) } else { 0 };
        let from = Cursor { slot: view.slot, position: u64::try_from(position).unwrap_or(0) };
        if via == Via::Core && view.op == Op::Scan {
            self.scans.called(from.number(), ctx.ticks);
        }
        let (database, flags) = (view.database(), view.flags);
        let mut open = Open { origin, via, at, database, flags, work, waiting: 0, moment: None };
        self.next += 1;
        let id = self.next;
        if view.op == Op::Keys && !self.has_room_for_keys() {
            self.queued.push_back(id);
            self.open.insert(id, open);
            return Step::Wait;
        }
        let guarded = self.guard(ctx, (id, &mut open), command);
        let first = guarded.unwrap_or_else(|| self.begin(ctx, &mut open, from));
        self.open.insert(id, open);
        self.advance(ctx, id, first)
    }

    fn begin(&mut self, ctx: &mut Context, open: &mut Open, from: Cursor) -> Next {
        let via = open.via;
        let ask = |op, via| {
            let command =
                |group| (group, open.header(op, ctx.config.map.first_slot(group)).encode(&[]));
            Next::Ask(groups_of(ctx, open.database, via).map(command).collect())
        };
        match &open.work {
            Work::Scan(..) | Work::Keys(_) => self.gather(ctx, open, Some(from)),
            Work::Size { .. } | Work::Random { .. } => ask(Op::Size, via),
            Work::Flush { .. } => ask(Op::Flush, Via::Plain),
        }
    }

    /// Asks groups, or answers the client.
    fn advance(&mut self, ctx: &mut Context, id: u64, next: Next) -> Step {
        let reply = match next {
            Next::Wait => return Step::Wait,
            Next::Ask(parts) => {
                let Some(open) = self.open.get_mut(&id) else { return Step::Wait };
                open.waiting += parts.len();
                if !parts.is_empty() {
                    return Step::Ask { id, at: open.at, parts };
                }
                // Nothing is meant: this core leads no group.
                match open.work {
                    Work::Random { .. } => Reply::Null.into(),
                    _ => Reply::Integer(0).into(),
                }
            }
            Next::Done(reply) => reply,
        };
        match self.open.remove(&id) {
            Some(mut open) => {
                self.memory.discard(&mut open.work);
                open.moment.inspect(|it| self.guards.end(&it.guard, ctx));
                Step::Done(open.origin, reply)
            }
            None => Step::Wait,
        }
    }

    /// Handles the answer of one group.
    pub(in crate::core) fn part_answered(
        &mut self,
        ctx: &mut Context,
        id: u64,
        group: GroupId,
        outcome: TaskOutcome,
    ) -> Step {
        if self.waits.contains(id) {
            return self.waits.answered(ctx, id, group, outcome);
        }
        // It may have been answered already, because another group could not.
        let Some(mut open) = self.open.remove(&id) else { return Step::Wait };
        open.waiting -= 1;
        let next = self.after(ctx, (id, &mut open), group, outcome);
        self.open.insert(id, open);
        self.advance(ctx, id, next)
    }

    fn after(
        &mut self,
        ctx: &mut Context,
        (id, open): (u64, &mut Open),
        group: GroupId,
        outcome: TaskOutcome,
    ) -> Next {
        let waiting = open.waiting;
        match &mut open.work {
            Work::Scan(gathering, _) | Work::Keys(gathering) => {
                gathering.parts.answered(group, outcome.parse(Part::parse));
                self.take_part(ctx, open)
            }
            Work::Size { sum } => match outcome {
                TaskOutcome::Done(Reply::Integer(count)) => {
                    *sum += count;
                    if waiting > 0 { Next::Wait } else { Next::Done(Reply::Integer(*sum).into()) }
                }
                other => Next::Done(other),
            },
            Work::Random { sizes, draws } => {
                match outcome {
                    TaskOutcome::Done(Reply::Integer(count)) => {
                        sizes.push((group, u64::try_from(count).unwrap_or(0)));
                    }
                    // All that were tried have expired.
                    TaskOutcome::Done(Reply::Null) => sizes.retain(|&(other, _)| other != group),
                    other => return Next::Done(other),
                }
                if waiting > 0 {
                    return Next::Wait;
                }
                *draws += 1;
                let drawn = draw(sizes, dice(&mut self.random)).filter(|_| *draws <= DRAWS_MAX);
                let Some(group) = drawn else { return self.search_any_key(ctx, (id, open)) };
                let dice = dice(&mut self.random).to_le_bytes();
                let command =
                    open.header(Op::RandomKey, ctx.config.map.first_slot(group)).encode(&[&dice]);
                Next::Ask(vec![(group, command)])
            }
            Work::Flush { done, unknown, refused } => {
                match outcome {
                    TaskOutcome::Unknown(why) => unknown.push((group, why)),
                    TaskOutcome::Done(reply) if !matches!(reply, Reply::Error(_)) => {
                        done.push(group);
                    }
                    other => refused.push((group, other)),
                }
                if waiting > 0 {
                    Next::Wait
                } else if open.moment.is_some() && unknown.is_empty() && refused.is_empty() {
                    self.check(ctx, open)
                } else {
                    Next::Done(flushed(done, unknown, refused))
                }
            }
        }
    }

    /// Goes on with a `RANDOMKEY` that has drawn no key. Keys may have moved between the shards or
    /// have expired, so only a listing shows that there is none.
    fn search_any_key(&mut self, ctx: &mut Context, (id, open): (u64, &mut Open)) -> Next {
        let (dice, began_ms) = (Some(dice(&mut self.random)), ctx.clocks.boot_ms());
        open.work = Work::Keys(Gathering { dice, began_ms, ..Gathering::default() });
        let all = open.header(Op::Keys, SlotId::new(0).expect("slot 0 exists")).encode(&[b"*"]);
        let guarded =
            (!planted(Bug::RandomKeyUnguarded)).then(|| self.guard(ctx, (id, open), &all));
        guarded.flatten().unwrap_or(Next::Done(Reply::Null.into()))
    }

    /// Goes on with the part that a `SCAN` or `KEYS` waits for, if it has come.
    fn take_part(&mut self, ctx: &mut Context, open: &mut Open) -> Next {
        let (Work::Scan(gathering, _) | Work::Keys(gathering)) = &mut open.work else {
            return Next::Wait;
        };
        let Some(group) = gathering.awaited else { return Next::Wait };
        let part = match gathering.parts.take(group) {
            Some(Ok(part)) => part,
            Some(Err(failure)) => return Next::Done(failure),
            None => return Next::Wait,
        };
        gathering.parts.finished += u64::from(part.next.is_none());
        let next = part.next.or_else(|| Cursor::at_slot(ctx.config.map.slots_of(group).end));
        gathering.take(part, &mut self.memory);
        self.gather(ctx, open, next)
    }

    /// The next part of a `SCAN` or `KEYS` that has got to `cursor`, or its answer.
    fn gather(&mut self, ctx: &mut Context, open: &mut Open, cursor: Option<Cursor>) -> Next {
        let via = open.via;
        let cursor = cursor.and_then(|cursor| cursor.within(open.database.slots()));
        let cursor = cursor.and_then(|cursor| self.first_covered(ctx, cursor, via, &open.work));
        let reads_ahead = via == Via::Plain && self.memory.has_room();
        let (count, width) = match &mut open.work {
            Work::Scan(gathering, count) => {
                let left = count.saturating_sub(gathering.seen);
                let full =
                    left == 0 || gathering.ends_scan(*count, &self.memory, ctx.clocks.boot_ms());
                if full || cursor.is_none() {
                    let keys = std::mem::take(&mut gathering.keys);
                    if via == Via::Core {
                        let next = cursor.map_or(0, Cursor::number);
                        self.scans.answered(next, keys.len() as u64, ctx.ticks);
                    }
                    return Next::Done(scanned(cursor, keys).into());
                }
                let width =
                    if reads_ahead { gathering.parts.width(gathering.seen, left) } else { 0 };
                (left.min(PART_KEYS_MAX as u64), width)
            }
            Work::Keys(gathering) => {
                if let Some(refusal) = gathering.refusal(&self.memory, ctx.clocks.boot_ms()) {
                    return Next::Done(refusal.into());
                }
                let has_drawn = gathering.dice.is_some() && !gathering.keys.is_empty();
                if has_drawn || (cursor.is_none() && open.moment.is_none()) {
                    return Next::Done(gathering.take_reply().into());
                } else if cursor.is_none() {
                    return self.check(ctx, open);
                }
                (
                    PART_KEYS_MAX as u64,
                    if reads_ahead { read_ahead::GROUPS_MAX as usize } else { 0 },
                )
            }
            _ => return Next::Wait,
        };
        let Some(cursor) = cursor else { return Next::Wait };
        let (map, span) = (&ctx.config.map, ctx.config.map.span_of(cursor.slot));
        if open.origin.is_ordered() && outages::is_down(ctx, map.group_of_span(span)) {
            return Next::Done(not_served());
        }
        let (header, database) = (open.header(Op::Scan, cursor.slot), open.database);
        let (Work::Scan(gathering, _) | Work::Keys(gathering)) = &mut open.work else {
            return Next::Wait;
        };
        gathering.awaited = Some(span);
        if gathering.parts.has_answer(span) {
            return self.take_part(ctx, open);
        }
        let later = map.spans().skip(span.get() as usize + 1).take(width);
        let later = later.map(|it| (it, Cursor { slot: map.first_slot(it), position: 0 }));
        let later = later.take_while(|it| it.1.slot.get() < database.slots().end);
        let new = [(span, cursor)].into_iter().chain(later).filter(|it| gathering.parts.ask(it.0));
        let parts = Vec::from_iter(new.map(|(group, Cursor { slot, position })| {
            let (mut header, position, count) =
                (header, position.to_le_bytes(), count.to_le_bytes());
            header.slot = slot;
            match &gathering.pattern {
                Some(pattern) => (group, header.encode(&[&position, &count, pattern])),
                None => (group, header.encode(&[&position, &count])),
            }
        }));
        if parts.is_empty() { Next::Wait } else { Next::Ask(parts) }
    }

    /// Where the first group that is meant begins, from `cursor` on.
    fn first_covered(
        &self,
        ctx: &Context,
        cursor: Cursor,
        via: Via,
        work: &Work,
    ) -> Option<Cursor> {
        let covers = |group: GroupId| match work {
            _ if via == Via::Plain => true,
            Work::Scan(..) => self.scans.cover(ctx, group),
            _ => ctx.groups.are_led(group),
        };
        let (map, first) = (&ctx.config.map, ctx.config.map.span_of(cursor.slot));
        let span =
            map.spans().skip(first.get() as usize).find(|&it| covers(map.group_of_span(it)))?;
        if span == first { Some(cursor) } else { Cursor::at_slot(map.slots_of(span).start) }
    }
}

fn groups_of(ctx: &Context, database: Database, via: Via) -> impl Iterator<Item = GroupId> {
    let groups = ctx.config.map.groups_of_database(database);
    groups.filter(move |&group| via == Via::Plain || ctx.groups.are_led(group))
}

/// Splitmix64.
const fn dice(random: &mut u64) -> u64 {
    *random = random.wrapping_add(0x9E37_79B9_7F4A_7C15);
    let mixed = (*random ^ (*random >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    mixed ^ (mixed >> 31)
}

/// A group, each as likely as it has keys.
fn draw(sizes: &[(GroupId, u64)], dice: u64) -> Option<GroupId> {
    let total: u64 = sizes.iter().map(|(_, count)| count).sum();
    let mut number = dice.checked_rem(total)?;
    let drawn = sizes.iter().find(|(_, count)| {
        let here = number < *count;
        number = number.saturating_sub(*count);
        here
    });
    drawn.map(|(group, _)| *group)
}

fn scanned(next: Option<Cursor>, keys: Vec<Reply>) -> Reply {
    let cursor = next.map_or(0, Cursor::number).to_string().into_bytes();
    Reply::Array(vec![Reply::Bulk(cursor), Reply::Array(keys)])
}

/// The answer to a flush. If nothing was done for certain, it is the error of one group, which
/// says so; if the groups differ, nobody may take it for certain, and it tells which ones did what.
fn flushed(
    done: &[GroupId],
    unknown: &[(GroupId, String)],
    refused: &[(GroupId, TaskOutcome)],
) -> TaskOutcome {
    if unknown.is_empty() && refused.is_empty() {
        return Reply::OK.into();
    }
    if let ([], [], [(_, refusal), ..]) = (done, unknown, refused) {
        return refusal.clone();
    }
    const SHOWN_MAX: usize = 16;
    let list = |groups: &mut dyn Iterator<Item = GroupId>| {
        let mut shown: Vec<String> = Vec::new();
        for group in groups {
            if shown.len() == SHOWN_MAX {
                shown.push("...".to_owned());
                break;
            }
            shown.push(group.get().to_string());
        }
        if shown.is_empty() { "none".to_owned() } else { shown.join(",") }
    };
    let why = unknown.first().map(|(_, text)| text.clone()).or_else(|| {
        refused.first().and_then(|(_, refusal)| match refusal.clone().into_reply() {
            Reply::Error(text) => Some(text),
            _ => None,
        })
    });
    TaskOutcome::Unknown(format!(
        "flushed groups: {}; not flushed: {}; perhaps: {} ({})",
        list(&mut done.iter().copied()),
        list(&mut refused.iter().map(|(group, _)| *group)),
        list(&mut unknown.iter().map(|(group, _)| *group)),
        why.unwrap_or_default(),
    ))
}
