//! Preferred leaders: their pins, and their spread over the cores.

use std::collections::{BTreeMap, BTreeSet};

use crate::assignment::assign;
use crate::cores::Cores;
use crate::{ChangeError, Configuration, LeaderPin};

impl Configuration {
    /// The pinned leaders, by shard.
    pub fn leader_pins(&self) -> BTreeMap<u32, u32> {
        self.leader_pins.iter().flatten().map(|(&shard, pin)| (shard, pin.node)).collect()
    }

    /// The next configuration, in which a shard's leader is pinned to a node.
    pub fn with_leader(&self, shard: u32, node: u32) -> Result<Self, ChangeError> {
        self.check_ready()?;
        self.check_shard(shard)?;
        if !self.nodes.contains_key(&node) {
            return Err(ChangeError::UnknownNode(node));
        } else if !self.replicas(shard).contains(&node) {
            return Err(ChangeError::NoReplica(shard, node));
        }
        let mut next = Self { number: self.number + 1, ..self.clone() };
        next.leaders[shard as usize] = node;
        let pins = next.leader_pins.get_or_insert_default();
        pins.insert(shard, LeaderPin { node, is_measured: false });
        Ok(next.split_if_needed())
    }

    /// The next configuration, if the leaders are even by node and not by core, as earlier versions
    /// leave them. Leaders that are not even by node may be a client's choice.
    pub fn with_leaders_by_core(&self) -> Option<Self> {
        let cores = Cores::of(self);
        if cores.are_nodes()
            || !self.leader_pins().is_empty()
            || self.has_even_leaders(|shard, id| cores.at(shard, id))
            || !self.has_even_leaders(|_, id| id as usize)
        {
            return None;
        }
        let mut next = Self { number: self.number + 1, ..self.clone() };
        next.balance_leaders();
        Some(next)
    }

    /// Whether an operator has pinned the leader of a shard.
    pub(crate) fn is_led_by_hand(&self, shard: u32) -> bool {
        self.leader_pins.as_ref().and_then(|it| it.get(&shard)).is_some_and(|it| !it.is_measured)
    }

    /// Pins the preferred leaders of these shards, for balancing by load.
    pub(crate) fn pin_measured_leaders(&mut self, shards: &BTreeSet<u32>) {
        for &shard in shards {
            let pin = LeaderPin { node: self.leaders[shard as usize], is_measured: true };
            self.leader_pins.get_or_insert_default().insert(shard, pin);
        }
    }

    /// Spreads the preferred leaders over the cores as evenly as the sets and pins allow, then
    /// over the nodes, with the fewest changes.
    pub(crate) fn balance_leaders(&mut self) {
        let (cores, pins) = (Cores::of(self), self.leader_pins());
        let choices = |(shard, &leader): (u32, &u32)| {
            let choice = |&id: &u32| (cores.at(shard, id), i64::from(id != leader));
            let replicas = self.replicas(shard);
            let pinned = pins.get(&shard).filter(|id| replicas.contains(id));
            pinned.map_or(replicas, std::slice::from_ref).iter().map(choice).collect()
        };
        let shards: Vec<Vec<_>> = (0..).zip(&self.leaders).map(choices).collect();
        let chosen = assign(&shards, Vec::clone, &vec![0; cores.owners.len()], &cores.owners);
        self.leaders = chosen.into_iter().map(|at| cores.owners[at]).collect();
    }

    /// Whether no shard has a replica whose bin leads two shards less than that of its leader.
    /// `bin_of` takes a shard and a node.
    fn has_even_leaders(&self, bin_of: impl Fn(u32, u32) -> usize) -> bool {
        let mut led = BTreeMap::<usize, usize>::new();
        (0..)
            .zip(&self.leaders)
            .for_each(|(shard, &id)| *led.entry(bin_of(shard, id)).or_default() += 1);
        (0..).zip(&self.leaders).all(|(shard, &leader)| {
            let led = |id| led.get(&bin_of(shard, id)).copied().unwrap_or(0);
            self.replicas(shard).iter().all(|&id| led(leader) <= led(id) + 1)
        })
    }
}
