//! Cores tell each other what time it is, see [`crate::group::log_time`].

use coracle_raft::{Drain, GroupId, Payload, Term};

use crate::api::peer::PeerMessage;
use crate::core::context::{Context, Link};
use crate::group::Group;
use crate::store::LOG_TIME;
use crate::{CoreAddr, DiskSpace, WallMillis};

/// The first version of the protocol between nodes with log time.
const LOG_TIME_VERSION: u16 = 2;

/// What a core tells others of the time.
#[derive(Debug, PartialEq, Eq)]
struct Times {
    /// What its node's wall clock shows.
    wall: WallMillis,
    /// Log time and the term it is from, for the groups of which it is known.
    groups: Vec<(GroupId, Term, u64)>,
}

impl Times {
    /// Little-endian: wall time u64; then for each group its number, u32, the term and log time,
    /// both u64.
    fn encode(&self) -> Payload {
        let mut bytes = Vec::with_capacity(8 + 20 * self.groups.len());
        bytes.extend_from_slice(&self.wall.0.to_le_bytes());
        for (group, term, log) in self.groups.iter() {
            bytes.extend_from_slice(&group.get().to_le_bytes());
            bytes.extend_from_slice(&term.get().to_le_bytes());
            bytes.extend_from_slice(&log.to_le_bytes());
        }
        let checksum = crc32c::crc32c(&bytes);
        Payload::new(bytes, checksum)
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let (wall, rest) = bytes.split_first_chunk()?;
        let (rows, []) = rest.as_chunks::<20>() else { return None };
        let read = |row: &[u8; 20]| {
            let (group, rest) = row.split_first_chunk()?;
            let ([term, log], []) = rest.as_chunks() else { return None };
            let [term, log] = [term, log].map(|number| u64::from_le_bytes(*number));
            (log < LOG_TIME).then_some((
                GroupId::new(u32::from_le_bytes(*group)),
                Term::new(term),
                log,
            ))
        };
        let groups = rows.iter().map(read).collect::<Option<_>>()?;
        Some(Self { wall: WallMillis(u64::from_le_bytes(*wall)), groups })
    }
}

impl Context {
    /// Looks after log time, once per tick.
    pub(in crate::core) fn tick_times(&mut self, groups: &[GroupId]) {
        let may_write = self.space < DiskSpace::Out;
        for &id in groups {
            let is_measured = self.groups[id].tick_time(&self.clocks, may_write);
            self.counters.outages_measured += u64::from(is_measured);
            if may_write && self.groups.are_led(id) {
                self.ready_time(id);
                if self.groups[id].raft.needs_drain(Drain::All) {
                    self.groups.mark(id);
                }
            }
        }
        if self.ticks.is_multiple_of(u64::from(self.config.leads_interval_ticks)) {
            self.tell_times(None);
        }
    }

    /// Has log time ready for a write in a group led here. The others are told at the same time, so
    /// that a replica that has an entry with it knows how it goes on.
    pub(in crate::core) fn ready_time(&mut self, id: GroupId) {
        // Ahead of each write, so that the first time to live is one of log time already.
        if self.groups[id].may_start_time() && self.all_read_log_time(id) {
            self.groups[id].start_time(&self.clocks);
        }
        if self.groups[id].has_time_to_tell() {
            self.tell_times(None);
        }
    }

    /// Whether all members of a group understand log time.
    fn all_read_log_time(&self, id: GroupId) -> bool {
        // Then all nodes do, also those that have had no link since the start.
        if self.config.map.level() >= crate::FeatureLevel::V1 {
            return true;
        }
        let me = self.config.addr.node;
        self.groups[id].members().into_iter().all(|node| {
            let link = self.links.get(&self.peer_core(node));
            node == me || link.is_some_and(|link| link.version >= LOG_TIME_VERSION)
        })
    }

    /// Tells the cores with the same groups what time it is, or only one of them.
    pub(in crate::core) fn tell_times(&mut self, only: Option<CoreAddr>) {
        let me = self.config.addr;
        let hears = |(to, link): (&CoreAddr, &Link)| {
            let is_meant = only.is_none_or(|only| only == *to);
            let shares = to.core == me.core && to.node != me.node;
            (is_meant && shares && link.version >= LOG_TIME_VERSION).then_some(*to)
        };
        let hearers: Vec<_> = self.links.iter().filter_map(hears).collect();
        // Before the first tick this node's own clock is not known.
        if hearers.is_empty() || !self.clocks.knows(me.node) {
            return;
        }
        if only.is_none() {
            self.groups.iter_mut().for_each(|group| group.note_time_sent());
        }
        let known = |group: &Group| {
            let (term, log) = group.known_time(&self.clocks)?;
            Some((group.id, term, log))
        };
        let groups = self.groups.iter().filter_map(known).collect();
        let times = Times { wall: WallMillis(self.clocks.own()), groups }.encode();
        self.sends.extend(hearers.into_iter().map(|to| (to, PeerMessage::Times(times.clone()))));
    }

    /// Another core has told what time it is there.
    pub(super) fn on_peer_times(&mut self, from: CoreAddr, bytes: &[u8]) {
        let shares = from.core == self.config.addr.core && from.node != self.config.addr.node;
        let Some(times) = Times::parse(bytes).filter(|_| shares) else {
            self.counters.ignored_messages += 1;
            return;
        };
        self.clocks.read(from.node, times.wall);
        for (group, term, log) in times.groups {
            match self.groups.get_mut(group) {
                Some(group) => group.on_peer_time(term, log, &self.clocks),
                None => self.counters.ignored_messages += 1,
            }
        }
    }
}
