//! A configuration together with the fields that earlier clients do not know.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::configuration::{CORES_MAX, require};
use crate::cores::Cores;
use crate::{Change, ChangeError, Configuration, FeatureLevel, InvalidConfiguration};

/// A configuration, and the number of cores of each node. This is what nodes store and send.
///
/// A node's count is fixed for its id. So a client that only knows [`Configuration`] can still make
/// changes: [`Topology::following`] puts back the counts that it has dropped.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topology {
    configuration: Arc<Configuration>,
    /// The counts that are not the founders', by node. Those of removed nodes stay, because such a
    /// node still runs for a moment, and what was promised to its cores still holds.
    core_counts: BTreeMap<u32, u16>,
    /// `None` in a cluster that has never stated it, and from a client that leaves it as it is.
    standalone_databases: Option<bool>,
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
        self.standalone_databases == Some(true)
    }

    /// Sets [`Self::has_standalone_databases`]. Below feature level 7 it stays false.
    #[must_use]
    pub fn with_standalone_databases(self, are_standalone: bool) -> Self {
        Self {
            standalone_databases: (self.level >= FeatureLevel::V7).then_some(are_standalone),
            ..self
        }
    }

    /// Another configuration of the same cluster, with the counts that this one knows for it.
    #[must_use]
    pub fn with(&self, configuration: impl Into<Arc<Configuration>>) -> Self {
        let (configuration, mut core_counts) = (configuration.into(), self.core_counts.clone());
        core_counts.retain(|&id, _| has_used(&configuration, id));
        Self { configuration, core_counts, ..*self }
    }

    /// Like [`Configuration::changed`], but each node may have its own number of cores.
    pub fn changed(&self, change: &Change) -> Result<Self, ChangeError> {
        let &Change::Register { id, ref node, cores } = change else {
            return Ok(self.with(self.changed_on(&self.core_counts, change)?));
        };
        let as_founder = Change::Register { id, node: node.clone(), cores: self.cores };
        let mut next = self.with(self.configuration.changed(&as_founder)?);
        self.check_new_cores(cores)?;
        next.core_counts.extend((cores != self.cores).then_some((id, cores)));
        Ok(next)
    }

    /// Like [`Configuration::by_policy`], with each node's own number of cores.
    pub fn by_policy(&self, silence: &dyn Fn(u32) -> Duration) -> Option<Configuration> {
        self.by_policy_on(&self.core_counts, silence)
    }

    /// The same configuration with its replicas and leaders even over the cores. That is for a new
    /// cluster, whose shards cost nothing to move.
    #[must_use]
    pub fn spread_over_cores(&self) -> Self {
        let mut even = Configuration::clone(self);
        even.even_out_cores(self, &self.core_counts, true);
        even.balance_leaders(&self.core_counts);
        self.with(even)
    }

    /// The next configuration, if the leaders are even by node and not by core, as earlier versions
    /// leave them. Leaders that are not even by node may be a client's choice.
    pub fn with_leaders_by_core(&self) -> Option<Self> {
        let cores = Cores::of(self, &self.core_counts);
        if cores.are_nodes()
            || self.has_even_leaders(|shard, id| cores.at(shard, id))
            || !self.has_even_leaders(|_, id| id as usize)
        {
            return None;
        }
        let mut next = Configuration { number: self.number + 1, ..Configuration::clone(self) };
        next.balance_leaders(&self.core_counts);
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
        self.standalone_databases = self.standalone_databases.or(before.standalone_databases);
        Ok(self)
    }

    /// Encodes it as the JSON of the configuration, with the further fields that are set.
    pub fn encode(&self) -> Vec<u8> {
        #[derive(Serialize)]
        struct Encoded<'a> {
            #[serde(flatten)]
            configuration: &'a Configuration,
            #[serde(skip_serializing_if = "BTreeMap::is_empty")]
            core_counts: &'a BTreeMap<u32, u16>,
            #[serde(skip_serializing_if = "Option::is_none")]
            standalone_databases: &'a Option<bool>,
        }
        let Self { configuration, core_counts, standalone_databases } = self;
        let encoded = Encoded { configuration, core_counts, standalone_databases };
        serde_json::to_vec(&encoded).expect("plain fields become JSON")
    }

    /// Decodes and validates the output of [`Self::encode`]. Accepts untrusted bytes.
    pub fn decode(bytes: &[u8]) -> Result<Self, InvalidConfiguration> {
        // A second pass, because serde cannot read numbers as keys in a flattened struct.
        #[derive(Deserialize)]
        struct Further {
            standalone_databases: Option<bool>,
            #[serde(default)]
            core_counts: BTreeMap<u32, u16>,
        }
        let configuration = Arc::new(Configuration::decode(bytes)?);
        let Further { standalone_databases, core_counts } =
            serde_json::from_slice(bytes).map_err(InvalidConfiguration::of)?;
        let read = Self { configuration, core_counts, standalone_databases };
        let is_understood = standalone_databases.is_none() || read.level >= FeatureLevel::V7;
        require(is_understood, "standalone databases need feature level 7")?;
        for (&id, &cores) in &read.core_counts {
            require(has_used(&read, id), "a number of cores is that of an unknown node")?;
            read.check_new_cores(cores).map_err(InvalidConfiguration::of)?;
        }
        Ok(read)
    }
}

/// A cluster whose nodes all have the founders' number of cores.
impl<C: Into<Arc<Configuration>>> From<C> for Topology {
    fn from(configuration: C) -> Self {
        Self {
            configuration: configuration.into(),
            core_counts: BTreeMap::new(),
            standalone_databases: None,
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
