//! Placement by core. Shard `g` is on core `g % cores` of its nodes, so equal nodes can still have
//! unequal cores.

use std::collections::BTreeMap;

use crate::configuration::CORES_MAX;
use crate::{ChangeError, Configuration, Role};

/// Shards of a set that are tried as the partner of one swap.
const PARTNERS_MAX: usize = 64;

/// Numbers the cores of the active data nodes in a row.
pub(crate) struct Cores {
    /// By node: the index of its first core, and the number of its cores.
    nodes: BTreeMap<u32, (usize, usize)>,
    /// The node of each core.
    pub(crate) owners: Vec<u32>,
}

impl Cores {
    pub(crate) fn of(configuration: &Configuration) -> Self {
        let mut cores = Self { nodes: BTreeMap::new(), owners: Vec::new() };
        for id in configuration.active_except(Role::Ctrl) {
            let count = usize::from(configuration.cores_of(id));
            cores.nodes.insert(id, (cores.owners.len(), count));
            cores.owners.extend(std::iter::repeat_n(id, count));
        }
        cores
    }

    /// Whether each node has one core.
    pub(crate) fn are_nodes(&self) -> bool {
        self.owners.len() == self.nodes.len()
    }

    /// The core that has a shard on a node, or would.
    pub(crate) fn at(&self, shard: u32, node: u32) -> usize {
        let (first, count) = self.nodes[&node];
        first + shard as usize % count
    }

    /// For each core, the number of its replicas.
    pub(crate) fn replicas(&self, configuration: &Configuration) -> Vec<i64> {
        let mut held = vec![0; self.owners.len()];
        for shard in 0..configuration.shards.len() as u32 {
            configuration.replicas(shard).iter().for_each(|&id| held[self.at(shard, id)] += 1);
        }
        held
    }
}

/// The state of [`Configuration::even_out_cores`].
struct Swaps<'a> {
    before: &'a Configuration,
    sets: Vec<Set>,
    /// By core.
    held: Vec<i64>,
}

struct Set {
    number: u32,
    nodes: Vec<u32>,
    /// As in [`Cores`].
    cores: Vec<(usize, usize)>,
    /// Those without a pin.
    shards: Vec<u32>,
}

/// What moves add: to the sum of the squares of all cores' replicas, to the empty cores, and to the
/// replicas that have to be copied.
#[derive(Clone, Copy, Default)]
struct Cost {
    squares: i64,
    empty: i64,
    copies: i64,
}

impl Configuration {
    /// The number of cores of a node. An unknown node counts as a founder.
    pub fn cores_of(&self, id: u32) -> u16 {
        self.core_counts.get(&id).copied().unwrap_or(self.cores)
    }

    /// Checks that a new node may have so many cores.
    pub fn check_new_cores(&self, cores: u16) -> Result<(), ChangeError> {
        let most = CORES_MAX.min(self.shards.len() as u16);
        if cores == self.cores || (1..=most).contains(&cores) {
            Ok(())
        } else {
            Err(ChangeError::CoresOutOfRange(cores, most))
        }
    }

    /// By active data node, the cores that are to hold no shard.
    pub fn empty_cores(&self) -> BTreeMap<u32, Vec<u32>> {
        let (cores, mut empty) = (Cores::of(self), BTreeMap::<_, Vec<_>>::new());
        for (at, _) in cores.replicas(self).into_iter().enumerate().filter(|(_, held)| *held == 0) {
            let id = cores.owners[at];
            empty.entry(id).or_default().push((at - cores.at(0, id)) as u32);
        }
        empty
    }

    /// The same configuration with its replicas spread over the zones, and with replicas and
    /// leaders even over the cores. That is for a new cluster, whose shards cost nothing to move.
    #[must_use]
    pub fn spread_over_cores(&self) -> Self {
        let zoned = self.with_repaired_zones().unwrap_or_else(|| self.clone());
        let mut even = Self { number: self.number, ..zoned };
        even.even_out_cores(self, true);
        even.balance_leaders();
        even
    }

    /// Swaps shards between sets of one size while that makes the cores more even. So each node
    /// keeps its number of replicas. Only if it `may_copy` do more of them differ from `before`.
    pub(crate) fn even_out_cores(&mut self, before: &Self, may_copy: bool) {
        let cores = Cores::of(self);
        if self.has_manual_sets || cores.are_nodes() {
            return;
        }
        let set = |(&number, nodes): (&u32, &Vec<u32>)| {
            let is_free = |it: &u32| self.shards[*it as usize] == number && !self.pins.contains(it);
            let shards = (0..self.shards.len() as u32).filter(is_free).collect();
            let cores = nodes.iter().map(|id| cores.nodes[id]).collect();
            Set { number, nodes: nodes.clone(), cores, shards }
        };
        let sets = self.sets.iter().map(set).collect();
        let mut swaps = Swaps { before, sets, held: cores.replicas(self) };
        while swaps.pass(false) {}
        while may_copy && swaps.pass(true) {}
        for Set { number, shards, .. } in swaps.sets {
            shards.into_iter().for_each(|shard| self.shards[shard as usize] = number);
        }
    }
}

impl Swaps<'_> {
    /// Gives each shard the chance of a swap. Returns whether one has taken it.
    fn pass(&mut self, may_copy: bool) -> bool {
        let mut has_swapped = false;
        for from in 0..self.sets.len() {
            for place in 0..self.sets[from].shards.len() {
                let shard = self.sets[from].shards[place];
                let Some((to, at)) = self.best_partner(shard, from, may_copy) else { continue };
                let partner = std::mem::replace(&mut self.sets[to].shards[at], shard);
                self.sets[from].shards[place] = partner;
                self.shift(shard, from, to, Cost::default());
                self.shift(partner, to, from, Cost::default());
                has_swapped = true;
            }
        }
        has_swapped
    }

    /// The set of the partner, and its place there.
    fn best_partner(&mut self, shard: u32, from: usize, may_copy: bool) -> Option<(usize, usize)> {
        let mut best = None;
        for to in 0..self.sets.len() {
            let there = self.shift(shard, from, to, Cost::default());
            let Set { nodes, shards, .. } = &self.sets[to];
            // If a swap gains, one of its two moves does.
            let is_useful = there.squares < 0 && nodes.len() == self.sets[from].nodes.len();
            let count = if is_useful { shards.len() } else { 0 };
            for at in (0..count.min(PARTNERS_MAX)).map(|step| (shard as usize + step) % count) {
                let partner = self.sets[to].shards[at];
                let Cost { squares, empty, copies } = self.shift(partner, to, from, there);
                self.shift(partner, from, to, there);
                if squares < 0 && empty <= 0 && (copies <= 0 || may_copy) {
                    best = best.max(Some((-squares, -copies, to, at)));
                }
            }
            self.shift(shard, to, from, there);
        }
        best.map(|(.., to, at)| (to, at))
    }

    /// Counts a shard's replicas on the cores of another set, and adds that to `cost`.
    fn shift(&mut self, shard: u32, from: usize, to: usize, mut cost: Cost) -> Cost {
        let existing = self.before.replicas(shard);
        for (set, step) in [(&self.sets[from], -1), (&self.sets[to], 1)] {
            for (node, &(first, count)) in set.nodes.iter().zip(&set.cores) {
                let held = &mut self.held[first + shard as usize % count];
                cost.squares += 2 * step * *held + 1;
                cost.empty += i64::from(*held + step == 0) - i64::from(*held == 0);
                cost.copies += step * i64::from(!existing.contains(node));
                *held += step;
            }
        }
        cost
    }
}
