//! The cluster configuration: the nodes, and the placement of each shard on them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{FeatureLevel, Grouping, ReplicationFactor};

/// The first members of a shard when there are enough founders. Every log begins with them, so this
/// does not follow the replication factor.
const FIRST_MEMBERS: usize = 3;
/// Maximum number of nodes in a cluster.
pub(crate) const NODES_MAX: usize = 1024;
/// Maximum number of cores of a node.
pub(crate) const CORES_MAX: u16 = 256;
/// A node counts as alive if it was heard from within this time.
pub const ALIVE_SECONDS: u32 = 3;

/// The desired state of a cluster. The default is configuration 0, which is empty.
///
/// The fields from `standalone_databases` on are `None` in a cluster that has never stated them,
/// and from a client that leaves them as they are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Configuration {
    /// One more than the number of the configuration that it was computed from.
    pub number: u64,
    /// A random id that distinguishes clusters of the same name. Client ids depend on it. Never
    /// changes.
    #[serde(default)]
    pub cluster_id: u32,
    /// Number of cores of each founder. Never changes.
    pub cores: u16,
    /// Number of buckets in the key space. Never changes.
    pub buckets: u16,
    /// The nodes of the first start. Never changes.
    pub founders: Founders,
    /// The nodes, by id.
    pub nodes: BTreeMap<u32, Node>,
    /// Ids of nodes that were removed. They are never used again.
    pub removed: BTreeSet<u32>,
    /// The nodes of each set in ascending order, by the number of the set.
    pub sets: BTreeMap<u32, Vec<u32>>,
    /// The set of each shard. The length never changes.
    pub shards: Vec<u32>,
    /// The preferred leader of each shard: a node of its set.
    pub leaders: Vec<u32>,
    /// Shards that balancing leaves in their sets.
    pub pins: BTreeSet<u32>,
    /// The nodes of the controller in ascending order.
    pub controllers: Vec<u32>,
    /// An operator has named sets, so they are no longer computed from the list of nodes.
    pub has_manual_sets: bool,
    /// The policy for automatic changes.
    pub policy: Policy,
    /// The feature level that all nodes support. It never falls.
    #[serde(default, skip_serializing_if = "FeatureLevel::is_implied")]
    pub level: FeatureLevel,
    /// The restore or import that is under way, during which other clients reach no keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub loading: Option<Loading>,
    /// The size of computed sets. It has no effect on manual ones.
    #[serde(default, skip_serializing_if = "ReplicationFactor::is_implied")]
    pub replication_factor: ReplicationFactor,
    /// The numbers of cores that are not the founders', by node. Those of removed nodes stay,
    /// because such a node still runs for a moment, and what was promised to its cores still holds.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub core_counts: BTreeMap<u32, u16>,
    /// Whether shards share their Raft groups. Anything but the default needs feature level 8.
    #[serde(default, skip_serializing_if = "Grouping::is_implied")]
    pub grouping: Grouping,
    /// See [`Self::has_standalone_databases`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub standalone_databases: Option<bool>,
    /// The pinned leaders, by shard. A pin ends when the shard gets another preferred leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leader_pins: Option<BTreeMap<u32, LeaderPin>>,
    /// See [`Self::spares_kept`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spares_kept: Option<u32>,
    /// See [`Self::vacancies`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vacancies: Option<BTreeSet<u32>>,
    /// See [`Self::holds_expiry`]. `None` whenever the cluster is not loading.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub holds_expiry: Option<bool>,
}

/// Keeps a shard's preferred leader on one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderPin {
    /// The node that is to lead.
    pub node: u32,
    /// Balancing by load has made the pin, and may change it.
    pub is_measured: bool,
}

/// An unfinished restore or import.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loading {
    /// Names the content that is loaded.
    pub source: String,
    /// Unix time at which the first attempt began.
    pub started_ms: u64,
    /// Expiries move later by the time from this Unix time to `started_ms`.
    pub paused_at_ms: Option<u64>,
    /// The random id of the newest attempt. Only its connections reach keys.
    pub loader: u64,
}

/// The nodes of the first start. They are the members of each group before its first entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Founders {
    /// The founders that held shards, in ascending order.
    pub data: Vec<u32>,
    /// The founders that ran the controller, in ascending order.
    pub controllers: Vec<u32>,
}

/// A node's entry in the configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// Advertised host: an IP address or a name.
    pub host: String,
    /// The client port that forwards commands.
    pub plain_port: u16,
    /// The client port of core 0.
    pub core_port: u16,
    /// The peer port of core 0.
    pub peer_port: u16,
    /// What the node may be used for.
    pub role: Role,
    /// The node's failure domain: nodes of one zone may fail together.
    pub zone: Option<String>,
    /// Whether the node is in use.
    pub state: NodeState,
    /// The node's newest known start, by which nodes that never met it recognize a stale disk.
    pub start: Option<Start>,
}

/// What a node may be used for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Shards and the controller.
    #[default]
    All,
    /// Shards only.
    Kv,
    /// The controller only.
    Ctrl,
}

/// Whether a node is in use. Only active nodes are in sets or run the controller.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeState {
    /// The node forwards commands and waits to be used.
    #[default]
    Spare,
    /// The node holds replicas.
    Active,
    /// An operator has taken the node out of use, and no policy brings it back.
    Drained,
    /// The node is removed as soon as no group has it as a member. This cannot be undone.
    Leaving,
}

/// Identifies one start of a node, for detecting stale disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Start {
    /// The id of the node's disk.
    pub disk: u64,
    /// Number of starts on that disk, including this one.
    pub count: u64,
    /// The random nonce of this start.
    pub nonce: u64,
}

/// The policy for automatic configuration changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Policy {
    /// No automatic changes.
    #[default]
    Manual,
    /// The cluster adds spares and replaces failed nodes.
    Auto {
        /// A node counts as failed after this long without a message.
        timeout_seconds: u32,
    },
}

/// Why a configuration cannot be decoded, is inconsistent, or may not follow another.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the configuration is invalid: {0}")]
pub struct InvalidConfiguration(String);

impl InvalidConfiguration {
    fn of(error: impl std::error::Error) -> Self {
        Self(error.to_string())
    }
}

impl Founders {
    /// The founders among nodes with these roles, which come in ascending order. The controller
    /// gets five nodes if there are as many, and otherwise up to three.
    pub fn of(nodes: &[(u32, Role)]) -> Self {
        let except = |role| nodes.iter().filter(move |node| node.1 != role).map(|node| node.0);
        let mut controllers: Vec<u32> = except(Role::Kv).collect();
        controllers.sort_by_key(|&id| !nodes.contains(&(id, Role::Ctrl)));
        controllers.truncate(if controllers.len() >= 5 { 5 } else { 3 });
        controllers.sort_unstable();
        Self { data: except(Role::Ctrl).collect(), controllers }
    }

    /// Whether all shards have the same first members.
    pub const fn are_one_set(&self) -> bool {
        self.data.len() <= FIRST_MEMBERS
    }

    /// The first members of a shard, beginning with its preferred leader.
    pub fn of_shard(&self, shard: u32) -> Vec<u32> {
        let (first, count) = (shard as usize, self.data.len());
        (first..first + FIRST_MEMBERS.min(count)).map(|at| self.data[at % count]).collect()
    }
}

impl Configuration {
    /// Creates configuration 1, with the placement of the first start.
    ///
    /// # Panics
    /// If none of `nodes` may hold shards.
    pub fn first(mut nodes: BTreeMap<u32, Node>, cores: u16, buckets: u16, shards: u32) -> Self {
        let roles: Vec<_> = nodes.iter().map(|(&id, node)| (id, node.role)).collect();
        let founders = Founders::of(&roles);
        nodes.values_mut().for_each(|node| node.state = NodeState::Active);
        let set_count = if founders.are_one_set() { 1 } else { founders.data.len() as u32 };
        let set = |first| {
            let mut nodes = founders.of_shard(first);
            nodes.sort_unstable();
            (first + 1, nodes)
        };
        Self {
            number: 1,
            cores,
            buckets,
            nodes,
            sets: (0..set_count).map(set).collect(),
            shards: (0..shards).map(|shard| shard % set_count + 1).collect(),
            leaders: (0..shards).map(|shard| founders.of_shard(shard)[0]).collect(),
            controllers: founders.controllers.clone(),
            founders,
            ..Self::default()
        }
    }

    /// The nodes that are to hold a shard; none if there is no such shard.
    pub fn replicas(&self, shard: u32) -> &[u32] {
        let set = self.shards.get(shard as usize).and_then(|set| self.sets.get(set));
        set.map_or(&[], Vec::as_slice)
    }

    /// The id of the loader, while the cluster is loading.
    #[inline]
    pub fn loader(&self) -> Option<u64> {
        self.loading.as_ref().map(|loading| loading.loader)
    }

    /// Whether a client that has selected a database other than 0 is told of no cluster. Programs
    /// name their keys by that answer, so it belongs to the data and not to a version.
    pub fn has_standalone_databases(&self) -> bool {
        self.standalone_databases == Some(true)
    }

    /// Sets [`Self::has_standalone_databases`].
    #[must_use]
    pub fn with_standalone_databases(mut self, are_standalone: bool) -> Self {
        self.standalone_databases = Some(are_standalone);
        self
    }

    /// Whether the load that is under way keeps Unix time at 0, so that no key expires by it. An
    /// import that follows Redis needs that: a renewal may arrive after the time that it prolongs.
    pub fn holds_expiry(&self) -> bool {
        self.holds_expiry == Some(true)
    }

    /// Sets [`Self::holds_expiry`]. It stays false without a load.
    #[must_use]
    pub fn with_expiry_held(mut self, is_held: bool) -> Self {
        self.holds_expiry = Some(is_held);
        self.without_outdated()
    }

    /// The nodes that are about to be removed.
    pub fn leaving(&self) -> impl Iterator<Item = u32> {
        self.nodes.iter().filter(|(_, node)| node.state == NodeState::Leaving).map(|(&id, _)| id)
    }

    /// The next configuration, for when no group has a leaving node as a member any more.
    #[must_use]
    pub fn without_leaving(&self) -> Self {
        let mut next = Self { number: self.number + 1, ..self.clone() };
        next.removed.extend(self.leaving());
        next.nodes.retain(|_, node| node.state != NodeState::Leaving);
        next
    }

    /// Drops the pins, vacancies and holds that no longer apply.
    #[must_use]
    pub fn without_outdated(mut self) -> Self {
        if let Some(pins) = &mut self.leader_pins {
            pins.retain(|&shard, pin| self.leaders.get(shard as usize) == Some(&pin.node));
        }
        if let Some(vacancies) = &mut self.vacancies {
            vacancies
                .retain(|id| self.nodes.get(id).is_some_and(|it| it.state == NodeState::Spare));
        }
        self.holds_expiry.take_if(|_| self.loading.is_none());
        self
    }

    /// Encodes the configuration as JSON, which is how it is stored and sent.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("plain fields become JSON")
    }

    /// Decodes and validates the output of [`Self::encode`]. Accepts untrusted bytes.
    pub fn decode(bytes: &[u8]) -> Result<Self, InvalidConfiguration> {
        let read = serde_json::from_slice::<Self>(bytes);
        let configuration = read.map_err(InvalidConfiguration::of)?;
        configuration.validate()?;
        Ok(configuration.without_outdated())
    }

    /// Checks that the configuration is consistent.
    pub fn validate(&self) -> Result<(), InvalidConfiguration> {
        if self.number == 0 {
            return require(*self == Self::default(), "number 0 must be empty");
        }
        let shards = self.shards.len();
        require((1..=CORES_MAX).contains(&self.cores), "it needs 1 to 256 cores")?;
        require((1..=16384).contains(&self.buckets), "it needs 1 to 16384 buckets")?;
        require((1..=self.buckets.into()).contains(&shards), "each shard needs a bucket")?;
        let can_be_whole = usize::from(self.cores) < shards && self.founders.are_one_set();
        require(self.grouping.is_implied() || can_be_whole, "it cannot have had whole groups")?;
        require(self.nodes.len() <= NODES_MAX, "it has more than 1024 nodes")?;
        let is_free = |id: &u32| *id != 0 && !self.removed.contains(id);
        require(self.nodes.keys().all(is_free), "a node has id 0, or that of a removed node")?;
        let is_list = |ids: &[u32]| ids.first() > Some(&0) && ids.is_sorted_by(|a, b| a < b);
        let Founders { data, controllers } = &self.founders;
        require(is_list(data) && is_list(controllers), "founders must be ascending ids")?;
        let may_hold = |ids: &[u32], unfit: Role| {
            let is_fit = |node: &Node| node.state == NodeState::Active && node.role != unfit;
            is_list(ids) && ids.iter().all(|id| self.nodes.get(id).is_some_and(is_fit))
        };
        let sets_fit = self.sets.values().all(|set| may_hold(set, Role::Ctrl));
        require(sets_fit, "a set must be ascending ids of active nodes that may hold shards")?;
        let controllers_fit = may_hold(&self.controllers, Role::Kv);
        require(controllers_fit, "controllers must be ascending ids of active nodes in that role")?;
        let are_led = self.leaders.len() == shards
            && (0..).zip(&self.leaders).all(|(shard, id)| self.replicas(shard).contains(id));
        require(are_led, "each shard needs a set, and a leader in it")?;
        require(self.pins.iter().all(|&pin| (pin as usize) < shards), "a pin names no shard")?;
        for (&id, &cores) in &self.core_counts {
            require(self.has_used(id), "a number of cores is that of an unknown node")?;
            self.check_new_cores(cores).map_err(InvalidConfiguration::of)?;
        }
        Ok(())
    }

    /// Checks that a client may store this after `before`, and adds the fields that it lacks.
    pub fn following(mut self, before: &Self) -> Result<Self, InvalidConfiguration> {
        self.may_follow(before)?;
        let is_kept = |(&id, &cores)| !before.has_used(id) || before.cores_of(id) == cores;
        require(self.core_counts.iter().all(is_kept), "a node keeps its number of cores")?;
        self.core_counts.extend(&before.core_counts);
        self.standalone_databases = self.standalone_databases.or(before.standalone_databases);
        self.leader_pins = self.leader_pins.or_else(|| before.leader_pins.clone());
        self.spares_kept = self.spares_kept.or(before.spares_kept);
        self.vacancies = self.vacancies.or_else(|| before.vacancies.clone());
        self.holds_expiry = self.holds_expiry.or(before.holds_expiry);
        Ok(self.without_outdated().split_if_needed())
    }

    /// Checks that a client may store this configuration after `before`. Only the cluster itself
    /// removes nodes, because only it knows when they hold nothing.
    pub fn may_follow(&self, before: &Self) -> Result<(), InvalidConfiguration> {
        self.validate()?;
        require(self.number == before.number + 1, "its number is not the next one")?;
        let fixed = |it: &Self| (it.cores, it.buckets, it.shards.len(), it.founders.clone());
        require(fixed(self) == fixed(before), "cores, buckets, shards and founders are fixed")?;
        require(self.cluster_id == before.cluster_id, "it is from another cluster")?;
        // A program drops the fields that it does not know, the level among them.
        let upgrade = "is older than the cluster, and would erase what it does not know; use the \
                       version that the nodes run";
        let is_understood = before.level <= FeatureLevel::NEWEST && self.level >= before.level;
        require(is_understood, &format!("the program that made it {upgrade}"))?;
        require(self.level <= FeatureLevel::NEWEST, "its feature level is unknown to this node")?;
        let splits = (before.grouping, self.grouping) == (Grouping::Whole, Grouping::Splitting);
        require(splits || self.grouping == before.grouping, "groups only split, by 'splitting'")?;
        let are_kept = before.nodes.keys().all(|id| self.nodes.contains_key(id));
        require(are_kept && self.removed == before.removed, "nodes go by the state 'leaving'")?;
        // Hosts appear in lines of the Redis protocol, such as `-MOVED`.
        let is_word = |node: &Node| node.host.chars().all(|c| c > ' ');
        require(self.nodes.values().all(is_word), "a host has a space or a control character")?;
        let is_hasty = matches!(self.policy, Policy::Auto { timeout_seconds: ..ALIVE_SECONDS });
        require(!is_hasty, "the timeout of the policy is too short")?;
        let still_leaves = |id| self.nodes[&id].state == NodeState::Leaving;
        require(before.leaving().all(still_leaves), "a leaving node cannot come back")
    }

    fn has_used(&self, id: u32) -> bool {
        self.nodes.contains_key(&id) || self.removed.contains(&id)
    }
}

fn require(holds: bool, rule: &str) -> Result<(), InvalidConfiguration> {
    if holds { Ok(()) } else { Err(InvalidConfiguration(rule.to_owned())) }
}
