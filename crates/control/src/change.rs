//! Configuration changes requested by an operator or a new node, and how the next configuration is
//! computed from them.

use std::collections::{BTreeMap, BTreeSet};

use crate::configuration::ALIVE_SECONDS;
use crate::{
    Configuration, FeatureLevel, Grouping, InvalidConfiguration, LeaderPin, Node, NodeState,
    Policy, ReplicationFactor, Role,
};

/// Maximum number of nodes in a set. More would only make each write slower.
const SET_NODES_MAX: usize = 7;

/// A change of the configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Creates sets, given by number, and balances the shards. Sets are then manual.
    Join(BTreeMap<u32, Vec<u32>>),
    /// Dissolves sets and ends the pins to them. Nodes that are left without a task become spares.
    Leave(Vec<u32>),
    /// Moves one shard and pins it.
    Move {
        /// The shard.
        shard: u32,
        /// The target set.
        set: u32,
    },
    /// Lets later changes move a shard and its leader again.
    Unpin(u32),
    /// Makes a new node a spare.
    Register {
        /// The node's id, which must never have been used.
        id: u32,
        /// The node's description. The state is ignored.
        node: Node,
        /// The node's number of cores.
        cores: u16,
    },
    /// Gives a node other addresses or another zone. Nothing moves.
    Readdress {
        /// The node's id.
        id: u32,
        /// The node's new description. The state and the role are ignored.
        node: Node,
    },
    /// Activates spare or drained nodes and rebalances. With manual sets, data nodes become spares.
    Add(Vec<u32>),
    /// Moves all replicas off these nodes.
    Drain(Vec<u32>),
    /// Replaces one node with another. Only the old node's replicas are copied, unless that would
    /// add a fatal zone that computing the sets anew avoids.
    Replace {
        /// An active node, which is then removed.
        old: u32,
        /// A spare or drained node.
        new: u32,
    },
    /// Drains nodes, after which the cluster removes them permanently.
    Remove(Vec<u32>),
    /// Makes each shard a Raft group. Other changes do so too if they need it.
    Split,
    /// Sets the policy for automatic changes.
    Policy(Policy),
    /// Sets the replication factor, and computes sets of that size.
    Replicas {
        /// The new factor. One above three needs as many active nodes that may hold shards.
        factor: ReplicationFactor,
        /// Replaces manual sets, and computes the sets even if the factor stays. It also moves
        /// shards only to even out the cores.
        recompute: bool,
    },
}

impl Change {
    /// Whether this change frees a pinned leader.
    fn ends(&self, pin: &LeaderPin) -> bool {
        match self {
            Self::Drain(ids) | Self::Remove(ids) => ids.contains(&pin.node),
            &Self::Replace { old, .. } => old == pin.node,
            Self::Replicas { recompute: true, .. } => pin.is_measured,
            _ => false,
        }
    }
}

/// Why a change is refused. Retrying helps only after [`Self::NotReady`] and [`Self::Outdated`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// Configuration 0 cannot be changed.
    #[error("the cluster has no configuration yet")]
    NotReady,
    /// The list of nodes or sets is empty.
    #[error("no node or set is named")]
    NothingNamed,
    /// A list has this number twice.
    #[error("{0} is named twice")]
    NamedTwice(u32),
    /// No node has this id.
    #[error("there is no node {0}")]
    UnknownNode(u32),
    /// No set has this number.
    #[error("there is no set {0}")]
    UnknownSet(u32),
    /// The shard does not exist. Holds its number and that of the last shard.
    #[error("there is no shard {0}: the shards are 0 to {1}")]
    UnknownShard(u32, usize),
    /// A set with this number already exists.
    #[error("set {0} exists already")]
    SetExists(u32),
    /// A new set has number 0, or too many nodes.
    #[error("a set needs a number above 0, and at most {SET_NODES_MAX} nodes")]
    BadSet,
    /// This shard has no pin.
    #[error("shard {0} is not pinned")]
    NotPinned(u32),
    /// Another node has this id.
    #[error("the cluster has a node {0} already")]
    NodeExists(u32),
    /// This node was removed.
    #[error("node {0} was removed, and an id is never used again")]
    Removed(u32),
    /// This node is being removed.
    #[error("node {0} is being removed, which cannot be undone")]
    Leaving(u32),
    /// This node is already active.
    #[error("node {0} is in use already")]
    InUse(u32),
    /// This node is not active, so it cannot be replaced.
    #[error("node {0} is not in use, so there is nothing to take over")]
    NotInUse(u32),
    /// This node may not hold shards.
    #[error("node {0} has the role 'ctrl', so it cannot hold shards")]
    ControllerOnly(u32),
    /// This node may not run the controller.
    #[error("node {0} has the role 'kv', so it cannot run the controller")]
    ShardsOnly(u32),
    /// No node would hold the shards.
    #[error("this would remove the last replicas of the shards")]
    LastReplicas,
    /// No node would run the controller.
    #[error("this would remove the last replicas of the controller")]
    LastController,
    /// With this timeout, a node could count as both alive and failed.
    #[error("a timeout of {0} s is too short: it must be at least {ALIVE_SECONDS} s")]
    ShortTimeout(u32),
    /// Too few nodes could hold a replica. Holds the factor, and the number of those that could.
    #[error("{0} replicas need {0} active data nodes, and the cluster has {1}")]
    TooFewNodes(ReplicationFactor, usize),
    /// The replication factor has no effect on manual sets.
    #[error("the sets are manual, so their sizes decide the number of replicas")]
    ManualSets,
    /// The resulting configuration would be invalid.
    #[error(transparent)]
    Invalid(#[from] InvalidConfiguration),
    /// A core of a new node would never have a shard. Holds its number of cores, and the maximum.
    #[error("the node has {0} cores, but it can use only 1 to {1}, because each needs a shard")]
    CoresOutOfRange(u16, u16),
    /// A leader is to be pinned to a node without a replica. Holds the shard and the node.
    #[error("node {1} has no replica of shard {0}")]
    NoReplica(u32, u32),
    /// The groups are not whole.
    #[error("each shard is a Raft group already, or is about to be")]
    AlreadySplit,
    /// The configuration is of a release before 0.5.0. Holds its feature level.
    #[error("this needs feature level 7, and the cluster has level {0}")]
    Outdated(FeatureLevel),
}

impl Configuration {
    /// The next configuration after this valid one. Equal inputs give equal results.
    ///
    /// Pinned leaders stay, but computing the sets anew ends the pins of balancing by load.
    pub fn changed(&self, change: &Change) -> Result<Self, ChangeError> {
        self.check_ready()?;
        let mut next = Self { number: self.number + 1, ..self.clone() };
        if let Some(pins) = &mut next.leader_pins {
            pins.retain(|_, pin| !change.ends(pin));
            // A shard with a pinned leader must stay on that node, so it keeps its set meanwhile.
            next.pins.extend(pins.keys());
        }
        match change {
            Change::Join(sets) => next.join(sets)?,
            Change::Leave(sets) => next.leave(sets)?,
            &Change::Move { shard, set } => {
                self.check_shard(shard)?;
                require(self.sets.contains_key(&set), ChangeError::UnknownSet(set))?;
                next.shards[shard as usize] = set;
                next.pins.insert(shard);
            }
            &Change::Unpin(shard) => {
                self.check_shard(shard)?;
                require(next.pins.remove(&shard), ChangeError::NotPinned(shard))?;
                if let Some(pins) = &mut next.leader_pins {
                    pins.remove(&shard);
                }
            }
            &Change::Register { id, ref node, cores } => {
                require(!self.removed.contains(&id), ChangeError::Removed(id))?;
                require(!self.nodes.contains_key(&id), ChangeError::NodeExists(id))?;
                self.check_new_cores(cores)?;
                next.core_counts.extend((cores != self.cores).then_some((id, cores)));
                next.nodes.insert(id, Node { state: NodeState::Spare, ..node.clone() });
            }
            Change::Readdress { id, node } => {
                let known = next.known(*id)?;
                let start = node.start.or(known.start);
                *known = Node { role: known.role, state: known.state, start, ..node.clone() };
            }
            Change::Add(ids) => {
                next.add(ids)?;
                next.fill_vacancies(ids);
            }
            Change::Drain(ids) => next.retire(ids, NodeState::Drained)?,
            &Change::Replace { old, new } => next.replace(old, new)?,
            Change::Remove(ids) => next.retire(ids, NodeState::Leaving)?,
            &Change::Policy(Policy::Auto { timeout_seconds: short @ ..ALIVE_SECONDS }) => {
                return Err(ChangeError::ShortTimeout(short));
            }
            Change::Split => {
                require(self.grouping == Grouping::Whole, ChangeError::AlreadySplit)?;
                next.grouping = Grouping::Splitting;
            }
            Change::Policy(policy) => next.policy = *policy,
            &Change::Replicas { factor, recompute } => next.replicate(factor, recompute)?,
        }
        let is_recomputed = matches!(change, Change::Replicas { recompute: true, .. });
        let keeps_shards = matches!(change, Change::Replace { .. } | Change::Leave(_));
        if is_recomputed || (next.sets != self.sets && !keeps_shards) {
            next.even_out_cores(self, is_recomputed);
        }
        let moved = if let Change::Move { shard, .. } = change { Some(shard) } else { None };
        next.pins.retain(|shard| self.pins.contains(shard) || moved == Some(shard));
        let is_placed_anew = (&next.sets, &next.shards) != (&self.sets, &self.shards);
        if next.active_except(Role::Kv) != self.active_except(Role::Kv)
            || (is_recomputed
                && !next.safety_of(&next.controllers, |_| true).fatal_zones.is_empty())
            || (is_placed_anew && next.controller_count() != next.controllers.len())
        {
            next.choose_controllers();
            require(!next.controllers.is_empty(), ChangeError::LastController)?;
        }
        if is_placed_anew || is_recomputed {
            next.balance_leaders();
        }
        next.may_follow(self)?;
        Ok(next.without_outdated().split_if_needed())
    }

    fn join(&mut self, sets: &BTreeMap<u32, Vec<u32>>) -> Result<(), ChangeError> {
        require(!sets.is_empty(), ChangeError::NothingNamed)?;
        for (&set, ids) in sets {
            require(set > 0 && ids.len() <= SET_NODES_MAX, ChangeError::BadSet)?;
            require(self.sets.insert(set, sorted(ids)?).is_none(), ChangeError::SetExists(set))?;
            for &id in ids {
                let node = self.staying(id)?;
                require(node.role != Role::Ctrl, ChangeError::ControllerOnly(id))?;
                node.state = NodeState::Active;
            }
        }
        self.has_manual_sets = true;
        self.balance_shards();
        Ok(())
    }

    fn leave(&mut self, sets: &[u32]) -> Result<(), ChangeError> {
        for set in sorted(sets)? {
            self.sets.remove(&set).ok_or(ChangeError::UnknownSet(set))?;
        }
        require(!self.sets.is_empty(), ChangeError::LastReplicas)?;
        self.balance_shards();
        let mut idle = self.active_except(Role::Ctrl);
        idle.retain(|id| !self.sets.values().any(|nodes| nodes.contains(id)));
        idle.sort_by_key(|id| self.controllers.contains(id));
        let needed = self.controllers_needed();
        for id in idle {
            // The controller goes with the shards, unless that leaves it too few nodes.
            if !self.controllers.contains(&id) || self.active_except(Role::Kv).len() > needed {
                self.known(id)?.state = NodeState::Spare;
            }
        }
        Ok(())
    }

    fn add(&mut self, ids: &[u32]) -> Result<(), ChangeError> {
        let (before, is_manual) = (self.active_except(Role::Ctrl), self.has_manual_sets);
        for id in sorted(ids)? {
            let node = self.staying(id)?;
            require(node.state != NodeState::Active, ChangeError::InUse(id))?;
            let waits_for_set = is_manual && node.role != Role::Ctrl;
            node.state = if waits_for_set { NodeState::Spare } else { NodeState::Active };
        }
        if self.active_except(Role::Ctrl) != before {
            self.fit_sets();
        }
        Ok(())
    }

    fn retire(&mut self, ids: &[u32], state: NodeState) -> Result<(), ChangeError> {
        for id in sorted(ids)? {
            self.staying(id)?.state = state;
        }
        require(!self.active_except(Role::Ctrl).is_empty(), ChangeError::LastReplicas)?;
        if self.sets.values().flatten().any(|id| ids.contains(id)) {
            self.fit_sets();
        }
        Ok(())
    }

    fn replace(&mut self, old: u32, new: u32) -> Result<(), ChangeError> {
        require(old != new, ChangeError::NamedTwice(old))?;
        let fatal_before = self.fatal_zones_of_shards();
        let is_in_set = self.sets.values().any(|nodes| nodes.contains(&old));
        let node = self.staying(old)?;
        require(node.state == NodeState::Active, ChangeError::NotInUse(old))?;
        node.state = NodeState::Leaving;
        let node = self.staying(new)?;
        require(node.state != NodeState::Active, ChangeError::InUse(new))?;
        require(!is_in_set || node.role != Role::Ctrl, ChangeError::ControllerOnly(new))?;
        require(is_in_set || node.role != Role::Kv, ChangeError::ShardsOnly(new))?;
        node.state = NodeState::Active;
        let mut fitted = self.clone();
        let swap = |ids: &mut [u32]| {
            ids.iter_mut().filter(|id| **id == old).for_each(|id| *id = new);
        };
        swap(&mut self.leaders);
        for nodes in self.sets.values_mut().chain([&mut self.controllers]) {
            swap(nodes);
            nodes.sort_unstable();
        }
        let fatal = self.fatal_zones_of_shards();
        if !self.has_manual_sets && !fatal.is_subset(&fatal_before) {
            fitted.fit_sets();
            if fitted.fatal_zones_of_shards().len() < fatal.len() {
                (self.sets, self.shards) = (fitted.sets, fitted.shards);
            }
        }
        Ok(())
    }

    fn fatal_zones_of_shards(&self) -> BTreeSet<String> {
        self.sets.values().flat_map(|nodes| self.safety_of(nodes, |_| true).fatal_zones).collect()
    }

    fn replicate(&mut self, factor: ReplicationFactor, recompute: bool) -> Result<(), ChangeError> {
        require(recompute || !self.has_manual_sets, ChangeError::ManualSets)?;
        // Three are the default of clusters of every size.
        if !factor.is_implied() {
            let nodes = self.active_except(Role::Ctrl).len();
            require(nodes >= factor.get(), ChangeError::TooFewNodes(factor, nodes))?;
        }
        if recompute || factor != self.replication_factor {
            (self.replication_factor, self.has_manual_sets) = (factor, false);
            self.fit_sets();
        }
        Ok(())
    }

    /// Checks that the cluster has a configuration which this version can change.
    pub fn check_ready(&self) -> Result<(), ChangeError> {
        require(self.number > 0, ChangeError::NotReady)?;
        require(self.level >= FeatureLevel::OLDEST, ChangeError::Outdated(self.level))
    }

    pub(crate) fn check_shard(&self, shard: u32) -> Result<(), ChangeError> {
        let count = self.shards.len();
        require((shard as usize) < count, ChangeError::UnknownShard(shard, count - 1))
    }

    fn staying(&mut self, id: u32) -> Result<&mut Node, ChangeError> {
        let node = self.known(id)?;
        require(node.state != NodeState::Leaving, ChangeError::Leaving(id))?;
        Ok(node)
    }

    fn known(&mut self, id: u32) -> Result<&mut Node, ChangeError> {
        require(!self.removed.contains(&id), ChangeError::Removed(id))?;
        self.nodes.get_mut(&id).ok_or(ChangeError::UnknownNode(id))
    }
}

fn sorted(numbers: &[u32]) -> Result<Vec<u32>, ChangeError> {
    require(!numbers.is_empty(), ChangeError::NothingNamed)?;
    let mut seen = BTreeSet::new();
    for &number in numbers {
        require(seen.insert(number), ChangeError::NamedTwice(number))?;
    }
    Ok(seen.into_iter().collect())
}

fn require(holds: bool, otherwise: ChangeError) -> Result<(), ChangeError> {
    if holds { Ok(()) } else { Err(otherwise) }
}
