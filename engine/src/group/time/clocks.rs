//! Tracks the offsets of all nodes' wall clocks, and the time on which a majority agrees.

use std::ops::RangeInclusive;

use coracle_control::NodeState;
use coracle_raft::NodeId;

use crate::sorted::SortedMap;
use crate::{ClusterMap, WallMillis};

/// Clocks that are further apart do not agree on the time.
const AGREEMENT_MS: u64 = 500;

/// Readings of another node's clock that count. Each comes late, by what its way took: the one that
/// is furthest ahead came soonest.
const READINGS: usize = 4;

/// A majority confirms this node's clock if that is so near, beside the delay of the readings.
const CONFIRMED_MS: u64 = 25;
/// For so many ticks a majority that seems to fall behind is taken for late readings.
const CONFIRMED_TICKS: u32 = 80;
/// Both clocks of a node are read in whole milliseconds, so their distance varies by so much.
pub(super) const ROUNDING_MS: u64 = 1;

/// How far the time of a node that is alone may be ahead of its boot clock. The milliseconds of the
/// two clocks begin at different moments, so that alone varies by one.
const SLIP_MS: RangeInclusive<i64> = -2..=1;

/// The offset of a wall clock from this node's boot clock, by its newest readings.
#[derive(Clone, Copy, Debug)]
struct Readings([i64; READINGS]);

impl Readings {
    fn ahead(&self) -> i64 {
        self.0.into_iter().max().expect("there is at least one")
    }
}

/// The result of comparing the wall clocks of the nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WallClocks {
    /// The clocks of most nodes are not known.
    Unknown,
    /// They differ, and there is no majority that agrees.
    Disagree,
    /// A majority agrees. Has each known clock's offset from it, in milliseconds; positive is
    /// ahead.
    Agree(Vec<(NodeId, i64)>),
}

/// The clocks of all nodes, as far as one core knows.
#[derive(Debug)]
pub(crate) struct Clocks {
    me: NodeId,
    /// The nodes that count also when they are silent. Spare and drained ones may be switched off.
    active: Vec<NodeId>,
    /// Milliseconds of this node's boot clock.
    pub(in crate::group) boot: u64,
    walls: SortedMap<NodeId, Readings>,
    /// The ticks for which this node's clock still counts as confirmed.
    confirmed_ticks: u32,
    /// This node is the whole cluster.
    is_alone: bool,
    /// It is alone, and has read both clocks since.
    pub(super) follows_wall: bool,
    /// The number of the newest known configuration.
    pub(super) configuration: u64,
    /// Whether that one holds expiry.
    pub(super) holds_expiry: bool,
}

impl Clocks {
    pub(crate) fn new(me: NodeId, map: &ClusterMap) -> Self {
        Self {
            me,
            active: active_nodes(map),
            boot: 0,
            walls: SortedMap::new(),
            confirmed_ticks: 0,
            is_alone: is_alone(me, map),
            follows_wall: false,
            configuration: map.number(),
            holds_expiry: map.configuration().holds_expiry(),
        }
    }

    /// Adopts a new layout.
    pub(crate) fn adopt(&mut self, map: &ClusterMap) {
        (self.configuration, self.holds_expiry) =
            (map.number(), map.configuration().holds_expiry());
        (self.active, self.is_alone) = (active_nodes(map), is_alone(self.me, map));
        self.follows_wall &= self.is_alone;
        self.walls.retain(|&node, _| map.node(node).is_some());
    }

    /// Records a reading of this node's boot clock.
    pub(crate) fn boot(&mut self, boot: u64) {
        self.boot = self.boot.max(boot);
    }

    /// Records readings of both clocks of this node. Returns whether their distance has changed,
    /// which all groups are to log at once.
    ///
    /// A node that is alone counts the milliseconds of its wall clock in place of those of its boot
    /// clock, while the two are within [`SLIP_MS`]. So its own Unix time is exactly `wall`, on all
    /// cores, and the distance changes only by even numbers, as that in a log must.
    #[inline]
    pub(crate) fn read_both(&mut self, boot: u64, wall: WallMillis) -> bool {
        if !self.is_alone {
            self.boot(boot);
            return false;
        }
        let (wall, read) = (wall.0.cast_signed(), boot.cast_signed());
        let known = self.walls.get(&self.me).map(Readings::ahead);
        let mut ahead = known.unwrap_or(wall - read);
        let lead = wall - ahead - read;
        let step = lead / 2 * 2;
        // Time cannot go back, so such a step waits for a pause while that is harmless.
        let waits = lead == 2 && wall - ahead - step < self.boot.cast_signed();
        if !SLIP_MS.contains(&lead) && !waits {
            ahead += step;
        }
        self.boot(u64::try_from(wall - ahead).unwrap_or(boot));
        let is_new = !self.follows_wall || known != Some(ahead);
        if is_new {
            self.walls.insert(self.me, Readings([ahead; READINGS]));
            (self.follows_wall, self.confirmed_ticks) = (true, CONFIRMED_TICKS);
        }
        is_new
    }

    pub(crate) const fn boot_ms(&self) -> u64 {
        self.boot
    }

    /// Records a recent reading of the wall clock of `node`.
    pub(crate) fn read(&mut self, node: NodeId, wall: WallMillis) {
        let ahead = wall.0.cast_signed().saturating_sub_unsigned(self.boot);
        if node == self.me {
            if self.follows_wall {
                return;
            }
            let was_set = wall.0.abs_diff(self.own()) > ROUNDING_MS;
            self.confirmed_ticks = if was_set { 0 } else { self.confirmed_ticks.saturating_sub(1) };
            self.walls.insert(node, Readings([ahead; READINGS]));
        } else {
            let readings = self.walls.get_or_insert_with(node, || Readings([ahead; READINGS]));
            readings.0.rotate_right(1);
            readings.0[0] = ahead;
        }
    }

    /// Compares this node's clock with the majority's, whose readings may be `delay_ms` late.
    pub(crate) fn confirm(&mut self, delay_ms: u64) {
        let (own, agreed) = (self.own(), self.agreed().filter(|_| self.knows(self.me)));
        let Some(agreed) = agreed.filter(|it| it.saturating_sub(own) <= CONFIRMED_MS) else {
            self.confirmed_ticks = 0;
            return;
        };
        let excess = own.saturating_sub(agreed).saturating_sub(CONFIRMED_MS);
        if excess <= delay_ms.min(AGREEMENT_MS) {
            self.confirmed_ticks = CONFIRMED_TICKS;
        }
    }

    /// The Unix time by this node's clock, if a majority confirms it. No delay or jitter of the
    /// network is in it.
    pub(super) fn confirmed(&self) -> Option<u64> {
        (self.confirmed_ticks > 0).then(|| self.own())
    }

    /// The best Unix time that a majority stands behind.
    pub(super) fn trusted(&self) -> Option<u64> {
        self.confirmed().or_else(|| self.agreed())
    }

    /// Drops the readings of a node whose link is lost.
    pub(crate) fn forget(&mut self, node: NodeId) {
        self.walls.remove(&node);
    }

    pub(crate) fn knows(&self, node: NodeId) -> bool {
        self.walls.contains_key(&node)
    }

    /// How many nodes there are, for a majority.
    fn nodes(&self) -> usize {
        self.walls.len() + self.active.iter().filter(|&&node| !self.knows(node)).count()
    }

    /// The Unix time on which a majority of all nodes agrees.
    pub(super) fn agreed(&self) -> Option<u64> {
        self.agreed_near(self.walls.len() / 2).map(|(wall, _)| wall)
    }

    /// The same, but of two times in the middle the earlier one, and how far clocks are from it.
    /// What is measured from the later one to this is never too much.
    pub(super) fn agreed_at_least(&self) -> Option<(u64, u64)> {
        self.agreed_near(self.walls.len().checked_sub(1)? / 2)
    }

    /// What the clock at this position in their order shows, if a majority of all nodes is near it.
    fn agreed_near(&self, position: usize) -> Option<(u64, u64)> {
        let mut all: Vec<i64> = self.walls.values().map(Readings::ahead).collect();
        all.sort_unstable();
        let middle = *all.get(position)?;
        let errors = all.iter().map(|ahead| middle.abs_diff(*ahead));
        let near: Vec<u64> = errors.filter(|&error| error <= AGREEMENT_MS).collect();
        let is_majority = near.len() > self.nodes() / 2;
        let (wall, error) = (self.boot.saturating_add_signed(middle), near.into_iter().max()?);
        is_majority.then_some((wall, error))
    }

    /// The Unix time by this node's own clock.
    pub(crate) fn own(&self) -> u64 {
        let ahead = self.walls.get(&self.me).map_or(0, Readings::ahead);
        self.boot.saturating_add_signed(ahead)
    }

    /// The Unix time by this node's own clock, unless a majority has another one.
    pub(crate) fn wall(&self) -> u64 {
        self.trusted().unwrap_or_else(|| self.own())
    }

    /// See [`crate::Core::wall_clocks`].
    pub(crate) fn compared(&self) -> WallClocks {
        if self.walls.len() <= self.nodes() / 2 {
            return WallClocks::Unknown;
        }
        let Some(agreed) = self.agreed() else { return WallClocks::Disagree };
        let right = agreed.cast_signed().saturating_sub_unsigned(self.boot);
        let error =
            |(&node, wall): (&NodeId, &Readings)| (node, wall.ahead().saturating_sub(right));
        WallClocks::Agree(self.walls.iter().map(error).collect())
    }
}

fn is_alone(me: NodeId, map: &ClusterMap) -> bool {
    matches!(map.nodes(), [only] if only.id == me)
}

fn active_nodes(map: &ClusterMap) -> Vec<NodeId> {
    let listed = &map.configuration().nodes;
    let is_active =
        |id: &NodeId| listed.get(&id.get()).is_none_or(|it| it.state == NodeState::Active);
    map.nodes().iter().map(|node| node.id).filter(is_active).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::map_of;

    /// The wall clock is read 0.4 ms after the boot clock ticks, and gains or loses 1 %.
    #[test]
    fn a_node_that_is_alone_has_the_time_of_its_wall_clock_and_the_pace_of_its_boot_clock() {
        for (pace, pause_us) in [(100, 300), (101, 300), (99, 300), (101, 2500), (99, 2500)] {
            let (mut clocks, mut steps) = (Clocks::new(NodeId::new(1), &map_of(1, 1, 4, 1)), 0);
            for now_us in (1_000_000..3_000_000).step_by(pause_us) {
                let (boot, wall) = (now_us / 1000, 5_000_000 + (now_us * pace / 100 + 400) / 1000);
                let (before, own) = (clocks.boot, clocks.own());
                let is_step = clocks.read_both(boot, WallMillis(wall)) && before > 0;
                // Without any pause, time must stand still for a millisecond.
                let excess_max = u64::from(pace > 100 && pause_us < 1000);
                assert!((wall..=wall + excess_max).contains(&clocks.own()), "{pace} %, {boot}");
                assert!(clocks.boot >= before && clocks.boot.abs_diff(boot) <= 2);
                assert!(before == 0 || (clocks.own() - clocks.boot) % 2 == (own - before) % 2);
                steps += u64::from(is_step);
            }
            assert!(steps <= 10 * pace.abs_diff(100), "{steps} steps at {pace} %");
        }
    }
}
