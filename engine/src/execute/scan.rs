//! Iterates over the keys that a database has in one group, for `SCAN`, `KEYS`, `RANDOMKEY` and
//! `DBSIZE`.
//!
//! A key that is there from the first call of a scan to the last is returned: keys are walked slot
//! by slot, and within a slot by their positions, which never change (`store/table.rs`). A call
//! looks at a bounded number of slots, keys and bytes.

use crate::command::cursor::Cursor;
use crate::command::encoding::{CommandView, Op};
use crate::command::{Command, flags, glob};
use crate::execute::stop::ReadBlocked;
use crate::execute::value::Entry;
use crate::planted::{Bug, planted};
use crate::store::{Item, LogClock, Store};
use crate::{Database, Reply, SLOT_COUNT, SlotId};

/// Keys that one part looks at.
pub(crate) const PART_KEYS_MAX: usize = 1000;
/// Slots that one part looks at.
const PART_SLOTS_MAX: usize = 4096;
/// Bytes of keys in the answer of one part, but for the last one.
const PART_BYTES_MAX: usize = 256 << 10;
/// Steps of the pattern in one part, and so on one key.
pub(super) const PART_FUEL: u32 = 1_000_000;
/// Keys whose positions collide, and which are therefore returned together. A slot of a million
/// keys has about two, unless somebody makes them on purpose.
const COLLISIONS_MAX: usize = 10_000;
/// Bytes of such keys.
const COLLISIONS_BYTES_MAX: usize = 4 << 20;
/// Keys that are tried until one is found that has not expired.
const DRAWS_MAX: u64 = 64;

/// One part of a scan, as its group answers it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Part {
    /// Where to go on in this group; `None` at its end.
    pub(crate) next: Option<Cursor>,
    /// Keys that were looked at.
    pub(crate) seen: u64,
    /// The keys that match.
    pub(crate) keys: Vec<Reply>,
}

impl Part {
    fn reply(self) -> Reply {
        let number = |n: u64| Reply::Integer(i64::try_from(n).unwrap_or(i64::MAX));
        let next = self.next.map_or(Reply::Integer(-1), |next| number(next.number()));
        Reply::Array(vec![next, number(self.seen), Reply::Array(self.keys)])
    }

    /// Parses a group's reply; fails with the reply itself if that is no part of a scan.
    pub(crate) fn parse(reply: Reply) -> Result<Self, Reply> {
        let Reply::Array(fields) = reply else { return Err(reply) };
        match <[Reply; 3]>::try_from(fields) {
            Ok([Reply::Integer(next), Reply::Integer(seen), Reply::Array(keys)]) => {
                let next = u64::try_from(next).ok().and_then(Cursor::from_number);
                Ok(Self { next, seen: u64::try_from(seen).unwrap_or(0), keys })
            }
            _ => Err(Reply::error("ERR a node of another version answers")),
        }
    }
}

/// Answers a command on the whole group when it is `now`. `waits` says which buckets, by
/// their indexes, are behind; the one of the command's slot is not.
pub(crate) fn read(
    store: &Store,
    waits: impl Fn(usize) -> bool,
    view: &CommandView<'_>,
    now: LogClock,
) -> Result<Reply, ReadBlocked> {
    match view.op {
        Op::Size => Ok(Reply::Integer(store.keys_in(view.database()).cast_signed())),
        Op::RandomKey => random_key(store, view.database(), view.number(0) as u64, now),
        Op::Scan => scan(store, waits, view, now),
        _ => Ok(Reply::error("ERR not a read of a group")),
    }
}

/// Whether an item can be shown: `Err` if it is past its time now and not by the log clock.
fn shown(item: &Item, store: &Store, now: LogClock) -> Result<bool, ReadBlocked> {
    let has_ended = |clock| match planted(Bug::ListingShowsDueHash) {
        true => item.is_expired(clock),
        false => item.has_ended(clock),
    };
    match has_ended(store.clock()) {
        false if has_ended(now) => Err(ReadBlocked::ClockBehind),
        is_gone => Ok(!is_gone),
    }
}

/// The key of an item as clients know it.
fn name(item: &Item) -> &[u8] {
    Database::split(item.key()).1
}

/// Each key is as likely as any other, as long as few have expired and are not removed.
fn random_key(
    store: &Store,
    database: Database,
    dice: u64,
    now: LogClock,
) -> Result<Reply, ReadBlocked> {
    let count = store.keys_in(database);
    for draw in 0..DRAWS_MAX.min(count) {
        let number = dice.wrapping_add(draw.wrapping_mul(0x9E37_79B9_7F4A_7C15)) % count;
        let Some(item) = usize::try_from(number).ok().and_then(|n| store.nth(database, n)) else {
            break;
        };
        if shown(item, store, now)? {
            return Ok(Reply::Bulk(name(item).to_vec()));
        }
    }
    Ok(Reply::Null)
}

/// What a part of a scan may still look at.
struct Walk<'a> {
    store: &'a Store,
    now: LogClock,
    pattern: Option<&'a [u8]>,
    wanted_type: Option<&'static str>,
    count: usize,
    part: Part,
    bytes: usize,
    fuel: u32,
}

fn scan(
    store: &Store,
    waits: impl Fn(usize) -> bool,
    view: &CommandView<'_>,
    now: LogClock,
) -> Result<Reply, ReadBlocked> {
    let count = usize::try_from(view.number(1)).unwrap_or(0).clamp(1, PART_KEYS_MAX);
    let pattern = (view.arg_count() > 2).then(|| view.arg(2));
    let part = Part { next: None, seen: 0, keys: Vec::new() };
    let (database, wanted_type) = (view.database(), flags::scan::wanted_type(view.flags));
    let mut walk =
        Walk { store, now, pattern, wanted_type, count, part, bytes: 0, fuel: PART_FUEL };
    let first = view.slot.get();
    let mut from = u64::try_from(view.number(0)).unwrap_or(u64::MAX);
    for number in first..SLOT_COUNT {
        let Some(slot) = SlotId::new(number) else { break };
        let Some(bucket_index) = store.index_of_slot(slot) else { break };
        let far = usize::from(number - first) >= PART_SLOTS_MAX;
        if number > first && (far || walk.is_full() || waits(bucket_index)) {
            walk.part.next = Some(Cursor { slot, position: 0 });
            break;
        }
        let Some(bucket) = store.bucket(slot) else { break };
        let table = bucket.slot(database, slot).filter(|table| !table.is_empty()).into_iter();
        match walk.slot(slot, table.flat_map(|table| table.walk(from)))? {
            End::Slot => {}
            End::Part => break,
            End::Error(text) => return Ok(Reply::error(text)),
        }
        from = 0;
    }
    Ok(walk.part.reply())
}

enum End {
    /// Everything in the slot was looked at.
    Slot,
    /// The part is full; where to go on is set.
    Part,
    Error(&'static str),
}

impl Walk<'_> {
    fn is_full(&self) -> bool {
        self.part.seen as usize >= self.count || self.bytes >= PART_BYTES_MAX
    }

    fn slot<'a>(
        &mut self,
        slot: SlotId,
        items: impl Iterator<Item = (u64, &'a Item)>,
    ) -> Result<End, ReadBlocked> {
        let (mut last, mut collisions) = (None, 0);
        for (position, item) in items {
            collisions = if last == Some(position) { collisions + 1 } else { 0 };
            if let Some(last) = last.filter(|&last| last != position && self.is_full()) {
                self.part.next = Cursor::behind(slot, last);
                return Ok(End::Part);
            }
            if collisions >= COLLISIONS_MAX
                || (collisions > 0 && self.bytes >= COLLISIONS_BYTES_MAX)
            {
                return Ok(End::Error(
                    "ERR too many keys share one position of the scan, which may have 10000 keys \
                     and 4 MiB of them",
                ));
            }
            match self.meant(item) {
                None if self.part.seen == 0 || collisions > 0 => {
                    return Ok(End::Error("ERR the pattern takes too long on one key"));
                }
                // With new fuel it may do.
                None => {
                    self.part.next = Some(Cursor { slot, position });
                    return Ok(End::Part);
                }
                Some(true) if shown(item, self.store, self.now)? => {
                    let key = name(item);
                    self.bytes += key.len();
                    self.part.keys.push(Reply::Bulk(key.to_vec()));
                }
                Some(_) => {}
            }
            self.part.seen += 1;
            last = Some(position);
        }
        Ok(End::Slot)
    }

    /// Whether the type and the pattern fit; `None` without fuel.
    fn meant(&mut self, item: &Item) -> Option<bool> {
        if self.wanted_type.is_some_and(|wanted| wanted != Entry(item).type_name()) {
            return Some(false);
        }
        let Some(pattern) = self.pattern else { return Some(true) };
        glob::matches(pattern, name(item), &mut self.fuel)
    }
}

/// Whether a read is not to be confirmed by a quorum: only a planted bug says so.
pub(crate) fn is_unconfirmed_read(command: &Command) -> bool {
    planted(Bug::ScanUnconfirmed) && command.op() == Op::Scan
}
