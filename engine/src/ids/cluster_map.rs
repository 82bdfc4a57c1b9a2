//! The cluster layout: slot → bucket → group → replicas.

use std::ops::Range;
use std::sync::Arc;

use coracle_control::{Configuration, FeatureLevel, Founders, Node, Role};
use coracle_raft::{GroupId, Membership, NodeId};

use crate::{BucketId, CoreAddr, CoreId, Database, SlotId};

/// The id and the advertised addresses of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeInfo {
    /// The node's id.
    pub id: NodeId,
    /// Advertised host, an IP address or a name, shown to clients.
    pub host: String,
    /// Client port that forwards commands for other owners.
    pub plain_port: u16,
    /// Client port of core 0; core `i` listens on this plus `i`.
    pub core_port: u16,
    /// Peer port of core 0; core `i` listens on this plus `i`.
    pub peer_port: u16,
}

/// The layout of a cluster.
///
/// Bucket `b` belongs to group `b * group_count / bucket_count`, so a group's slots are contiguous,
/// and group `g` lives on core `g % n` of a node with `n` cores. That never changes. The nodes of
/// a group can: [`ClusterMap::new`] spreads the groups over the founders, and [`ClusterMap::of`]
/// follows a configuration. The first of them that is to lead is the preferred leader of the group.
/// The controller is the group after the last shard, and counts only where that is said.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterMap {
    nodes: Vec<NodeInfo>,
    /// Nodes that preferred leaders are chosen from; empty: all.
    leaders: Vec<NodeId>,
    core_count: u16,
    bucket_count: u16,
    group_count: u32,
    /// The nodes that are to hold each group, the controller included.
    replicas: Vec<Vec<NodeId>>,
    founders: Founders,
    /// Roles and zones for the first configuration.
    roles: Vec<(NodeId, Role, Option<String>)>,
    configuration: Arc<Configuration>,
    /// The nodes that the configuration is about to remove.
    leaving: Vec<NodeId>,
}

/// The reason why a layout is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MapError {
    /// A count is outside its range.
    #[error("{what} is {value}, but must be from {min} to {max}")]
    OutOfRange {
        /// The name of the count.
        what: &'static str,
        /// The value given.
        value: u64,
        /// Smallest legal value.
        min: u64,
        /// Largest legal value.
        max: u64,
    },
    /// Two nodes have the same id.
    #[error("two nodes have the number {}", .0.get())]
    DuplicateNode(NodeId),
    /// A preferred leader is not a node of the cluster.
    #[error("node {} is to lead, but is not one of the nodes", .0.get())]
    UnknownLeader(NodeId),
    /// All nodes have this role, so the other task has none.
    #[error("all nodes have the role {}", match .0 {
        Role::Kv => "kv, so none runs the controller",
        _ => "ctrl, so none holds data",
    })]
    OnlyRole(Role),
}

impl ClusterMap {
    /// Checks the counts and builds the layout. `nodes` may come in any order.
    pub fn new(
        mut nodes: Vec<NodeInfo>,
        core_count: u16,
        bucket_count: u16,
        group_count: u32,
    ) -> Result<Self, MapError> {
        let range = |what, value: u64, min: u64, max: u64| {
            if (min..=max).contains(&value) {
                Ok(())
            } else {
                Err(MapError::OutOfRange { what, value, min, max })
            }
        };
        range("the number of nodes", nodes.len() as u64, 1, 1024)?;
        range("the number of cores", u64::from(core_count), 1, 256)?;
        range("the number of shards", u64::from(bucket_count), 1, 16384)?;
        range("the number of groups", u64::from(group_count), 1, u64::from(bucket_count))?;
        nodes.sort_by_key(|node| node.id);
        if let Some(pair) = nodes.windows(2).find(|pair| pair[0].id == pair[1].id) {
            return Err(MapError::DuplicateNode(pair[0].id));
        }
        let unplaced = Self {
            nodes,
            leaders: Vec::new(),
            core_count,
            bucket_count,
            group_count,
            replicas: Vec::new(),
            founders: Founders::default(),
            roles: Vec::new(),
            configuration: Arc::default(),
            leaving: Vec::new(),
        };
        unplaced.with_roles(&[])
    }

    /// The layout of a configuration, which must be valid and not the empty one.
    pub fn of(configuration: Arc<Configuration>) -> Self {
        assert!(configuration.number > 0, "configuration 0 has no layout");
        let info = |(&id, node): (&u32, &Node)| NodeInfo {
            id: NodeId::new(id),
            host: node.host.clone(),
            plain_port: node.plain_port,
            core_port: node.core_port,
            peer_port: node.peer_port,
        };
        let shards = (0..).zip(&configuration.leaders).map(|(shard, &leader)| {
            let mut nodes = node_ids(configuration.replicas(shard));
            let first = nodes.partition_point(|node| node.get() < leader);
            nodes.rotate_left(first);
            nodes
        });
        Self {
            nodes: configuration.nodes.iter().map(info).collect(),
            leaders: Vec::new(),
            core_count: configuration.cores,
            bucket_count: configuration.buckets,
            group_count: configuration.shards.len() as u32,
            replicas: shards.chain([node_ids(&configuration.controllers)]).collect(),
            founders: configuration.founders.clone(),
            roles: Vec::new(),
            leaving: configuration.leaving().map(NodeId::new).collect(),
            configuration,
        }
    }

    /// Gives founders their roles and zones; those not named may do everything. Panics unless this
    /// is the layout of the first start.
    pub fn with_roles(
        mut self,
        roles: &[(NodeId, Role, Option<String>)],
    ) -> Result<Self, MapError> {
        assert_eq!(self.number(), 0, "a configuration has its own roles");
        self.roles = roles.to_vec();
        let roles: Vec<_> =
            self.nodes.iter().map(|node| (node.id.get(), self.founder(node).role)).collect();
        self.founders = Founders::of(&roles);
        if self.founders.data.is_empty() || self.founders.controllers.is_empty() {
            return Err(MapError::OnlyRole(roles[0].1));
        }
        self.replicas =
            (0..=self.group_count).map(|id| self.first_members(GroupId::new(id))).collect();
        Ok(self)
    }

    /// Reaches these nodes at other addresses than those of the configuration.
    #[must_use]
    pub fn with_addresses(mut self, nodes: &[NodeInfo]) -> Self {
        for node in &mut self.nodes {
            if let Some(other) = nodes.iter().find(|other| other.id == node.id) {
                node.clone_from(other);
            }
        }
        self
    }

    /// The number of its configuration; 0 for the layout of the first start.
    pub fn number(&self) -> u64 {
        self.configuration.number
    }

    /// The feature level that the cluster works at. That is [`FeatureLevel::OLDEST`] at least, also
    /// before a configuration says so.
    pub fn level(&self) -> FeatureLevel {
        self.configuration.level.max(FeatureLevel::OLDEST)
    }

    /// Its configuration; the empty one for the layout of the first start.
    pub const fn configuration(&self) -> &Arc<Configuration> {
        &self.configuration
    }

    /// The founders: the nodes of the first start.
    pub const fn founders(&self) -> &Founders {
        &self.founders
    }

    /// The members of a group before its first entry.
    pub fn first_members(&self, group: GroupId) -> Vec<NodeId> {
        match group == self.controller() {
            true => node_ids(&self.founders.controllers),
            false => node_ids(&self.founders.of_shard(group.get())),
        }
    }

    /// The group that stores the configurations.
    pub const fn controller(&self) -> GroupId {
        GroupId::new(self.group_count)
    }

    pub(crate) fn first_membership(&self, group: GroupId) -> Membership {
        Membership::of_voters(self.first_members(group))
    }

    pub(crate) fn leaving(&self) -> &[NodeId] {
        &self.leaving
    }

    /// The layout of the first start as configuration 1.
    pub(crate) fn first_configuration(&self) -> Configuration {
        let nodes = self.nodes.iter().map(|node| (node.id.get(), self.founder(node))).collect();
        Configuration::first(nodes, self.core_count, self.bucket_count, self.group_count)
    }

    fn founder(&self, node: &NodeInfo) -> Node {
        let NodeInfo { id, host, plain_port, core_port, peer_port } = node.clone();
        let (_, role, zone) = self.roles.iter().find(|it| it.0 == id).cloned().unwrap_or_default();
        Node { host, plain_port, core_port, peer_port, role, zone, ..Node::default() }
    }

    /// Prefers these nodes as leaders; none: all nodes alike. The others lead only what none of
    /// these holds or can lead.
    pub fn with_leaders(mut self, leaders: Vec<NodeId>) -> Result<Self, MapError> {
        if let Some(&unknown) = leaders.iter().find(|&&id| self.node(id).is_none()) {
            return Err(MapError::UnknownLeader(unknown));
        }
        self.leaders = leaders;
        Ok(self)
    }

    /// Whether another layout has the same numbers of buckets, groups and cores of founders.
    pub fn has_counts_of(&self, other: &Self) -> bool {
        let counts = |map: &Self| (map.core_count, map.bucket_count, map.group_count);
        counts(self) == counts(other)
    }

    /// All nodes, in ascending order of their ids.
    pub fn nodes(&self) -> &[NodeInfo] {
        &self.nodes
    }

    /// The node with this id.
    pub fn node(&self, id: NodeId) -> Option<&NodeInfo> {
        self.nodes.binary_search_by_key(&id, |node| node.id).ok().map(|at| &self.nodes[at])
    }

    /// Cores of each founder. Later nodes may differ: see [`Self::core_count_of`].
    pub const fn core_count(&self) -> u16 {
        self.core_count
    }

    /// Cores of a node. One that this layout does not know yet counts as a founder.
    #[inline]
    pub fn core_count_of(&self, node: NodeId) -> u16 {
        self.configuration.core_counts.get(&node.get()).copied().unwrap_or(self.core_count)
    }

    /// Whether this is a core of one of the nodes.
    pub fn has_core(&self, at: CoreAddr) -> bool {
        self.node(at.node).is_some() && at.core.0 < self.core_count_of(at.node)
    }

    /// Buckets of the cluster.
    pub const fn bucket_count(&self) -> u16 {
        self.bucket_count
    }

    /// Groups of the cluster.
    pub const fn group_count(&self) -> u32 {
        self.group_count
    }

    /// The bucket of a slot.
    pub const fn bucket_of(&self, slot: SlotId) -> BucketId {
        slot.bucket(self.bucket_count)
    }

    /// The group that owns a bucket.
    pub const fn group_of(&self, bucket: BucketId) -> GroupId {
        GroupId::new((bucket.0 as u64 * self.group_count as u64 / self.bucket_count as u64) as u32)
    }

    /// The group that owns a slot.
    pub const fn group_of_slot(&self, slot: SlotId) -> GroupId {
        self.group_of(self.bucket_of(slot))
    }

    /// The buckets of a group or of the controller.
    pub(crate) fn buckets_of(&self, group: GroupId) -> Range<u16> {
        // The first bucket with `bucket * group_count / bucket_count >= group`.
        let start =
            |group: u32| (group * u32::from(self.bucket_count)).div_ceil(self.group_count) as u16;
        start(group.get())..start(group.get() + 1).min(self.bucket_count + 1)
    }

    /// The bucket of a key of a group or of the controller.
    pub(crate) fn bucket_of_key(&self, group: GroupId, key: &[u8]) -> BucketId {
        self.bucket_of(if group == self.controller() {
            SlotId::CONTROLLER
        } else {
            SlotId::of_key(key)
        })
    }

    /// The slots of a group. Panics if there is no such group.
    pub fn slots_of(&self, group: GroupId) -> Range<u16> {
        assert!(group.get() < self.group_count, "group {} of {}", group.get(), self.group_count);
        let start = |bucket: u16| {
            let slot = (u32::from(bucket) * u32::from(crate::SLOT_COUNT))
                .div_ceil(self.bucket_count.into());
            u16::try_from(slot).expect("at most 16384")
        };
        let buckets = self.buckets_of(group);
        start(buckets.start)..start(buckets.end)
    }

    /// The slot by which a shard is addressed.
    pub(crate) fn first_slot(&self, group: GroupId) -> SlotId {
        SlotId::new(self.slots_of(group).start).expect("every shard has a slot")
    }

    /// The group that owns a stored key. The name in a colocated database is hashed only if that is
    /// split.
    #[inline]
    pub(crate) fn group_of_key(&self, key: &[u8]) -> GroupId {
        let database = Database::of_key(key);
        let is_whole = database.is_colocated() && self.keeps_databases_whole();
        let first = SlotId::new(database.slots().start).filter(|_| is_whole);
        self.group_of_slot(first.unwrap_or_else(|| SlotId::of_key(key)))
    }

    /// Whether the counts are such as the usual ones, with which no colocated database is split.
    const fn keeps_databases_whole(&self) -> bool {
        let buckets = self.bucket_count as u32;
        buckets.is_power_of_two() && self.group_count.is_power_of_two() && self.group_count <= 64
    }

    /// The groups that can have keys of a database, in ascending order.
    pub fn groups_of_database(&self, database: Database) -> impl Iterator<Item = GroupId> + use<> {
        let group = |slot| self.group_of_slot(SlotId::new(slot).expect("it is a database's")).get();
        (group(database.slots().start)..=group(database.slots().end - 1)).map(GroupId::new)
    }

    /// The core that hosts a group on a node, or would if the node had a replica.
    #[inline]
    pub fn replica_at(&self, group: GroupId, node: NodeId) -> CoreAddr {
        CoreAddr { node, core: CoreId((group.get() % u32::from(self.core_count_of(node))) as u16) }
    }

    /// Whether two cores of different nodes can hold the same group, given enough groups. By the
    /// Chinese remainder theorem, their numbers are then equal modulo the gcd of both counts.
    pub fn can_share_groups(&self, one: CoreAddr, other: CoreAddr) -> bool {
        let (mut gcd, mut rest) = (self.core_count_of(one.node), self.core_count_of(other.node));
        while rest > 0 {
            (gcd, rest) = (rest, gcd % rest);
        }
        one.node != other.node && one.core.0 % gcd == other.core.0 % gcd
    }

    /// The node that leads a group as long as it can.
    pub fn preferred_leader(&self, group: GroupId) -> NodeId {
        let is_to_lead = |id: &NodeId| self.leaders.is_empty() || self.leaders.contains(id);
        let first = || self.replicas(group).next();
        self.replicas(group).find(is_to_lead).or_else(first).expect("a group has replicas")
    }

    /// The nodes that are to hold a group or the controller.
    pub fn replicas(&self, group: GroupId) -> impl Iterator<Item = NodeId> {
        self.replicas[group.get() as usize].iter().copied()
    }

    /// Every group that a core can hold, the controller included.
    pub fn groups_for(&self, at: CoreAddr) -> impl Iterator<Item = GroupId> + use<> {
        let count = self.core_count_of(at.node).into();
        (u32::from(at.core.0)..=self.group_count).step_by(count).map(GroupId::new)
    }

    /// The groups that are to be on one core.
    pub fn groups_on(&self, at: CoreAddr) -> impl Iterator<Item = GroupId> {
        self.groups_for(at)
            .filter(move |&g| g != self.controller() && self.replicas(g).any(|n| n == at.node))
    }

    /// Every core of every node.
    pub fn cores(&self) -> impl Iterator<Item = CoreAddr> {
        self.nodes.iter().flat_map(|node| self.cores_of(node.id))
    }

    /// The cores of one node.
    pub fn cores_of(&self, node: NodeId) -> impl Iterator<Item = CoreAddr> + use<> {
        (0..self.core_count_of(node)).map(move |core| CoreAddr { node, core: CoreId(core) })
    }
}

fn node_ids(ids: &[u32]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId::new).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::map_of;

    /// Leaders are spread over all nodes, or over those that are to lead. A group without a replica
    /// on any of these is led all the same.
    #[test]
    fn leaders_are_spread_over_those_that_are_to_lead() {
        let leaders = |nodes, of: &[u32]| {
            let wanted = of.iter().copied().map(NodeId::new).collect();
            let map = map_of(nodes, 1, 16, 6).with_leaders(wanted).expect("nodes of the cluster");
            (0..6).map(|group| map.preferred_leader(GroupId::new(group)).get()).collect::<Vec<_>>()
        };
        assert_eq!(leaders(3, &[]), [1, 2, 3, 1, 2, 3]);
        assert_eq!(leaders(3, &[2]), [2; 6]);
        assert_eq!(leaders(4, &[1, 2]), [1, 2, 1, 1, 1, 2]);
        assert_eq!(leaders(5, &[1]), [1, 2, 3, 1, 1, 1], "groups 1 and 2 are not on node 1");
        let unknown = map_of(3, 1, 16, 6).with_leaders(vec![NodeId::new(4)]);
        assert_eq!(unknown, Err(MapError::UnknownLeader(NodeId::new(4))));
    }

    /// Slots of groups are those of their buckets, for even and odd counts.
    #[test]
    fn slots_of_groups_agree_with_the_groups_of_slots() {
        for (buckets, groups) in [(1, 1), (16, 4), (10, 3), (1000, 7), (1024, 6), (16384, 1000)] {
            let map = map_of(3, 1, buckets, groups);
            let mut next = 0;
            for group in (0..groups).map(GroupId::new) {
                let slots = map.slots_of(group);
                assert_eq!(slots.start, next, "{buckets} shards, {groups} groups");
                next = slots.end;
                for slot in slots {
                    let slot = SlotId::new(slot).unwrap();
                    assert_eq!(map.group_of_slot(slot), group, "{buckets} shards");
                }
            }
            assert_eq!(next, crate::SLOT_COUNT);
        }
    }
}
