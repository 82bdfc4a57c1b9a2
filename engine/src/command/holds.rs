//! The commands of holds (`docs/internals/holds.md`). A pop with a [`HoldTag`] leaves its elements
//! in a table of their bucket, until they are released or returned.

use std::slice;
use std::sync::Arc;

use smallvec::SmallVec;

use crate::command::encoding::{CommandView, HEADER_BYTES, Header, Op};
use crate::command::flags::list::FROM_TAIL;
use crate::command::hold_tag::{Fate, HAS_HOLD_TAG, HoldTag};
use crate::command::{Command, KEY_BYTES_MAX, glob};
use crate::{Database, Reply, SlotId, WallMillis};

/// The byte of the header that has this bit.
const FLAG_BYTE: usize = 7;
const FLAG: u8 = (HAS_HOLD_TAG >> 24) as u8;

/// Begins the name of a queue's dead jobs. Its CRC16 is 0 and it opens no hash tag, so it keeps the
/// slot.
pub(super) const DEAD_PREFIX: &[u8] = b"coracle:dead:bpbp:";
/// Begin the names of the queues of Celery, Sidekiq and RQ, whose jobs must be safe to repeat.
const JOB_QUEUES: [&[u8]; 3] = [b"celery", b"queue:", b"rq:queue:"];
/// Steps of a pattern on one name.
const PATTERN_FUEL: u32 = 1_000_000;

/// Flag of [`Op::Release`]: the holds stay, and will not count as failed deliveries.
pub(crate) const EXCUSES: u8 = 1;
/// Flag of [`Op::Return`]: the elements go to the end from which they came, as if never popped.
pub(crate) const UNDOES: u8 = 1;
/// Flag of [`Op::Hold`]: it has no hold, and ends those of its queue, which a client has deleted.
pub(crate) const PURGES: u8 = 1;

/// What the whole command of a pop tells about its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Caller {
    Plain,
    Blocked,
    /// It blocks, and is a library for which an element is safe to repeat, whatever its queue is
    /// called.
    Library,
}

impl Caller {
    /// That of a blocking pop. Celery adds a key for each priority to those of its queues. BullMQ
    /// pops only markers, which wake its workers.
    pub(crate) fn of_blocking(pop: &CommandView<'_>) -> Self {
        let suffix: &[u8] = if pop.op == Op::BZPop { b":marker" } else { b"\x06\x169" };
        let is_library = pop.own_keys().last().is_some_and(|key| key.ends_with(suffix));
        if is_library { Self::Library } else { Self::Blocked }
    }
}

/// Chooses the fates of holds.
#[derive(Clone, Debug, Default)]
pub(crate) struct Policy {
    /// The glob patterns of the queues with redelivery.
    patterns: Option<Arc<[Box<[u8]>]>>,
    /// The cluster has the feature level of holds.
    pub(crate) has_holds: bool,
}

impl Policy {
    pub(crate) fn set_patterns(&mut self, patterns: &[impl AsRef<[u8]>]) {
        let patterns = patterns.iter().map(|it| it.as_ref().into());
        self.patterns = (patterns.len() > 0).then(|| patterns.collect());
    }

    /// The fate of what `pop` takes from a queue.
    pub(crate) fn fate(&self, pop: &CommandView<'_>, caller: Caller, queue: &[u8]) -> Fate {
        let name = Database::split(queue).1;
        if caller != Caller::Plain && pop.op == Op::BLPop && self.redelivers(name) {
            Fate::Redeliver
        } else if caller == Caller::Library || is_job_queue(name) {
            Fate::Requeue
        } else {
            Fate::Dead
        }
    }

    /// The keys of a `DEL` that may have lasting holds.
    pub(crate) fn deleted_queues<'a>(
        &self,
        deletion: &CommandView<'a>,
    ) -> impl Iterator<Item = &'a [u8]> {
        let keys = self.has_holds.then(|| deletion.own_keys());
        keys.into_iter().flatten().filter(|key| {
            let name = Database::split(key).1;
            is_job_queue(name) || self.redelivers(name)
        })
    }

    /// In doubt it does.
    fn redelivers(&self, name: &[u8]) -> bool {
        let (patterns, mut fuel) = (self.patterns.as_deref().unwrap_or_default(), PATTERN_FUEL);
        patterns.iter().any(|it| glob::matches(it, name, &mut fuel).unwrap_or(true))
    }
}

fn is_job_queue(name: &[u8]) -> bool {
    JOB_QUEUES.iter().any(|prefix| name.starts_with(prefix))
}

impl Op {
    /// Whether it takes elements from a list or a sorted set, which then are only in its reply.
    #[inline]
    pub(super) const fn is_holdable(self) -> bool {
        matches!(self, Self::LPop | Self::LMPop | Self::BLPop) || self.pops_sorted_set()
    }

    const fn pops_sorted_set(self) -> bool {
        matches!(self, Self::ZPop | Self::ZMPop | Self::BZPop)
    }
}

/// What a pop has taken.
pub(crate) struct Popped<'a> {
    pub(crate) queue: &'a [u8],
    /// That of the queue among the keys.
    pub(crate) position: usize,
    pub(crate) is_sorted_set: bool,
    pub(crate) is_from_tail: bool,
    /// Elements in the order of their pops, each before its score if it has one, in nested lists.
    pub(crate) replies: &'a [Reply],
}

impl<'a> CommandView<'a> {
    #[inline]
    pub(crate) const fn has_hold_tag(&self) -> bool {
        self.bytes()[FLAG_BYTE] & FLAG != 0
    }

    #[inline]
    pub(crate) fn hold_tag(&self) -> Option<HoldTag<'a>> {
        if !self.has_hold_tag() {
            return None;
        }
        let start = self.ranges().last().map_or(HEADER_BYTES, |(_, end)| end);
        HoldTag::parse(&self.bytes()[start..self.bytes().len() - self.forward_tag_bytes()])
    }

    /// A copy of this pop, which has no tag of any kind, with a hold tag.
    pub(crate) fn with_hold_tag(&self, tag: &HoldTag<'_>) -> Command {
        let (bytes, released) = (self.bytes(), tag.released.as_flattened());
        let head = tag.head();
        let (first, rest) =
            bytes.split_first_chunk::<{ FLAG_BYTE + 1 }>().expect("it has a header");
        let mut first = *first;
        first[FLAG_BYTE] |= FLAG;
        let size = bytes.len() + head.len() + released.len() + tag.fates.len();
        Command::concat(self.op, self.slot, size, |room| {
            room.put(&first);
            room.put(rest);
            room.put(&head);
            room.put(released);
            room.put(tag.fates);
        })
    }

    /// What this pop has taken, by its reply; `None` if that is nothing.
    pub(crate) fn popped<'r>(&self, reply: &'r Reply) -> Option<Popped<'r>>
    where
        'a: 'r,
    {
        let (position, queue, replies) = match (self.op, reply) {
            (Op::LPop | Op::ZPop, Reply::Array(all)) if !all.is_empty() => {
                (0, self.key(), &all[..])
            }
            (Op::LPop, Reply::Bulk(_)) => (0, self.key(), slice::from_ref(reply)),
            (_, Reply::Array(all)) => {
                let (name, replies) = all.split_first()?;
                let is_named = |key: &[u8]| Some(Database::split(key).1) == name.as_bytes();
                let (position, queue) = self.own_keys().enumerate().find(|it| is_named(it.1))?;
                (position, queue, replies)
            }
            _ => return None,
        };
        let is_sorted_set = self.op.pops_sorted_set();
        let is_from_tail = !is_sorted_set && self.flags & FROM_TAIL != 0;
        Some(Popped { queue, position, is_sorted_set, is_from_tail, replies })
    }
}

impl Command {
    /// Whether it may take elements from a list or a sorted set, which then are only in its reply.
    /// A session keeps its replies, and a script may do anything with what it pops.
    #[inline]
    pub fn has_pops(&self) -> bool {
        let pops = self.op.is_holdable()
            || (self.op == Op::Exec && self.has_step(|step| step.op.is_holdable()));
        pops && !self.has_tag()
    }

    /// Has such elements kept until the driver [tells](crate::Core::note_replies) that the reply
    /// has left.
    pub fn hold_elements(&mut self) {
        self.is_held = self.has_pops();
    }

    pub(crate) const fn is_held(&self) -> bool {
        self.is_held
    }

    /// Whether it is a transaction that writes more than its pops. To undo those would tear it.
    pub(crate) fn writes_beside_pops(&self) -> bool {
        self.op == Op::Exec && self.has_step(|step| !step.op.is_holdable() && step.may_write())
    }

    /// Replaces each of its pops by a copy that `tag` makes.
    pub(crate) fn tag_pops(&mut self, mut tag: impl FnMut(&CommandView<'_>) -> Command) {
        let view = self.view();
        if view.op != Op::Exec {
            self.payload = tag(&view).payload;
            return;
        }
        let tagged: Vec<_> = view.parts().map(|it| it.op.is_holdable().then(|| tag(&it))).collect();
        let parts = view.parts().zip(&tagged);
        let parts =
            parts.map(|(old, new)| new.as_ref().map_or(old.bytes(), |it| it.payload.bytes()));
        self.payload = Header::of(&view).encode(&parts.collect::<Vec<_>>()).payload;
    }

    /// Its steps with hold tags. Those of a transaction have their positions in its reply.
    pub(crate) fn held_pops(
        &self,
    ) -> impl Iterator<Item = (Option<usize>, CommandView<'_>, HoldTag<'_>)> {
        let steps = self.view().steps().filter(|step| step.op != Op::Unchanged).enumerate();
        steps.filter_map(|(position, step)| {
            Some((self.is_transaction().then_some(position), step, step.hold_tag()?))
        })
    }
}

/// The key of a queue's dead jobs; `None` if its name would be too long.
pub(crate) fn dead_key(queue: &[u8]) -> Option<Vec<u8>> {
    prefixed(DEAD_PREFIX, queue)
}

/// The key in the same database whose name has this prefix, unless that is too long.
pub(super) fn prefixed(prefix: &[u8], key: &[u8]) -> Option<Vec<u8>> {
    let (database, name) = key.split_at(key.len() - Database::split(key).1.len());
    (prefix.len() + name.len() <= KEY_BYTES_MAX).then(|| [database, prefix, name].concat())
}

/// Ends holds in the bucket of `slot`, whose elements have reached their clients.
pub(crate) fn release(slot: SlotId, flags: u8, numbers: &[[u8; 8]]) -> Command {
    Header::new(Op::Release, slot, WallMillis(0))
        .with_flags(flags)
        .encode(&[numbers.as_flattened()])
}

/// Moves the elements of holds to `key`, which is their queue or its dead jobs. Its reply is their
/// count. It may leave some of the holds for a further one.
pub(crate) fn return_to(key: &[u8], flags: u8, numbers: &[[u8; 8]], at: WallMillis) -> Command {
    let header = Header::new(Op::Return, SlotId::of_key(key), at).with_flags(flags);
    header.encode(&[key, numbers.as_flattened()])
}

/// The part of a coordinator's entry that stores an encoded hold, and releases others.
pub(crate) fn hold_part(queue: &[u8], flags: u8, hold: &[u8], released: &[[u8; 8]]) -> Command {
    let header = Header::new(Op::Hold, SlotId::of_key(queue), WallMillis(0)).with_flags(flags);
    header.encode(&[queue, hold, released.as_flattened()])
}

/// The fates of a pop's keys, as its tag has them.
pub(crate) fn fates(pop: &CommandView<'_>, fate: impl Fn(&[u8]) -> Fate) -> SmallVec<[u8; 16]> {
    let mut fates = SmallVec::new();
    for key in pop.own_keys() {
        fates.push(fate(key) as u8);
    }
    while matches!(fates[..], [.., before, last] if before == last) {
        fates.pop();
    }
    fates
}

#[cfg(test)]
mod tests {
    use coracle_raft::Term;

    use super::*;
    use crate::command::decode;
    use crate::command::forward_tag::ForwardTag;

    fn command(line: &str) -> Command {
        decode(&Vec::from_iter(line.split(' ').map(str::as_bytes)), WallMillis(1)).unwrap()
    }

    #[test]
    fn a_tag_is_read_back_also_before_a_forward_tag() {
        let (pop, holder) = (command("BLPOP a celery b c 0"), crate::testing::addr(7, 3));
        let fates =
            fates(&pop.view(), |key| Policy::default().fate(&pop.view(), Caller::Blocked, key));
        assert_eq!(fates[..], [0, 1, 0]);
        let tag = HoldTag { number: 9, holder, released: &[[1; 8], [2; 8]], fates: &fates };
        let tagged = pop.view().with_hold_tag(&tag);
        let forward = ForwardTag { sender: 1, number: 2, acknowledged: 3, term: Term::new(4) };
        for command in [tagged.view().with_forward_tag(forward), tagged.clone()] {
            let view = CommandView::parse(command.payload().bytes()).unwrap();
            let read = view.hold_tag().unwrap();
            assert_eq!((read.number, read.holder, read.released), (9, holder, tag.released));
            assert_eq!([1, 3].map(|at| read.fate(at)), [Fate::Requeue, Fate::Dead]);
            assert!(view.args().eq(pop.view().args()));
        }
        let bytes = tagged.payload().bytes();
        assert!((0..bytes.len() - 2).all(|len| CommandView::parse(&bytes[..len]).is_none()));
        let other = command("GET a").view().with_hold_tag(&tag);
        assert!(CommandView::parse(other.payload().bytes()).is_none());
    }

    #[test]
    fn dead_jobs_have_the_slot_and_the_database_of_their_queue() {
        for database in Database::every() {
            for name in [&b""[..], b"celery", b"celery\x06\x163", b"a{tag}b", b"{}x", b"}{"] {
                let (queue, key) = (database.key(name), dead_key(&database.key(name)).unwrap());
                assert_eq!(SlotId::of_key(&key), SlotId::of_key(&queue));
                assert_eq!(Database::of_key(&key), database);
            }
        }
        assert_eq!(dead_key(&vec![b'x'; KEY_BYTES_MAX]), None);
    }
}
