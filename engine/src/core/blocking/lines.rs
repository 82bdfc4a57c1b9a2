//! The line of waiters for each key, and the polls that this core has open for them.
//!
//! A line with a sleeping waiter is in a poll, or about to be, unless waiters that it has woken are
//! still trying: until then the leader would report the elements that they are about to take.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use coracle_raft::GroupId;

use crate::command::poll::Want;
use crate::ids::id_map::IdMap;
use crate::planted::{Bug, planted};
use crate::{ClusterMap, SlotId};

/// Bytes accounted for a place in a line or in a poll, beside the key.
pub(super) const LINE_BYTES: usize = 192;
/// Keys of one poll. An element for one of them ends the poll for all.
const POLL_KEYS_MAX: usize = 64;
/// Bytes of them, unless one alone has more.
const POLL_BYTES_MAX: usize = 64 << 10;

#[derive(Debug, Default)]
struct Line {
    /// The sleeping waiters. Their numbers are in the order of arrival.
    sleepers: BTreeSet<u64>,
    /// Waiters that it has woken, and whose tries are under way.
    tries: u32,
    is_polled: bool,
}

#[derive(Debug, Default)]
pub(super) struct Lines {
    lines: BTreeMap<Want, Line>,
    /// Lines that may need a poll.
    due: Vec<Want>,
    /// Lines whose poll has failed or was of no use. They are due in the next tick.
    delayed: Vec<Want>,
    last_poll: u64,
    polls: IdMap<u64, Vec<Want>>,
    /// Bytes of the wants in `polls`, which may outlive their waiters.
    polled_bytes: usize,
}

impl Lines {
    pub(super) fn join(&mut self, waiter: u64, wants: &[Want]) {
        for want in wants {
            let line = self.lines.entry(want.clone()).or_default();
            line.sleepers.insert(waiter);
            if !line.is_polled {
                self.due.push(want.clone());
            }
        }
    }

    pub(super) fn leave(&mut self, waiter: u64, wants: &[Want]) {
        for want in wants {
            self.change(want, |line| _ = line.sleepers.remove(&waiter));
        }
    }

    /// The key and the number of sleepers of each line.
    pub(super) fn lengths(&self) -> impl Iterator<Item = (&[u8], usize)> {
        self.lines.iter().map(|(want, line)| (want.key(), line.sleepers.len()))
    }

    pub(super) fn oldest(&self, want: &Want) -> Option<u64> {
        self.lines.get(want)?.sleepers.first().copied()
    }

    /// Whether a poll is open, which suggests that the key has no elements.
    pub(super) fn is_polled(&self, want: &Want) -> bool {
        self.lines.get(want).is_some_and(|line| line.is_polled)
    }

    pub(super) fn try_begins(&mut self, want: &Want) {
        self.change(want, |line| line.tries += 1);
    }

    pub(super) fn try_ends(&mut self, want: Want) {
        self.change(&want, |line| line.tries -= 1);
        if !planted(Bug::WakeUpLost) {
            self.due.push(want);
        }
    }

    /// Opens the polls that are due, and returns their numbers.
    pub(super) fn open_polls(&mut self, map: &ClusterMap) -> Vec<u64> {
        let mut filling: BTreeMap<GroupId, (u64, usize, usize)> = BTreeMap::new();
        let first = self.last_poll + 1;
        for want in mem::take(&mut self.due) {
            let is_due = |it: &&mut Line| !it.is_polled && it.tries == 0;
            let Some(line) = self.lines.get_mut(&want).filter(is_due) else { continue };
            line.is_polled = true;
            let group = map.group_of_slot(SlotId::of_key(want.key()));
            let (id, keys, bytes) = filling.entry(group).or_insert((0, POLL_KEYS_MAX, 0));
            if *keys == POLL_KEYS_MAX || *bytes + want.size_bytes() > POLL_BYTES_MAX {
                self.last_poll += 1;
                (*id, *keys, *bytes) = (self.last_poll, 0, 0);
            }
            (*keys, *bytes) = (*keys + 1, *bytes + want.size_bytes());
            self.polled_bytes += want_bytes(&want);
            self.polls.entry(*id).or_default().push(want);
        }
        (first..=self.last_poll).collect()
    }

    pub(super) fn wants_of(&self, poll: u64) -> &[Want] {
        &self.polls[&poll]
    }

    /// Ends a poll, and returns its lines. With `delays` the next one waits for a tick.
    pub(super) fn close_poll(&mut self, poll: u64, delays: bool) -> Vec<Want> {
        let wants = self.polls.remove(&poll).expect("a poll is answered once");
        for want in &wants {
            self.polled_bytes -= want_bytes(want);
            self.change(want, |line| line.is_polled = false);
        }
        let next = if delays { &mut self.delayed } else { &mut self.due };
        next.extend(wants.iter().cloned());
        wants
    }

    pub(super) fn tick(&mut self) {
        self.due.append(&mut self.delayed);
    }

    pub(super) const fn has_due(&self) -> bool {
        !self.due.is_empty()
    }

    pub(super) const fn polled_bytes(&self) -> usize {
        self.polled_bytes
    }

    /// Changes a line, and removes it if nothing is left in it.
    fn change(&mut self, want: &Want, change: impl FnOnce(&mut Line)) {
        let Some(line) = self.lines.get_mut(want) else { return };
        change(line);
        if line.sleepers.is_empty() && line.tries == 0 && !line.is_polled {
            self.lines.remove(want);
        }
    }
}

pub(super) fn want_bytes(want: &Want) -> usize {
    LINE_BYTES + want.size_bytes()
}
