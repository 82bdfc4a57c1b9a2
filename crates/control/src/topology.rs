//! A configuration together with the fields that earlier clients do not know.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::configuration::{CORES_MAX, require};
use crate::cores::{Cores, LeaderPins};
use crate::{
    Change, ChangeError, Configuration, FeatureLevel, InvalidConfiguration, NodeState, Policy,
};

/// A configuration with each node's number of cores, the pinned leaders, and the reserve of spares.
/// This is what nodes store and send.
///
/// A client that only knows [`Configuration`] can still make changes: [`Topology::following`] puts
/// back what it has dropped.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topology {
    configuration: Arc<Configuration>,
    /// The counts that are not the founders', by node. Those of removed nodes stay, because such a
    /// node still runs for a moment, and what was promised to its cores still holds.
    core_counts: BTreeMap<u32, u16>,
    of_level_7: Level7,
}

/// The fields that need feature level 7. Each is `None` in a cluster that has never stated it, and
/// from a client that leaves it as it is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Level7 {
    #[serde(skip_serializing_if = "Option::is_none")]
    standalone_databases: Option<bool>,
    /// By shard. A pin ends when the shard gets another preferred leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    leader_pins: Option<BTreeMap<u32, LeaderPin>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    spares_kept: Option<u32>,
    /// See [`Topology::vacancies`].
    #[serde(skip_serializing_if = "Option::is_none")]
    vacancies: Option<BTreeSet<u32>>,
    /// See [`Topology::holds_expiry`]. `None` whenever the cluster is not loading.
    #[serde(skip_serializing_if = "Option::is_none")]
    holds_expiry: Option<bool>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct LeaderPin {
    node: u32,
    /// Balancing by load has made it, and may change it.
    is_measured: bool,
}

impl Topology {
    /// The configuration alone.
    #[inline]
    pub const fn configuration(&self) -> &Arc<Configuration> {
        &self.configuration
    }

    /// The number of cores of a node. An unknown node counts as a founder.
    pub fn cores_of(&self, id: u32) -> u16 {
        self.core_counts.get(&id).copied().unwrap_or(self.cores)
    }

    /// The nodes, present or removed, whose count is not the founders', with that count.
    #[inline]
    pub const fn core_counts(&self) -> &BTreeMap<u32, u16> {
        &self.core_counts
    }

    /// Whether a client that has selected a database other than 0 is told of no cluster. Programs
    /// name their keys by that answer, so it belongs to the data and not to a version.
    pub fn has_standalone_databases(&self) -> bool {
        self.of_level_7.standalone_databases == Some(true)
    }

    /// Sets [`Self::has_standalone_databases`]. Below feature level 7 it stays false.
    #[must_use]
    pub fn with_standalone_databases(mut self, are_standalone: bool) -> Self {
        self.of_level_7.standalone_databases = self.has_level_7().then_some(are_standalone);
        self
    }

    /// Whether the load that is under way keeps Unix time at 0, so that no key expires by it. An
    /// import that follows Redis needs that: a renewal may arrive after the time that it prolongs.
    pub fn holds_expiry(&self) -> bool {
        self.of_level_7.holds_expiry == Some(true)
    }

    /// Sets [`Self::holds_expiry`]. It stays false without a load, and below feature level 7.
    #[must_use]
    pub fn with_expiry_held(mut self, is_held: bool) -> Self {
        self.of_level_7.holds_expiry = self.has_level_7().then_some(is_held);
        self.without_outdated()
    }

    /// The pinned leaders, by shard.
    pub fn leader_pins(&self) -> BTreeMap<u32, u32> {
        self.pinned().map(|(shard, pin)| (shard, pin.node)).collect()
    }

    /// The next configuration, in which a shard's leader is pinned to a node.
    pub fn with_leader(&self, shard: u32, node: u32) -> Result<Self, ChangeError> {
        self.check_level_7()?;
        self.check_shard(shard)?;
        if !self.replicas(shard).contains(&node) {
            let is_known = self.nodes.contains_key(&node);
            return Err(if is_known {
                ChangeError::NoReplica(shard, node)
            } else {
                ChangeError::UnknownNode(node)
            });
        }
        let mut next = Configuration { number: self.number + 1, ..Configuration::clone(self) };
        next.leaders[shard as usize] = node;
        let mut next = self.with(next);
        let pins = next.of_level_7.leader_pins.get_or_insert_default();
        pins.insert(shard, LeaderPin { node, is_measured: false });
        Ok(next)
    }

    /// How many live spares the auto policy leaves in reserve.
    pub fn spares_kept(&self) -> u32 {
        self.of_level_7.spares_kept.unwrap_or(0)
    }

    /// Sets [`Self::spares_kept`].
    pub fn with_spares_kept(mut self, count: u32) -> Result<Self, ChangeError> {
        if count != self.spares_kept() {
            self.check_level_7()?;
            self.of_level_7.spares_kept = Some(count);
        }
        Ok(self)
    }

    /// The spares that the policy has drained, and whose place no node has taken.
    pub fn vacancies(&self) -> impl Iterator<Item = u32> {
        self.of_level_7.vacancies.iter().flatten().copied()
    }

    /// Whether nodes take new replicas only while that leaves room for clients. Nobody has checked
    /// the sizes of the policy's moves, and those stay its own after the policy is switched off.
    pub fn moves_leave_room(&self) -> bool {
        self.policy != Policy::Manual || self.vacancies().next().is_some()
    }

    /// Another configuration of the same cluster, with what this one knows and still holds for it.
    #[must_use]
    pub fn with(&self, configuration: impl Into<Arc<Configuration>>) -> Self {
        Self { configuration: configuration.into(), ..self.clone() }.without_outdated()
    }

    /// Like [`Configuration::changed`], but each node may have its own number of cores, and pinned
    /// leaders stay. Computing the sets anew ends the pins of balancing by load.
    pub fn changed(&self, change: &Change) -> Result<Self, ChangeError> {
        if let &Change::Register { id, ref node, cores } = change {
            let as_founder = Change::Register { id, node: node.clone(), cores: self.cores };
            let mut next = self.with(self.configuration.changed(&as_founder)?);
            self.check_new_cores(cores)?;
            next.core_counts.extend((cores != self.cores).then_some((id, cores)));
            return Ok(next);
        }
        let stays = |pin: &LeaderPin| match change {
            Change::Drain(ids) | Change::Remove(ids) => !ids.contains(&pin.node),
            &Change::Replace { old, .. } => old != pin.node,
            Change::Replicas { recompute: true, .. } => !pin.is_measured,
            _ => true,
        };
        let pins: LeaderPins =
            self.pinned().filter(|it| stays(&it.1)).map(|(shard, pin)| (shard, pin.node)).collect();
        let mut next = self.with(self.changed_on(&self.core_counts, &pins, change)?);
        if let Some(kept) = &mut next.of_level_7.leader_pins {
            kept.retain(|shard, _| pins.contains_key(shard) && *change != Change::Unpin(*shard));
        }
        if let (Change::Add(ids), Some(vacancies)) = (change, &mut next.of_level_7.vacancies) {
            for &id in ids.iter().filter(|&&id| !self.is_vacancy(id)) {
                let filled = vacancies.iter().find(|&&it| self.zone_of(it) == self.zone_of(id));
                filled.copied().inspect(|filled| _ = vacancies.remove(filled));
            }
        }
        Ok(next)
    }

    /// The same configuration with its replicas spread over the zones, and with replicas and
    /// leaders even over the cores. That is for a new cluster, whose shards cost nothing to move.
    #[must_use]
    pub fn spread_over_cores(&self) -> Self {
        let zoned = self.with_repaired_zones();
        let zoned = zoned.as_ref().unwrap_or(self);
        let mut even = Configuration { number: self.number, ..Configuration::clone(zoned) };
        even.even_out_cores(self, &self.core_counts, true);
        even.balance_leaders(&self.core_counts, &LeaderPins::new());
        self.with(even)
    }

    /// The next configuration, if the leaders are even by node and not by core, as earlier versions
    /// leave them. Leaders that are not even by node may be a client's choice.
    pub fn with_leaders_by_core(&self) -> Option<Self> {
        let cores = Cores::of(self, &self.core_counts);
        if cores.are_nodes()
            || self.pinned().next().is_some()
            || self.has_even_leaders(|shard, id| cores.at(shard, id))
            || !self.has_even_leaders(|_, id| id as usize)
        {
            return None;
        }
        let mut next = Configuration { number: self.number + 1, ..Configuration::clone(self) };
        next.balance_leaders(&self.core_counts, &LeaderPins::new());
        Some(self.with(next))
    }

    /// By active data node, the cores that are to hold no shard.
    pub fn empty_cores(&self) -> BTreeMap<u32, Vec<u32>> {
        let (cores, mut empty) = (Cores::of(self, &self.core_counts), BTreeMap::<_, Vec<_>>::new());
        for (at, _) in cores.replicas(self).into_iter().enumerate().filter(|(_, held)| *held == 0) {
            let id = cores.owners[at];
            empty.entry(id).or_default().push((at - cores.at(0, id)) as u32);
        }
        empty
    }

    /// Checks that a new node may have so many cores.
    pub fn check_new_cores(&self, cores: u16) -> Result<(), ChangeError> {
        let most = CORES_MAX.min(self.shards.len() as u16);
        if cores == self.cores {
            Ok(())
        } else if self.level < FeatureLevel::V6 {
            Err(ChangeError::Cores(cores, self.cores))
        } else if !(1..=most).contains(&cores) {
            Err(ChangeError::CoresOutOfRange(cores, most))
        } else {
            Ok(())
        }
    }

    /// Checks that a client may store this after `before`, and adds the fields that it lacks.
    pub fn following(mut self, before: &Self) -> Result<Self, InvalidConfiguration> {
        self.may_follow(before)?;
        let is_kept = |(&id, &cores)| !has_used(before, id) || before.cores_of(id) == cores;
        require(self.core_counts.iter().all(is_kept), "a node keeps its number of cores")?;
        self.core_counts.extend(&before.core_counts);
        let (new, old) = (self.of_level_7, before.of_level_7.clone());
        self.of_level_7 = Level7 {
            standalone_databases: new.standalone_databases.or(old.standalone_databases),
            leader_pins: new.leader_pins.or(old.leader_pins),
            spares_kept: new.spares_kept.or(old.spares_kept),
            vacancies: new.vacancies.or(old.vacancies),
            holds_expiry: new.holds_expiry.or(old.holds_expiry),
        };
        Ok(self.without_outdated())
    }

    /// Encodes it as the JSON of the configuration, with the further fields that are set.
    pub fn encode(&self) -> Vec<u8> {
        #[derive(Serialize)]
        struct Encoded<'a> {
            #[serde(flatten)]
            configuration: &'a Configuration,
            #[serde(skip_serializing_if = "BTreeMap::is_empty")]
            core_counts: &'a BTreeMap<u32, u16>,
            #[serde(flatten)]
            of_level_7: &'a Level7,
        }
        let Self { configuration, core_counts, of_level_7 } = self;
        let encoded = Encoded { configuration, core_counts, of_level_7 };
        serde_json::to_vec(&encoded).expect("plain fields become JSON")
    }

    /// Decodes and validates the output of [`Self::encode`]. Accepts untrusted bytes.
    pub fn decode(bytes: &[u8]) -> Result<Self, InvalidConfiguration> {
        // Further passes, because serde cannot read numbers as keys in a flattened struct.
        #[derive(Deserialize)]
        struct Further {
            #[serde(default)]
            core_counts: BTreeMap<u32, u16>,
        }
        let configuration = Arc::new(Configuration::decode(bytes)?);
        let Further { core_counts } =
            serde_json::from_slice(bytes).map_err(InvalidConfiguration::of)?;
        let of_level_7 = serde_json::from_slice(bytes).map_err(InvalidConfiguration::of)?;
        let read = Self { configuration, core_counts, of_level_7 };
        let is_understood = read.of_level_7 == Level7::default() || read.has_level_7();
        require(
            is_understood,
            "standalone databases, pinned leaders and a reserve need feature level 7",
        )?;
        for (&id, &cores) in &read.core_counts {
            require(has_used(&read, id), "a number of cores is that of an unknown node")?;
            read.check_new_cores(cores).map_err(InvalidConfiguration::of)?;
        }
        Ok(read.without_outdated())
    }

    /// Whether an operator has pinned the leader of a shard.
    pub(crate) fn is_led_by_hand(&self, shard: u32) -> bool {
        self.of_level_7
            .leader_pins
            .as_ref()
            .and_then(|it| it.get(&shard))
            .is_some_and(|it| !it.is_measured)
    }

    /// Pins the preferred leaders of these shards, for balancing by load.
    pub(crate) fn with_measured_pins(mut self, shards: &BTreeSet<u32>) -> Self {
        for &shard in shards {
            let pin = LeaderPin { node: self.leaders[shard as usize], is_measured: true };
            self.of_level_7.leader_pins.get_or_insert_default().insert(shard, pin);
        }
        self
    }

    /// Makes spares of nodes that the policy has taken out of use.
    pub(crate) fn with_spares(&self, ids: &[u32], are_vacancies: bool) -> Self {
        let mut next = Configuration::clone(self);
        next.nodes
            .iter_mut()
            .filter(|(id, _)| ids.contains(id))
            .for_each(|(_, node)| node.state = NodeState::Spare);
        let mut next = self.with(next);
        if are_vacancies && self.has_level_7() {
            next.of_level_7.vacancies.get_or_insert_default().extend(ids);
        }
        next
    }

    pub(crate) fn is_vacancy(&self, id: u32) -> bool {
        self.vacancies().any(|it| it == id)
    }

    /// Checks that the cluster has the feature level for pinned leaders and a reserve of spares.
    pub fn check_level_7(&self) -> Result<(), ChangeError> {
        self.has_level_7().then_some(()).ok_or(ChangeError::NeedsLevel7(self.level))
    }

    fn has_level_7(&self) -> bool {
        self.level >= FeatureLevel::V7
    }

    fn pinned(&self) -> impl Iterator<Item = (u32, LeaderPin)> {
        self.of_level_7.leader_pins.iter().flatten().map(|(&shard, &pin)| (shard, pin))
    }

    /// Drops what no longer applies to the configuration.
    fn without_outdated(mut self) -> Self {
        let Self { configuration, core_counts, of_level_7 } = &mut self;
        core_counts.retain(|&id, _| has_used(configuration, id));
        if let Some(pins) = &mut of_level_7.leader_pins {
            pins.retain(|&shard, pin| configuration.leaders.get(shard as usize) == Some(&pin.node));
        }
        of_level_7.holds_expiry.take_if(|_| configuration.loading.is_none());
        if let Some(vacancies) = &mut of_level_7.vacancies {
            vacancies.retain(|id| {
                configuration.nodes.get(id).is_some_and(|it| it.state == NodeState::Spare)
            });
        }
        self
    }
}

/// A cluster whose nodes all have the founders' number of cores.
impl<C: Into<Arc<Configuration>>> From<C> for Topology {
    fn from(configuration: C) -> Self {
        Self {
            configuration: configuration.into(),
            core_counts: BTreeMap::new(),
            of_level_7: Level7::default(),
        }
    }
}

impl Deref for Topology {
    type Target = Configuration;

    #[inline]
    fn deref(&self) -> &Configuration {
        &self.configuration
    }
}

fn has_used(configuration: &Configuration, id: u32) -> bool {
    configuration.nodes.contains_key(&id) || configuration.removed.contains(&id)
}
