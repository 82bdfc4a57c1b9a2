//! How long the cores that share groups take to answer and to write, and which of them are slow
//! (`docs/internals/failover.md`).
//!
//! A core cannot measure its own stalls against others, so its peers judge it. It is *slow* while
//! most of them find its *delay* far above the median. Each node has one voice in this, however
//! many cores it has. Times are of the boot clock, in ms.
//!
//! Not here: the messages, and what a slow core does (`cluster::slowness`).

use std::collections::VecDeque;

use coracle_control::Start;
use coracle_raft::NodeId;

use crate::CoreAddr;
use crate::sorted::SortedMap;

/// A delay is the median of so many samples, so one pause makes no core slow.
const SAMPLES: usize = 15;
/// No shorter delay is slow.
const SLOW_MS_MIN: u64 = 30;
/// A slow core's delay is more than so many times the median.
const SLOW_FACTOR: u64 = 5;
/// What a peer has said counts for so long. After that its request is repeated, too.
const FRESH_MS: u64 = 2000;
/// For so long the peers must agree.
const ONSET_MS: u64 = 1000;
/// For so long a core stays slow after that. It may be fast only because it leads nothing, so each
/// relapse doubles the time.
const PROBATION_MS_MIN: u64 = 3000;
const PROBATION_MS_MAX: u64 = 96_000;
/// A core that is slow again within this time has relapsed.
const RELAPSE_MS: u64 = 60_000;
/// A disk is slow if its writes keep taking this long, whatever the others take.
const SLOW_WRITE_MS: u64 = 250;
/// With each sample, the peak of write times loses its part of this number.
const PEAK_DECAY: u64 = 32;
/// A longer stall would take long to be forgotten.
const PEAK_MS_MAX: u64 = 2000;

/// A core's answer to the question how it is doing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Condition {
    /// Its longest write of the last heartbeat interval, finished or not.
    pub(super) write_ms: u64,
    pub(super) has_replicas: bool,
    /// See [`Core::set_busy`](crate::Core::set_busy).
    pub(super) is_busy: bool,
    pub(super) is_slow: bool,
    /// It has yet to apply much of the log that it found at its start.
    pub(super) is_replaying: bool,
}

/// The latest samples of a time.
#[derive(Debug, Default)]
struct Samples([u64; SAMPLES]);

impl Samples {
    fn add(&mut self, ms: u64) {
        self.0.rotate_right(1);
        self.0[0] = ms;
    }

    fn longest(&self) -> u64 {
        self.0.into_iter().fold(0, u64::max)
    }

    fn median(&self) -> u64 {
        median(&mut self.0.clone())
    }
}

/// The write times of one core.
#[derive(Debug, Default)]
struct Disk {
    samples: Samples,
    peak_ms: u64,
}

impl Disk {
    fn add(&mut self, ms: u64) {
        self.samples.add(ms);
        self.peak_ms = ms.min(PEAK_MS_MAX).max(self.peak_ms - self.peak_ms.div_ceil(PEAK_DECAY));
    }
}

#[derive(Debug, Default)]
struct Peer {
    /// The shortest round trip since its start. It is the distance, and no part of the delay.
    distance_ms: Option<u64>,
    round_trips: Samples,
    disk: Disk,
    condition: Condition,
    /// When the open request was first sent, and when last.
    asked: Option<(u64, u64)>,
    fresh_until: u64,
    /// Until when it finds this core slow.
    accuses_until: u64,
}

/// The delays as one core sees them.
#[derive(Debug, Default)]
pub(super) struct Delays {
    peers: SortedMap<CoreAddr, Peer>,
    starts: SortedMap<NodeId, Start>,
    pub(super) own: Condition,
    disk: Disk,
    /// When each batch that is not durable yet was handed out.
    writes: VecDeque<u64>,
    /// The longest of those that have ended since the last sample.
    longest_write_ms: u64,
    sampled_at: u64,
    /// The real length of the last ticks.
    tick_ms: u64,
    /// The highest peak of any disk.
    peak_ms: u64,
    accused_since: Option<u64>,
    slow_until: Option<u64>,
    probation_ms: u64,
}

impl Delays {
    pub(super) fn write_began(&mut self, now: u64) {
        self.writes.push_back(now);
    }

    pub(super) fn write_ended(&mut self, now: u64) {
        let began = self.writes.pop_front().expect("writes end in their order");
        self.longest_write_ms = self.longest_write_ms.max(now.saturating_sub(began));
    }

    /// Takes a sample of this core's disk, `ticks` after the last one.
    pub(super) fn sample(&mut self, now: u64, ticks: u64, is_known: impl Fn(NodeId) -> bool) {
        let open_ms = self.writes.front().map_or(0, |&began| now.saturating_sub(began));
        self.own.write_ms = open_ms.max(std::mem::take(&mut self.longest_write_ms));
        self.disk.add(self.own.write_ms);
        self.tick_ms = now.saturating_sub(std::mem::replace(&mut self.sampled_at, now)) / ticks;
        self.peers.retain(|at, _| is_known(at.node));
        self.starts.retain(|&node, _| is_known(node));
        self.peak_ms =
            self.fresh(now).map(|(_, it)| it.disk.peak_ms).fold(self.disk.peak_ms, u64::max);
        self.judge_itself(now);
    }

    /// Whether a peer is to be asked now. With one request at a time, a pause is one sample.
    pub(super) fn ask(&mut self, at: CoreAddr, now: u64) -> bool {
        let peer = self.peers.get_or_default(at);
        let is_due = peer.asked.is_none_or(|(_, last)| now >= last + FRESH_MS);
        if is_due {
            peer.asked.get_or_insert((now, now)).1 = now;
        }
        is_due
    }

    pub(super) fn answered(&mut self, at: CoreAddr, sent: u64, condition: Condition, now: u64) {
        let peer = self.peers.get_or_default(at);
        if peer.asked.take_if(|(first, _)| (*first..=now).contains(&sent)).is_some() {
            let distance_ms = peer.distance_ms.unwrap_or(u64::MAX).min(now - sent);
            peer.distance_ms = Some(distance_ms);
            peer.round_trips.add(now - sent - distance_ms);
            peer.disk.add(condition.write_ms);
            (peer.condition, peer.fresh_until) = (condition, now + FRESH_MS);
        }
    }

    /// Takes a peer's opinion of this core.
    pub(super) fn note_opinion(&mut self, at: CoreAddr, finds_slow: bool, now: u64) {
        self.peers.get_or_default(at).accuses_until = if finds_slow { now + FRESH_MS } else { 0 };
        self.judge_itself(now);
    }

    pub(super) fn link_lost(&mut self, at: CoreAddr) {
        if let Some(peer) = self.peers.get_mut(&at) {
            (peer.asked, peer.fresh_until) = (None, 0);
        }
    }

    /// A node that has started again may be on another machine.
    pub(super) fn note_start(&mut self, node: NodeId, start: Start) {
        if self.starts.insert(node, start) != Some(start) {
            self.peers.retain(|at, _| at.node != node);
        }
    }

    /// The delay above which this core finds a peer slow.
    pub(super) fn threshold_ms(&self, now: u64) -> u64 {
        let storing: Vec<_> = self.fresh(now).filter(|(_, it)| it.condition.has_replicas).collect();
        let delay = |it: &Peer| it.round_trips.median().max(it.disk.samples.median());
        let nodes = storing.chunk_by(|one, other| one.0 == other.0);
        let delays = nodes.filter_map(|cores| cores.iter().map(|(_, it)| delay(it)).min());
        let own = self.own.has_replicas.then(|| self.disk.samples.median());
        let mut delays: Vec<_> = delays.chain(own).collect();
        // A driver may advance the clock only once per tick.
        median(&mut delays).saturating_mul(SLOW_FACTOR).max(SLOW_MS_MIN).max(self.tick_ms)
    }

    /// Whether a peer's delay is above that. The work of a busy one would only move with its
    /// leaderships, so nothing but a stalled disk counts against it: writes that take far longer
    /// than any pause of the core.
    pub(super) fn finds_slow(&self, at: CoreAddr, threshold_ms: u64) -> bool {
        self.peers.get(&at).is_some_and(|peer| {
            let (trip_ms, write_ms) = (peer.round_trips.median(), peer.disk.samples.median());
            match peer.condition.is_busy {
                true => write_ms > threshold_ms.max(2 * peer.round_trips.longest()),
                false => trip_ms.max(write_ms) > threshold_ms,
            }
        })
    }

    /// The round trip to a peer when nobody is busy.
    pub(super) fn distance_ms(&self, at: CoreAddr) -> Option<u64> {
        self.peers.get(&at)?.distance_ms
    }

    /// The longest recent round trip to a peer, finished or not.
    pub(super) fn round_trip_ms_max(&self, at: CoreAddr, now: u64) -> u64 {
        self.peers.get(&at).map_or(0, |peer| {
            let open_ms = peer.asked.map_or(0, |(first, _)| now.saturating_sub(first));
            open_ms.max(peer.distance_ms.unwrap_or(0) + peer.round_trips.longest())
        })
    }

    /// Whether a peer has last said that it is slow.
    pub(super) fn is_slow(&self, at: CoreAddr) -> bool {
        self.peers.get(&at).is_some_and(|peer| peer.condition.is_slow)
    }

    /// Whether a peer has last said that it replays its log. Its log may match the leader's, but as
    /// leader it would serve nothing until it has applied all.
    pub(super) fn is_replaying(&self, at: CoreAddr) -> bool {
        self.peers.get(&at).is_some_and(|peer| peer.condition.is_replaying)
    }

    /// Whether a peer answers, is not slow, and does not replay.
    pub(super) fn is_well(&self, at: CoreAddr, now: u64) -> bool {
        self.peers.get(&at).is_some_and(|it| now < it.fresh_until && !it.condition.is_slow)
            && !self.is_replaying(at)
    }

    pub(super) fn has_slow_disk(&self) -> bool {
        self.disk.samples.median() >= SLOW_WRITE_MS
    }

    /// The ticks that writes have lately taken on the disks of a majority of `voters`; 0 if they
    /// are healthy, or if no other voter tells.
    #[inline]
    pub(super) fn write_ticks(&self, voters: impl FnOnce() -> Vec<CoreAddr>, now: u64) -> u64 {
        if self.peak_ms < 2 * self.tick_ms || self.tick_ms == 0 {
            return 0;
        }
        let voters = voters();
        let others = voters.iter().filter_map(|at| self.peers.get(at));
        let peaks = others.filter(|it| now < it.fresh_until).map(|it| it.disk.peak_ms);
        let mut peaks: Vec<_> = peaks.chain([self.disk.peak_ms]).collect();
        peaks.sort_unstable();
        peaks.get(voters.len() / 2).map_or(0, |ms| ms / self.tick_ms)
    }

    fn fresh(&self, now: u64) -> impl Iterator<Item = (NodeId, &Peer)> {
        let all = self.peers.iter().map(|(at, peer)| (at.node, peer));
        all.filter(move |(_, peer)| now < peer.fresh_until)
    }

    /// The number of nodes that have such a core.
    fn count_nodes(&self, is_such: impl Fn(&Peer) -> bool) -> usize {
        let mut last = None;
        let cores = self.peers.iter().filter(|(_, peer)| is_such(peer));
        cores.filter(|(at, _)| last.replace(at.node) != Some(at.node)).count()
    }

    fn judge_itself(&mut self, now: u64) {
        let accusers = self.count_nodes(|it| now < it.accuses_until);
        let others = self.count_nodes(|it| now < it.fresh_until);
        let slow = self.count_nodes(|it| now < it.fresh_until && it.condition.is_slow);
        // One accuser may itself be the cause. And most nodes must stay fit to lead and to serve.
        let is_accused = accusers >= 2
            && 2 * accusers > others
            && (self.own.is_slow || slow == 0 || 2 * (slow + 1) <= others);
        self.accused_since = is_accused.then(|| self.accused_since.unwrap_or(now));
        if self.accused_since.is_some_and(|since| self.own.is_slow || now >= since + ONSET_MS) {
            if !self.own.is_slow {
                let is_relapse = self.slow_until.is_some_and(|until| now < until + RELAPSE_MS);
                let doubled = if is_relapse { 2 * self.probation_ms } else { 0 };
                self.probation_ms = doubled.clamp(PROBATION_MS_MIN, PROBATION_MS_MAX);
            }
            self.slow_until = Some(now + self.probation_ms);
        }
        self.own.is_slow = self.slow_until.is_some_and(|until| now < until);
    }
}

/// The higher one of two in the middle; 0 of none.
fn median(times: &mut [u64]) -> u64 {
    times.sort_unstable();
    times.get(times.len() / 2).copied().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::addr;

    const PEERS: [CoreAddr; 2] = [addr(2, 0), addr(3, 0)];

    #[test]
    fn a_node_with_many_cores_has_one_voice() {
        let mut delays = Delays::default();
        delays.own.has_replicas = true;
        for now in (0..4000).step_by(200) {
            for at in (0..8).map(|core| addr(2, core)).chain([addr(3, 0)]) {
                let is_large = at.node.get() == 2;
                let write_ms = if is_large { 150 } else { 1 };
                delays.ask(at, now);
                delays.answered(at, now, Condition { write_ms, ..delays.own }, now + 1);
                delays.note_opinion(at, is_large, now);
            }
        }
        assert!(!delays.own.is_slow, "one accuser");
        assert!(delays.finds_slow(addr(2, 5), delays.threshold_ms(4000)));
    }

    #[test]
    fn a_peer_is_slow_only_if_it_is_far_behind_the_others() {
        // For each peer: its first round trip, the later ones, its writes, and whether it is busy.
        let well = (1, 1, 1, false);
        let cases = [
            ("stalls", [well, (1, 150, 1, false)], true),
            ("a slow disk", [well, (1, 1, 150, false)], true),
            ("a slow disk under load", [well, (1, 5, 150, true)], true),
            ("a little slower", [well, (1, 25, 1, false)], false),
            ("far away", [well, (150, 150, 1, false)], false),
            ("the only busy one", [well, (1, 150, 150, true)], false),
            ("all stall", [(1, 60, 1, false), (1, 150, 1, false)], false),
            ("all disks are slow", [(1, 1, 300, false), (1, 1, 900, false)], false),
        ];
        for (name, peers, want) in cases {
            let mut delays = Delays::default();
            delays.own.has_replicas = true;
            for now in (0..4000).step_by(200) {
                for (node, (first, later, write_ms, is_busy)) in PEERS.into_iter().zip(peers) {
                    assert!(delays.ask(node, now) && !delays.ask(node, now + 1));
                    let condition = Condition { write_ms, is_busy, ..delays.own };
                    delays.answered(
                        node,
                        now,
                        condition,
                        now + if now == 0 { first } else { later },
                    );
                }
            }
            let found = PEERS.map(|node| delays.finds_slow(node, delays.threshold_ms(4000)));
            assert_eq!(found, [false, want], "{name}");
        }
    }

    #[test]
    fn each_relapse_doubles_the_time_for_which_a_core_stays_slow() {
        let (mut delays, mut now) = (Delays::default(), 0);
        let mut slow_ms = |opinions: [bool; 2]| {
            let is_slow = |_: &u64| {
                now += 100;
                (0..2).for_each(|at| delays.note_opinion(PEERS[at], opinions[at], now));
                delays.own.is_slow
            };
            100 * (0..200).filter(is_slow).count()
        };
        assert_eq!(slow_ms([true, false]), 0, "one accuser");
        for probation_ms in [3000, 6000, 12_000] {
            assert_eq!(slow_ms([true; 2]), 19_000);
            assert_eq!(slow_ms([false; 2]), probation_ms - 100);
        }
    }
}
