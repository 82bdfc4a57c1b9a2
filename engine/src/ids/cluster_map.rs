//! The cluster layout: slot → bucket → group → replicas.

use std::ops::Range;
use std::sync::Arc;

use coracle_control::{Configuration, FeatureLevel, Founders, Grouping, Node, Role};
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
/// Bucket `b` belongs to shard `b * shard_count / bucket_count`, so a shard's slots are contiguous,
/// and shard `s` lives on core `s % n` of a node with `n` cores. That never changes. Each shard is
/// the group of its number, unless the layout is *whole*: then the shards of each core are the
/// group of the first of them.
///
/// The nodes of a group can change: [`ClusterMap::new`] spreads the groups over the founders, and
/// [`ClusterMap::of`] follows a configuration. The first of them that is to lead is the preferred
/// leader of the group. The controller is the group after the last shard, and counts only where
/// that is said.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterMap {
    nodes: Vec<NodeInfo>,
    /// Nodes that preferred leaders are chosen from; empty: all.
    leaders: Vec<NodeId>,
    core_count: u16,
    bucket_count: u16,
    shard_count: u32,
    /// That of the cores while the layout is whole, and else that of the shards.
    group_count: u32,
    /// The group of each bucket, and of the controller's.
    groups: Arc<[u16]>,
    /// The first start had whole groups.
    was_founded_whole: bool,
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
        shard_count: u32,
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
        range("the number of groups", u64::from(shard_count), 1, u64::from(bucket_count))?;
        nodes.sort_by_key(|node| node.id);
        if let Some(pair) = nodes.windows(2).find(|pair| pair[0].id == pair[1].id) {
            return Err(MapError::DuplicateNode(pair[0].id));
        }
        let unplaced = Self {
            nodes,
            leaders: Vec::new(),
            core_count,
            bucket_count,
            shard_count,
            group_count: shard_count,
            groups: Arc::default(),
            was_founded_whole: false,
            replicas: Vec::new(),
            founders: Founders::default(),
            roles: Vec::new(),
            configuration: Arc::default(),
            leaving: Vec::new(),
        };
        unplaced.grouped(false).with_roles(&[])
    }

    /// The layout of a first start with whole groups, if its founders and counts allow that.
    #[must_use]
    pub fn founded_whole(mut self) -> Self {
        assert_eq!(self.number(), 0, "a configuration has its own grouping");
        self.was_founded_whole =
            self.founders.are_one_set() && u32::from(self.core_count) < self.shard_count;
        self.grouped(true)
    }

    /// The same layout before the split, or after it. A core goes by its own log, which may be
    /// ahead of the configuration or behind it.
    #[must_use]
    pub fn grouped(mut self, is_whole: bool) -> Self {
        let is_whole = is_whole && self.was_founded_whole;
        self.group_count = if is_whole { self.core_count.into() } else { self.shard_count };
        let groups = (0..self.bucket_count).map(|it| self.shard_of(it) % self.group_count);
        self.groups = groups.chain([self.shard_count]).map(|it| it as u16).collect();
        self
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
        let is_whole = configuration.grouping.has_whole_groups();
        let shards = (0..).zip(&configuration.leaders).map(|(shard, &leader)| {
            let pinned = is_whole.then(|| configuration.pinned_leaders_of(shard).pop_first());
            let leader = pinned.flatten().unwrap_or(leader);
            let mut nodes = node_ids(configuration.replicas(shard));
            let first = nodes.partition_point(|node| node.get() < leader);
            nodes.rotate_left(first);
            nodes
        });
        let ungrouped = Self {
            nodes: configuration.nodes.iter().map(info).collect(),
            leaders: Vec::new(),
            core_count: configuration.cores,
            bucket_count: configuration.buckets,
            shard_count: configuration.shards.len() as u32,
            group_count: 0,
            groups: Arc::default(),
            was_founded_whole: configuration.grouping != Grouping::Founded,
            replicas: shards.chain([node_ids(&configuration.controllers)]).collect(),
            founders: configuration.founders.clone(),
            roles: Vec::new(),
            leaving: configuration.leaving().map(NodeId::new).collect(),
            configuration,
        };
        ungrouped.grouped(is_whole)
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
            (0..=self.shard_count).map(|id| self.first_members(GroupId::new(id))).collect();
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
    /// before a configuration says so, and no earlier release has known whole groups.
    pub fn level(&self) -> FeatureLevel {
        let least = if self.was_founded_whole { FeatureLevel::V8 } else { FeatureLevel::OLDEST };
        self.configuration.level.max(least)
    }

    /// Whether the shards of each core are one group.
    pub const fn is_whole(&self) -> bool {
        self.group_count < self.shard_count
    }

    /// Whether the first start had whole groups.
    pub const fn was_founded_whole(&self) -> bool {
        self.was_founded_whole
    }

    /// What the configuration says about the groups, or will.
    pub fn grouping(&self) -> Grouping {
        let is_first = self.was_founded_whole && self.number() == 0;
        if is_first { Grouping::Whole } else { self.configuration.grouping }
    }

    /// The whole group that a core can hold, or could before the split.
    pub(crate) fn parent_on(&self, at: CoreAddr) -> Option<GroupId> {
        let can_hold = self.was_founded_whole && self.core_count_of(at.node) == self.core_count;
        can_hold.then(|| GroupId::new(at.core.0.into()))
    }

    /// The group that a shard has had its log from, if that is another.
    pub fn parent_of(&self, shard: GroupId) -> Option<GroupId> {
        let parent = GroupId::new(shard.get() % u32::from(self.core_count));
        (self.was_founded_whole && parent != shard && shard < self.controller()).then_some(parent)
    }

    /// Whether a group of a layout that is not whole has a bucket, or had it before the split.
    pub(crate) fn may_have_had(&self, group: GroupId, bucket: BucketId) -> bool {
        let shard = (bucket.0 <= self.bucket_count).then(|| self.group_of(bucket));
        shard.is_some_and(|shard| shard == group || self.parent_of(shard) == Some(group))
    }

    /// The groups that the split of a whole group makes.
    pub fn children_of(&self, parent: GroupId) -> impl Iterator<Item = GroupId> + use<> {
        let has_any = self.was_founded_whole && parent.get() < self.core_count.into();
        let shards = parent.get()..if has_any { self.shard_count } else { 0 };
        shards.step_by(self.core_count.into()).skip(1).map(GroupId::new)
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
        GroupId::new(self.shard_count)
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
        let first =
            Configuration::first(nodes, self.core_count, self.bucket_count, self.shard_count);
        Configuration { grouping: self.grouping(), ..first }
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

    /// Whether another layout has the same numbers of buckets, shards and cores of founders, and
    /// was founded alike.
    pub fn has_counts_of(&self, other: &Self) -> bool {
        let counts = |map: &Self| (map.core_count, map.bucket_count, map.shard_count);
        counts(self) == counts(other) && self.was_founded_whole == other.was_founded_whole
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

    /// Shards of the cluster: its groups once it has split.
    pub const fn shard_count(&self) -> u32 {
        self.shard_count
    }

    /// Groups of the cluster.
    pub const fn group_count(&self) -> u32 {
        self.group_count
    }

    /// The bucket of a slot.
    pub const fn bucket_of(&self, slot: SlotId) -> BucketId {
        slot.bucket(self.bucket_count)
    }

    const fn shard_of(&self, bucket: u16) -> u32 {
        bucket as u32 * self.shard_count / self.bucket_count as u32
    }

    /// The shard of a stored key.
    pub(crate) fn shard_of_key(&self, key: &[u8]) -> u32 {
        self.shard_of(self.bucket_of(SlotId::of_key(key)).0)
    }

    /// The group that owns a bucket.
    #[inline]
    pub fn group_of(&self, bucket: BucketId) -> GroupId {
        GroupId::new(self.groups[usize::from(bucket.0)].into())
    }

    /// The group that owns a slot.
    #[inline]
    pub fn group_of_slot(&self, slot: SlotId) -> GroupId {
        self.group_of(self.bucket_of(slot))
    }

    /// The buckets of a group or of the controller, in ascending order.
    pub(crate) fn buckets_of(&self, group: GroupId) -> impl Iterator<Item = u16> + use<'_> {
        let is_parent = self.is_whole() && group.get() < self.group_count;
        let others = self.children_of(group).filter(move |_| is_parent);
        std::iter::once(group).chain(others).flat_map(|shard| self.buckets_of_shard(shard.get()))
    }

    fn buckets_of_shard(&self, shard: u32) -> Range<u16> {
        // The first bucket with `bucket * shard_count / bucket_count >= shard`.
        let start =
            |shard: u32| (shard * u32::from(self.bucket_count)).div_ceil(self.shard_count) as u16;
        start(shard)..start(shard + 1).min(self.bucket_count + 1)
    }

    /// The bucket of a key of a group or of the controller.
    pub(crate) fn bucket_of_key(&self, group: GroupId, key: &[u8]) -> BucketId {
        self.bucket_of(if group == self.controller() {
            SlotId::CONTROLLER
        } else {
            SlotId::of_key(key)
        })
    }

    /// The *spans* in ascending order: the longest ranges of slots with one group each. A span is
    /// named by its first shard, so each group names its own first one. Only the whole groups of
    /// several cores have more.
    pub fn spans(&self) -> impl Iterator<Item = GroupId> + use<> {
        (0..if self.group_count == 1 { 1 } else { self.shard_count }).map(GroupId::new)
    }

    /// The [span](Self::spans) with a slot.
    pub fn span_of(&self, slot: SlotId) -> GroupId {
        GroupId::new(if self.group_count == 1 { 0 } else { self.shard_of(self.bucket_of(slot).0) })
    }

    /// The group of a [span](Self::spans), or of any other shard.
    pub const fn group_of_span(&self, span: GroupId) -> GroupId {
        GroupId::new(span.get() % self.group_count)
    }

    /// The slots of a [span](Self::spans). Panics if there is no such shard.
    pub fn slots_of(&self, span: GroupId) -> Range<u16> {
        assert!(span.get() < self.shard_count, "shard {} of {}", span.get(), self.shard_count);
        let start = |bucket: u16| {
            let slot = (u32::from(bucket) * u32::from(crate::SLOT_COUNT))
                .div_ceil(self.bucket_count.into());
            u16::try_from(slot).expect("at most 16384")
        };
        let buckets = self.buckets_of_shard(span.get());
        let end = if self.group_count == 1 { self.bucket_count } else { buckets.end };
        start(buckets.start)..start(end)
    }

    /// The slot by which a shard is addressed.
    pub(crate) fn first_slot(&self, group: GroupId) -> SlotId {
        SlotId::new(self.slots_of(group).start).expect("every shard has a slot")
    }

    /// The group that owns a stored key. Its name is hashed only if its database has several.
    #[inline]
    pub(crate) fn group_of_key(&self, key: &[u8]) -> GroupId {
        let only = self.only_group_of(Database::of_key(key));
        only.unwrap_or_else(|| self.group_of_slot(SlotId::of_key(key)))
    }

    /// The group with all keys of a database, if one has them.
    #[inline]
    pub fn only_group_of(&self, database: Database) -> Option<GroupId> {
        if self.group_count == 1 {
            return Some(GroupId::new(0));
        }
        let (first, last) = database.is_colocated().then(|| self.shards_of(database))?;
        (first == last).then(|| self.group_of_span(GroupId::new(first)))
    }

    /// The first and the last shard that can have keys of a database.
    fn shards_of(&self, database: Database) -> (u32, u32) {
        let shard = |slot| self.shard_of(self.bucket_of(SlotId::new(slot).expect("in range")).0);
        (shard(database.slots().start), shard(database.slots().end - 1))
    }

    /// The groups that can have keys of a database, in ascending order.
    pub fn groups_of_database(&self, database: Database) -> impl Iterator<Item = GroupId> + use<> {
        let ((first, last), count) = (self.shards_of(database), self.group_count);
        let has_keys = move |group: &u32| (group + count - first % count) % count <= last - first;
        let groups = if self.is_whole() { 0..=count - 1 } else { first..=last };
        groups.filter(has_keys).map(GroupId::new)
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

    /// Whether a group is led where the clients are, and not by its preferred leader.
    pub fn follows_clients(&self, group: GroupId) -> bool {
        self.is_whole()
            && group != self.controller()
            && self.leaders.is_empty()
            && self.configuration.pinned_leaders_of(group.get()).is_empty()
    }

    /// Whether a node is the one that should lead a group, as far as the layout says.
    pub fn is_placed(&self, group: GroupId, leader: NodeId) -> bool {
        self.preferred_leader(group) == leader || self.follows_clients(group)
    }

    /// The nodes that are to hold a group or the controller.
    pub fn replicas(&self, group: GroupId) -> impl Iterator<Item = NodeId> {
        self.replicas[group.get() as usize].iter().copied()
    }

    /// Every group that a core can hold, the controller included.
    pub fn groups_for(&self, at: CoreAddr) -> impl Iterator<Item = GroupId> + use<> {
        let count = self.core_count_of(at.node).into();
        let (group_count, controller) = (self.group_count, self.shard_count);
        let all = (u32::from(at.core.0)..=controller).step_by(count);
        all.filter(move |&it| it < group_count || it == controller).map(GroupId::new)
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

    /// Whole groups have the buckets that their cores have after the split.
    #[test]
    fn a_split_leaves_each_bucket_on_its_core() {
        for (cores, buckets, shards) in [(1, 1024, 64), (2, 16, 8), (3, 1000, 64), (5, 10, 6)] {
            let whole = map_of(3, cores, buckets, shards).founded_whole();
            let (split, node) = (whole.clone().grouped(false), NodeId::new(1));
            assert_eq!((whole.group_count(), split.group_count()), (cores.into(), shards));
            for bucket in (0..=buckets).map(BucketId) {
                let [before, after] = [&whole, &split].map(|map| map.group_of(bucket));
                assert_eq!(whole.replica_at(before, node), split.replica_at(after, node));
                assert_eq!(split.parent_of(after).unwrap_or(after), before);
                assert_eq!(whole.buckets_of(before).filter(|&it| it == bucket.0).count(), 1);
            }
            let slots =
                whole.spans().flat_map(|span| whole.slots_of(span).map(move |it| (it, span)));
            for (number, (slot, span)) in (0..).zip(slots) {
                let slot = SlotId::new(slot).filter(|it| it.get() == number).unwrap();
                assert_eq!(whole.span_of(slot), span);
                assert_eq!(whole.group_of_slot(slot), whole.group_of_span(span));
            }
            for database in Database::every() {
                let group = |slot| whole.group_of_slot(SlotId::new(slot).unwrap());
                let groups = std::collections::BTreeSet::from_iter(database.slots().map(group));
                assert!(whole.groups_of_database(database).eq(groups.iter().copied()));
                let only = whole.only_group_of(database);
                assert_eq!(only, groups.first().copied().filter(|_| groups.len() == 1));
            }
        }
        assert!(!map_of(4, 1, 16, 8).founded_whole().is_whole(), "more nodes than replicas");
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
