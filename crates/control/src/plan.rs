//! Plans moves that relieve the busiest cores or the fullest nodes, from the measured cost of each
//! shard.
//!
//! Leaders move first, because that copies nothing. Then shards swap their sets, which keeps the
//! zones of every set and the number of replicas of every node.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use crate::Configuration;
use crate::cores::Cores;

/// A bin is left alone unless it can lose one of so many parts of its load. Measurements are noisy,
/// and loads change.
const GAIN_PARTS: u64 = 10;
/// The costliest shards of a bin that are tried for a swap, and the cheapest of each other set.
const SWAP_CANDIDATES_MAX: usize = 12;

/// What a replica of a shard costs, in any unit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShardCost {
    /// The cost of the leader.
    pub leader: u64,
    /// The cost of each other replica.
    pub follower: u64,
}

/// What is evened out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Balance {
    /// The work of cores.
    Load,
    /// The data of nodes, whose cores share memory and disk.
    Bytes,
}

/// A core or node, and the costs of its replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Burden {
    /// The node.
    pub node: u32,
    /// The core; 0 for a whole node.
    pub core: u16,
    /// The sum of the costs now.
    pub before: u64,
    /// The sum after the plan.
    pub after: u64,
}

/// The result of [`Configuration::relieved`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Relief {
    /// The next configuration. It differs only in its number if no move is worth making.
    pub next: Configuration,
    /// All cores or nodes, in their order.
    pub burdens: Vec<Burden>,
    /// A shard that by itself is nearly all of the highest burden after the plan.
    pub dominant_shard: Option<u32>,
}

impl Configuration {
    /// Plans moves for these costs, one for each shard. Pins of an operator hold. Leaders go only
    /// to nodes that `may_lead`, and by load they are pinned there.
    ///
    /// # Panics
    /// If there is not one cost for each shard.
    pub fn relieved(
        &self,
        costs: &[ShardCost],
        by: Balance,
        may_lead: &dyn Fn(u32) -> bool,
    ) -> Relief {
        assert_eq!(costs.len(), self.shards.len(), "each shard needs a cost");
        let cores = Cores::of(self);
        let inputs = Inputs { configuration: self, costs, by, may_lead, cores };
        let mut state = State {
            places: self.shards.iter().copied().zip(self.leaders.iter().copied()).collect(),
            loads: vec![0; inputs.cores.owners.len()],
            relieving: BTreeSet::new(),
        };
        (0..costs.len() as u32)
            .for_each(|shard| inputs.count(&mut state, shard, u64::wrapping_add));
        let before = state.loads.clone();
        while let Some(better) = inputs.improve(&state) {
            state = better;
        }
        let burden = |(at, &node): (usize, &u32)| {
            let core = (at - inputs.cores.at(0, node)) as u16;
            let burden = Burden { node, core, before: before[at], after: state.loads[at] };
            (by == Balance::Load || core == 0).then_some(burden)
        };
        Relief {
            burdens: inputs.cores.owners.iter().enumerate().filter_map(burden).collect(),
            dominant_shard: inputs.dominant_shard(&state),
            next: inputs.configuration_of(&state),
        }
    }
}

struct Inputs<'a> {
    configuration: &'a Configuration,
    costs: &'a [ShardCost],
    by: Balance,
    may_lead: &'a dyn Fn(u32) -> bool,
    cores: Cores,
}

/// The set and the leader of a shard.
type Place = (u32, u32);

#[derive(Clone)]
struct State {
    places: Vec<Place>,
    /// By bin, which is a core, or the first core of a node.
    loads: Vec<u64>,
    /// The shards that were moved for their cost, and not as a partner.
    relieving: BTreeSet<u32>,
}

impl Inputs<'_> {
    /// Relieves one of the bins with at least half of the highest load. Each call lowers a bin, and
    /// raises none to its former load, so the calls come to an end.
    fn improve(&self, state: &State) -> Option<State> {
        let highest = state.loads.iter().copied().max()?;
        let is_busy = |&bin: &usize| state.loads[bin] > 0 && state.loads[bin] >= highest / 2;
        let mut bins = Vec::from_iter((0..state.loads.len()).filter(is_busy));
        bins.sort_by_key(|&bin| Reverse(state.loads[bin]));
        let with =
            |may_swap| bins.iter().find_map(|&bin| self.relieve(state.clone(), bin, may_swap));
        with(false).or_else(|| with(true))
    }

    fn relieve(&self, mut state: State, bin: usize, may_swap: bool) -> Option<State> {
        let goal = state.loads[bin] - state.loads[bin].div_ceil(GAIN_PARTS);
        while state.loads[bin] > goal {
            let mut best = None;
            for step in self.steps(&state, bin, may_swap) {
                let before = state.loads.clone();
                let undo = self.apply(&mut state, &step);
                let risen = state.loads.iter().zip(&before).filter(|(new, old)| new > old);
                let (risen, own) =
                    (risen.map(|(&new, _)| new).max().unwrap_or(0), state.loads[bin]);
                self.apply(&mut state, &undo);
                if risen <= goal && own < before[bin] {
                    let rank = (risen.max(own), step.len(), risen, step);
                    best = best.into_iter().chain([rank]).min();
                }
            }
            let (.., step) = best?;
            self.apply(&mut state, &step);
            state.relieving.insert(step[0].0);
        }
        Some(state)
    }

    /// The moves of a leader and the swaps that might relieve a bin. That bin's shard is first.
    fn steps(&self, state: &State, bin: usize, may_swap: bool) -> Vec<Vec<(u32, Place)>> {
        let Self { configuration, .. } = self;
        let is_free = |&shard: &u32| !configuration.is_led_by_hand(shard);
        let mut here = Vec::from_iter((0..self.costs.len() as u32).filter(is_free));
        here.retain(|&shard| self.cost_in(state, shard, bin) > 0);
        here.sort_by_key(|&shard| Reverse(self.cost_in(state, shard, bin)));
        let mut steps = Vec::new();
        for &shard in &here {
            let (set, leader) = state.places[shard as usize];
            let others = self.leaders_of(set).filter(|&id| id != leader);
            let is_led_here = self.bin(shard, leader) == bin;
            steps.extend(others.filter(|_| is_led_here).map(|id| vec![(shard, (set, id))]));
        }
        let may_move =
            |shard: &u32| may_swap && is_free(shard) && !configuration.pins.contains(shard);
        for &shard in here.iter().filter(|it| may_move(it)).take(SWAP_CANDIDATES_MAX) {
            let from = state.places[shard as usize].0;
            let is_alike = |(&to, nodes): (&u32, &Vec<u32>)| {
                (to != from && nodes.len() == configuration.sets[&from].len()).then_some(to)
            };
            for to in configuration.sets.iter().filter_map(is_alike) {
                let held = (0..).zip(&state.places).filter(|(_, place)| place.0 == to);
                let mut partners = Vec::from_iter(held.map(|(it, _)| it).filter(may_move));
                partners.sort_by_key(|&it| self.costs[it as usize].leader);
                steps.extend(partners.into_iter().take(SWAP_CANDIDATES_MAX).filter_map(
                    |partner| {
                        Some(vec![
                            self.placed(state, shard, to)?,
                            self.placed(state, partner, from)?,
                        ])
                    },
                ));
            }
        }
        steps
    }

    /// A shard in another set, led by its idlest bin.
    fn placed(&self, state: &State, shard: u32, set: u32) -> Option<(u32, Place)> {
        let leader = self.leaders_of(set).min_by_key(|&id| state.loads[self.bin(shard, id)])?;
        Some((shard, (set, leader)))
    }

    fn leaders_of(&self, set: u32) -> impl Iterator<Item = u32> {
        self.configuration.sets[&set].iter().copied().filter(|&id| (self.may_lead)(id))
    }

    /// Returns the step that undoes it.
    fn apply(&self, state: &mut State, step: &[(u32, Place)]) -> Vec<(u32, Place)> {
        let each = |&(shard, place): &(u32, Place)| {
            self.count(state, shard, u64::wrapping_sub);
            let before = std::mem::replace(&mut state.places[shard as usize], place);
            self.count(state, shard, u64::wrapping_add);
            (shard, before)
        };
        step.iter().map(each).collect()
    }

    fn count(&self, state: &mut State, shard: u32, change: fn(u64, u64) -> u64) {
        for (bin, cost) in self.replicas(state.places[shard as usize], shard) {
            state.loads[bin] = change(state.loads[bin], cost);
        }
    }

    fn cost_in(&self, state: &State, shard: u32, bin: usize) -> u64 {
        let replicas = self.replicas(state.places[shard as usize], shard);
        replicas.filter(|it| it.0 == bin).map(|it| it.1).sum()
    }

    /// The bin and the cost of each replica.
    fn replicas(&self, (set, leader): Place, shard: u32) -> impl Iterator<Item = (usize, u64)> {
        let cost = self.costs[shard as usize];
        let of = move |&id: &u32| {
            (self.bin(shard, id), if id == leader { cost.leader } else { cost.follower })
        };
        self.configuration.sets[&set].iter().map(of)
    }

    fn bin(&self, shard: u32, node: u32) -> usize {
        self.cores.at(if self.by == Balance::Load { shard } else { 0 }, node)
    }

    fn dominant_shard(&self, state: &State) -> Option<u32> {
        let (bin, &load) = state.loads.iter().enumerate().max_by_key(|(_, load)| **load)?;
        let is_most = |&shard: &u32| self.cost_in(state, shard, bin) > load - load / 4;
        (0..self.costs.len() as u32).find(is_most)
    }

    fn configuration_of(&self, state: &State) -> Configuration {
        let configuration = self.configuration;
        let (shards, leaders) = state.places.iter().copied().unzip();
        let number = configuration.number + 1;
        let mut next = Configuration { number, shards, leaders, ..configuration.clone() };
        if self.by == Balance::Load {
            next.pin_measured_leaders(&state.relieving);
        } else if next.shards != configuration.shards {
            next.balance_leaders();
        }
        next.without_outdated()
    }
}
