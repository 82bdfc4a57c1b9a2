//! Computes the replica sets when nodes are added or removed, or the replication factor changes.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::assignment::assign;
use crate::{Configuration, Role};

impl Configuration {
    /// Adapts the sets to the active nodes, of which at least one may hold shards.
    pub(crate) fn fit_sets(&mut self) {
        if !self.has_manual_sets {
            return self.use_windows();
        }
        let active = self.active_except(Role::Ctrl);
        let remains = |nodes: &Vec<u32>| nodes.iter().any(|id| active.contains(id));
        if self.sets.values().any(remains) && !self.sets.values().all(remains) {
            self.sets.retain(|_, nodes| remains(nodes));
            self.balance_shards();
        }
        self.refill_sets();
    }

    /// Gives the place of each inactive node to the active one with the fewest shards, in another
    /// zone if possible. Without such a node, the set shrinks. One that is not manual follows the
    /// replication factor, or a pin would keep its shard on another number of nodes.
    fn refill_sets(&mut self) {
        let active = self.active_except(Role::Ctrl);
        for (set, mut nodes) in self.sets.clone() {
            let size =
                if self.has_manual_sets { nodes.len() } else { self.replication_factor.get() };
            nodes.retain(|id| active.contains(id));
            for _ in size..nodes.len() {
                let rank = |&id: &u32| (self.in_zone_of(id, &nodes).max(1), self.replica_count(id));
                let surplus = nodes.iter().copied().max_by_key(rank);
                nodes.retain(|&id| Some(id) != surplus);
            }
            for _ in nodes.len()..size {
                let others = active.iter().copied().filter(|id| !nodes.contains(id));
                let rank = |&id: &u32| (self.in_zone_of(id, &nodes), self.replica_count(id));
                nodes.extend(others.min_by_key(rank));
            }
            nodes.sort_unstable();
            self.sets.insert(set, nodes);
        }
    }

    /// Replaces the sets by windows, and spreads the shards over them with the fewest copies. A
    /// set with a pinned shard stays even if it is no window.
    fn use_windows(&mut self) {
        let (windows, before) = (self.windows(), self.sets.clone());
        let pinned: Vec<u32> = self.pins.iter().map(|&pin| self.shards[pin as usize]).collect();
        self.sets.retain(|set, nodes| pinned.contains(set) || windows.contains(nodes));
        self.refill_sets();
        let numbers: Vec<u32> = windows.iter().map(|nodes| self.number_set(nodes)).collect();

        let is_pinned = |shard: usize| self.pins.contains(&(shard as u32));
        let shards: Vec<usize> = (0..self.shards.len())
            .filter(|&shard| !is_pinned(shard) || numbers.contains(&self.shards[shard]))
            .collect();
        let items: Vec<_> = shards.iter().map(|&it| (self.shards[it], is_pinned(it))).collect();
        let choices = |&(set, is_pinned): &(u32, bool)| {
            let copies = |at: usize| windows[at].iter().filter(|id| !before[&set].contains(id));
            let allowed = (0..windows.len()).filter(|&at| !is_pinned || numbers[at] == set);
            allowed.map(|at| (at, copies(at).count() as i64)).collect()
        };
        // The larger quotas are evenly spaced, so the windows in a row that a node is part of add
        // up to the same number within one.
        let border = |at: usize| (at * shards.len()).div_ceil(windows.len());
        let quotas: Vec<_> = (0..windows.len()).map(|at| border(at + 1) - border(at)).collect();
        for (&shard, at) in shards.iter().zip(assign(&items, choices, &quotas, &[])) {
            self.shards[shard] = numbers[at];
        }
    }

    /// The number of the set with these nodes, which is created if there is none.
    fn number_set(&mut self, nodes: &[u32]) -> u32 {
        if let Some((&set, _)) = self.sets.iter().find(|(_, known)| *known == nodes) {
            return set;
        }
        let set = (1..).find(|set| !self.sets.contains_key(set)).expect("sets are few");
        self.sets.insert(set, nodes.to_vec());
        set
    }

    /// The windows: each node of the ring with as many of the next as the replication factor asks
    /// for, skipping a node to avoid a shared zone.
    fn windows(&self) -> Vec<Vec<u32>> {
        let mut ring = self.ring();
        let mut windows = Vec::new();
        for _ in 0..ring.len() {
            let mut window = Vec::new();
            for _ in 0..self.replication_factor.get() {
                let others = ring.iter().copied().filter(|id| !window.contains(id));
                window.extend(others.min_by_key(|&id| self.in_zone_of(id, &window)));
            }
            window.sort_unstable();
            if !windows.contains(&window) {
                windows.push(window);
            }
            ring.rotate_left(1);
        }
        self.evened_by_zone(&ring, &windows).unwrap_or(windows)
    }

    /// Other windows, if each has one node of every zone, and zones of unequal size make the ring
    /// prefer some nodes of a zone. These take the nodes of each zone in turn.
    fn evened_by_zone(&self, ring: &[u32], windows: &[Vec<u32>]) -> Option<Vec<Vec<u32>>> {
        let mut zones = BTreeMap::<_, Vec<u32>>::new();
        for &id in ring {
            zones.entry(self.zone_of(id)?).or_default().push(id);
        }
        let uses = |id| windows.iter().filter(|window| window.contains(id)).count();
        let is_even = zones.values().all(|ids| ids.iter().all(|id| uses(id) == uses(&ids[0])));
        if is_even || zones.len() != self.replication_factor.get() {
            return None;
        }
        let is_round = |count: &usize| zones.values().all(|ids| count.is_multiple_of(ids.len()));
        let window = |turn: usize| {
            let mut window = Vec::from_iter(zones.values().map(|ids| ids[turn % ids.len()]));
            window.sort_unstable();
            window
        };
        Some((0..(1..=self.shards.len()).find(is_round)?).map(window).collect())
    }

    /// The active data nodes, with zones taking turns. Neighbours in the present sets stay
    /// neighbours: sorting by id would move shards away from a node that has replaced another.
    fn ring(&self) -> Vec<u32> {
        let mut shared = BTreeMap::<(u32, u32), usize>::new();
        for nodes in self.sets.values() {
            for pair in nodes.iter().flat_map(|&a| nodes.iter().map(move |&b| (a, b))) {
                *shared.entry(pair).or_default() += 1;
            }
        }
        let (mut rest, mut ring) = (self.active_except(Role::Ctrl), Vec::new());
        while let Some(&next) = rest.iter().min_by_key(|&&id| {
            let with_last = ring.last().and_then(|&last| shared.get(&(last, id)));
            Reverse((with_last, shared.contains_key(&(id, id))))
        }) {
            ring.push(next);
            rest.retain(|&id| id != next);
        }
        let mut order: Vec<usize> = (0..ring.len()).collect();
        order.sort_by_cached_key(|&at| {
            (self.in_zone_of(ring[at], &ring[..at]), &self.nodes[&ring[at]].zone)
        });
        order.into_iter().map(|at| ring[at]).collect()
    }
}
