//! The reads of a large command: keys in pages, and on a node without a replica also rows.

use std::mem;

use crate::command::Command;
use crate::command::encoding::{CommandView, Op};
use crate::command::step::StepLimits;
use crate::command::tiny_limits::effective;
use crate::command::two_phase::{
    self, LOCAL, MAY_PROBE, VERIFIES, WATCHES, WITH_LOG_TIME, WITH_ROWS,
};
use crate::execute::fetch::{Found, Need, ShardState};
use crate::execute::large::{Order, Phase, Planner};
use crate::execute::work_budget::out_of_memory;
use crate::store::collection::decode_rows;
use crate::store::{Editor, Garbage};
use crate::{Reply, SlotId};

/// Memory of a fetched key beside its name and its value.
pub(super) const KNOWN_BYTES: usize = 256;
/// Into how many pages a page is cut whose values are too long.
const SPLIT_COUNT: usize = 8;
/// Bytes of the keys of a page.
const PAGE_BYTES: usize = 1 << 20;

impl Planner {
    /// Adds the requests for so much of these keys, which may repeat.
    pub(super) fn ask_for(&mut self, mut keys: Vec<(&[u8], Need)>) {
        keys.sort_unstable_by(|a, b| a.0.cmp(b.0).then(b.1.cmp(&a.1)));
        keys.dedup_by_key(|it| it.0);
        self.known.reserve(keys.len().saturating_sub(self.known.len()));
        self.ask_for_each(keys.into_iter());
    }

    /// The same without sorting them. A key may repeat only if it is not known, with the same need.
    pub(super) fn ask_for_each<'a>(&mut self, keys: impl Iterator<Item = (&'a [u8], Need)>) {
        let mut wanted = Vec::with_capacity(keys.size_hint().0);
        for (key, need) in keys {
            let known = (need == Need::Whole).then(|| self.known.get(key)).flatten();
            match known.filter(|it| it.is_remote()) {
                Some(found) => self.requests.push_back(two_phase::rows(key, found.version, 0)),
                None => wanted.push((self.brief.map.group_of_slot(SlotId::of_key(key)), need, key)),
            }
        }
        // Those with values come first in a page.
        wanted.sort_by_key(|&(group, need, _)| (group, need == Need::Metadata));
        let may_write = self.brief.member.command.view().may_write();
        for shard in wanted.chunk_by(|a, b| a.0 == b.0) {
            let has_replica = self.brief.map.replicas(shard[0].0).any(|it| it == self.brief.node);
            let mut rest = shard;
            while !rest.is_empty() {
                let page;
                (page, rest) = rest.split_at(page_len(rest.iter().map(|it| it.2)));
                let with_rows = page.iter().any(|it| it.1 >= Need::Rows);
                let flags = (u8::from(may_write) * WITH_LOG_TIME)
                    | (u8::from(self.brief.member.command.is_watch()) * WATCHES)
                    | (u8::from(self.phase == Phase::Verifying) * VERIFIES)
                    | (u8::from(with_rows) * (WITH_ROWS | MAY_PROBE))
                    | (u8::from(with_rows && has_replica) * LOCAL);
                let keys: Vec<_> = page.iter().map(|it| it.2).collect();
                self.ask_page(flags, &keys, page.partition_point(|it| it.1 > Need::Metadata));
            }
        }
    }

    fn ask_page(&mut self, flags: u8, keys: &[&[u8]], with_values: usize) {
        let holder = (!self.piece_counts.is_empty()).then_some(self.brief.txn_id);
        self.requests.push_back(two_phase::fetch(holder, flags, keys, with_values));
    }

    /// Takes the answers that have come. They may call for further requests.
    pub(super) fn take_answers(&mut self) -> Result<(), Order> {
        if !self.awaited.is_empty() {
            self.effort.count_wait(self.found.is_empty());
        }
        let awaited = mem::take(&mut self.awaited).into_iter();
        for ((key, _), found) in awaited.zip(mem::take(&mut self.found)) {
            self.known_bytes += found.value.len();
            self.insert(&key, found);
        }
        for (request, reply) in mem::take(&mut self.answers) {
            match reply {
                None => self.split(&request)?,
                Some(reply) if request.op() == Op::Rows => {
                    self.take_rows(&request.view(), reply)?;
                }
                Some(reply) => self.take_keys(&request.view(), reply)?,
            }
        }
        if self.known_bytes <= self.brief.room_bytes {
            return Ok(());
        }
        Err(Order::RefuseForMemory(out_of_memory(self.known_bytes, self.brief.room_bytes).into()))
    }

    fn split(&mut self, request: &Command) -> Result<(), Order> {
        let (view, keys) = (request.view(), Vec::from_iter(request.keys()));
        if keys.len() == 1 {
            return Err(Order::Refuse(Reply::error("ERR a value is too long to be fetched")));
        }
        let count = keys.len().div_ceil(SPLIT_COUNT);
        for (page, first) in keys.chunks(count).zip((0..).step_by(count)) {
            self.ask_page(
                view.flags,
                page,
                view.counted_keys().saturating_sub(first).min(page.len()),
            );
        }
        Ok(())
    }

    fn take_keys(&mut self, request: &CommandView<'_>, reply: Reply) -> Result<(), Order> {
        let state = ShardState::parse(reply, request.keys().count()).map_err(Order::Refuse)?;
        let mut keys = request.keys().zip(state.keys);
        if self.phase == Phase::Verifying {
            let is_same = keys.all(|(key, found)| self.known[key].is_confirmed_by(&found));
            return is_same.then_some(()).ok_or(Order::Retry);
        }
        self.wall = Some(self.wall.map_or(state.wall, |other| other.min(state.wall)));
        self.fetches += 1;
        self.known_bytes += state.bytes;
        let need = if request.flags & WITH_ROWS == 0 { Need::Value } else { Need::Rows };
        for (position, (key, mut found)) in keys.enumerate() {
            found.need = if position < request.counted_keys() { need } else { Need::Metadata };
            found.is_local = request.flags & LOCAL != 0;
            // The keys that it has locked stay as they are, so they count as one snapshot.
            found.snapshot = match self.locked.binary_search_by(|it| (**it).cmp(key)) {
                Ok(_) => Some(0),
                Err(_) => (!state.has_locks).then_some(self.fetches),
            };
            self.insert(key, found);
        }
        if state.is_contested { Err(Order::Retry) } else { Ok(()) }
    }

    fn insert(&mut self, key: &[u8], found: Found) {
        self.clock.note(&found);
        if self.known.insert(key.into(), found).is_none() {
            self.known_bytes += KNOWN_BYTES + key.len();
        }
    }

    fn take_rows(&mut self, request: &CommandView<'_>, reply: Reply) -> Result<(), Order> {
        let (bytes, len, rest) = match &reply {
            Reply::Null => return Err(Order::Retry),
            Reply::Array(parts) => match &parts[..] {
                [Reply::Bulk(bytes), Reply::Integer(len), rest @ ..] => (&bytes[..], *len, rest),
                [Reply::Value(slice), Reply::Integer(len), rest @ ..] => {
                    (slice.bytes(), *len, rest)
                }
                _ => (&[][..], 0, &[][..]),
            },
            _ => return Err(Order::Refuse(reply)),
        };
        let found = self.known.get_mut(request.key()).expect("it was fetched");
        let (Some(collection), Some(rows)) = (&mut found.collection, decode_rows(bytes)) else {
            return Err(Order::Refuse(Reply::error("ERR a node of another version answers")));
        };
        let (before, end) = (collection.memory_bytes(), collection.len());
        Editor::new(collection, &mut Garbage::default(), None).insert_all(end, &rows);
        self.known_bytes += collection.memory_bytes() - before;
        if collection.len() < usize::try_from(len).unwrap_or(0) {
            self.requests.push_back(two_phase::rows(
                request.key(),
                found.version,
                collection.len(),
            ));
        } else if let [Reply::Integer(hidden_until)] = rest {
            collection.hide_until(hidden_until.cast_unsigned());
        }
        Ok(())
    }
}

/// How many of these keys make the next page.
fn page_len<'a>(keys: impl Iterator<Item = &'a [u8]>) -> usize {
    let mut bytes = 0;
    let fits = |key: &&[u8]| {
        bytes += key.len();
        bytes <= effective(PAGE_BYTES)
    };
    keys.take(StepLimits::current().piece_items).take_while(fits).count().max(1)
}
