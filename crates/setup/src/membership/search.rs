//! The search of an empty node without a table for its cluster, and the founding of one on request.
//!
//! A node whose `join` list names itself cannot tell its first start from the loss of its disk. So
//! it waits until a listed node has a cluster, or until `coracle ctl init` asks for a new one. Only
//! the first node of the sorted list founds it, and only if all listed nodes wait with that list.

use std::hash::{BuildHasher as _, RandomState};
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use coracle_control::{Configuration, Role};

use super::candidate::Candidate;
use super::contact::{Contacts, Failure, Probe, TIMEOUT, endpoint, no_answer};
use crate::config::Config;
use crate::data_dir::is_used;
use crate::fatal::Fatal;

/// An empty node that looks for its cluster.
#[derive(Debug)]
pub struct Search {
    contacts: Contacts,
    own: Candidate,
    /// The values of the shared settings in a cluster that this node founds.
    founded: [(&'static str, String); 4],
    /// Why this node may not found a cluster.
    obstacle: Option<&'static str>,
    /// Its place in the list, once that is known; otherwise the length of the list.
    position: AtomicUsize,
    is_founder: AtomicBool,
}

/// The result of asking all listed nodes once.
#[derive(Debug)]
pub enum Round {
    /// The search is over.
    Done(Outcome),
    /// No listed node has a cluster.
    Pending {
        /// What the nodes have answered.
        cause: String,
        /// Whether the list names this node or another one that waits, so that no time limit
        /// applies.
        awaits_init: bool,
    },
}

/// The end of a search.
#[derive(Debug)]
pub enum Outcome {
    /// This node founds a cluster.
    Founds,
    /// It joins one.
    Joins {
        /// The name of the cluster.
        name: String,
        /// A recent configuration.
        configuration: Box<Configuration>,
        /// The id that goes with this node's place in its `join` list.
        preferred_id: Option<u32>,
    },
}

impl Search {
    /// How long a node looks for a running cluster.
    pub const PATIENCE: std::time::Duration = TIMEOUT;

    /// The search of a node that needs one.
    pub fn new(config: &Config) -> Option<Self> {
        if config.has_table() || config.join.is_empty() || is_used(&config.data_dir) {
            return None;
        }
        let mut join: Vec<_> = config.join.iter().map(|it| it.to_ascii_lowercase()).collect();
        join.sort_by_cached_key(|entry| sort_key(entry));
        join.dedup();
        let address = endpoint(config.me()).to_ascii_lowercase();
        let position = join.iter().position(|entry| *entry == address).unwrap_or(join.len());
        let founded = [
            ("cluster", config.cluster.clone()),
            ("core_count", config.map.core_count().to_string()),
            ("shard_count", config.map.shard_count().to_string()),
            ("bucket_count", config.map.bucket_count().to_string()),
        ];
        let is_set = |key: &str| match key {
            "core_count" => config.has_set_cores() && !config.has_auto_cores,
            _ => config.is_set(key),
        };
        let shared = founded.iter().filter(|(key, _)| is_set(key));
        let own = Candidate {
            token: RandomState::new().hash_one(std::process::id()),
            join,
            position: None,
            id: config.is_set("id").then_some(config.id.get()),
            shared: shared.map(|(key, value)| ((*key).to_owned(), value.clone())).collect(),
            replaces_disk: !config.replaces_disk.is_empty(),
        };
        let obstacle = match (config.values().allow_founding, config.role) {
            (false, _) => Some("`allow_founding` is false on it"),
            (true, Role::All) => None,
            (true, _) => Some("it begins alone, so its `role` must be all"),
        };
        Some(Self {
            contacts: Contacts::new(config),
            own,
            founded,
            obstacle,
            position: position.into(),
            is_founder: AtomicBool::new(false),
        })
    }

    /// This node, as it answers `KV.INIT STATE`.
    pub fn candidate(&self) -> Candidate {
        Candidate { position: self.position(), ..self.own.clone() }
    }

    /// Asks each listed node once.
    ///
    /// # Errors
    /// A listed node refuses this one, and the list names no node that waits.
    pub fn round(&self) -> Result<Round, Fatal> {
        let (mut causes, mut refusal, mut is_awaited) = (Vec::new(), None, false);
        for (position, entry) in self.own.join.iter().enumerate() {
            if self.is_founder.load(Ordering::SeqCst) {
                return Ok(Round::Done(Outcome::Founds));
            }
            if self.position() == Some(position) {
                continue;
            }
            match self.contacts.probe(entry) {
                Ok(Probe::Member(name, configuration)) => {
                    let preferred_id = self.position().map(id_at);
                    return Ok(Round::Done(Outcome::Joins { name, configuration, preferred_id }));
                }
                Ok(Probe::Waiting(other)) if other.token == self.own.token => {
                    self.position.fetch_min(position, Ordering::SeqCst);
                }
                Ok(Probe::Waiting(_)) => {
                    is_awaited = true;
                    causes.push(format!("{entry} waits too"));
                }
                Err(Failure::Transient(cause)) => causes.push(format!("{entry}: {cause}")),
                Err(Failure::Permanent(fatal)) => {
                    causes.push(format!("{}; {}", fatal.what, fatal.fix));
                    refusal = refusal.or(Some(fatal));
                }
            }
        }
        // The node that refuses may be the one with the wrong settings.
        let awaits_init = is_awaited || self.position().is_some();
        match refusal {
            Some(fatal) if !awaits_init => Err(fatal),
            _ => Ok(Round::Pending { cause: causes.join("; "), awaits_init }),
        }
    }

    /// The error of a search that has found nothing within [`Self::PATIENCE`].
    pub fn given_up(cause: String) -> Fatal {
        no_answer(cause)
    }

    /// Answers `KV.INIT`: decides that this node founds a cluster, which ends the next round.
    ///
    /// # Errors
    /// The text of the error reply: `TRYAGAIN` if a listed node does not wait, and `ERR` if
    /// settings must change.
    pub fn found(&self) -> Result<(), String> {
        let mut candidates = Vec::new();
        for entry in &self.own.join {
            match self.contacts.probe(entry) {
                Ok(Probe::Waiting(candidate)) => candidates.push(candidate),
                Ok(Probe::Member(..)) => return Err(format!("TRYAGAIN {entry} has a cluster")),
                Err(Failure::Transient(cause)) => return Err(format!("TRYAGAIN {entry}: {cause}")),
                Err(Failure::Permanent(Fatal { what, fix, .. })) => {
                    return Err(format!("ERR {what}; {fix}"));
                }
            }
        }
        self.check(&candidates).map_err(|cause| format!("ERR {cause}"))?;
        self.is_founder.store(true, Ordering::SeqCst);
        Ok(())
    }

    /// Checks that the nodes, in the order of the list, can all be members of a cluster that this
    /// one founds. Afterwards its counts could not be corrected.
    fn check(&self, candidates: &[Candidate]) -> Result<(), String> {
        let (join, first) = (&self.own.join, &self.own.join[0]);
        if candidates[0].token != self.own.token {
            return Err(format!("only {first} founds the cluster, as the first of the list"));
        }
        if join.len() == 1 {
            // After the loss of its disk, it would have nobody to ask whether a cluster exists.
            return Err(format!(
                "`join` on {first} names only itself, but must name all first nodes"
            ));
        }
        if let Some(obstacle) = self.obstacle {
            return Err(format!("{first} cannot found the cluster: {obstacle}"));
        }
        let id = |position: usize| candidates[position].id.unwrap_or_else(|| id_at(position));
        for (position, (entry, other)) in join.iter().zip(candidates).enumerate() {
            if other.join != *join {
                let (ours, theirs) = (join.join(","), other.join.join(","));
                return Err(format!("`join` is {ours} on {first}, but {theirs} on {entry}"));
            }
            if other.replaces_disk {
                return Err(format!("{entry} has `replaces_disk`, so it belongs to a cluster"));
            }
            for (key, ours) in &self.founded {
                if let Some((_, theirs)) =
                    other.shared.iter().find(|it| it.0 == *key && it.1 != *ours)
                {
                    return Err(format!("`{key}` is {ours} on {first}, but {theirs} on {entry}"));
                }
            }
            for (before, name) in join[..position].iter().enumerate() {
                if candidates[before].token == other.token {
                    return Err(format!("{name} and {entry} are the same node"));
                }
                if id(before) == id(position) {
                    return Err(format!("{name} and {entry} both have the id {}", id(position)));
                }
            }
        }
        Ok(())
    }

    fn position(&self) -> Option<usize> {
        Some(self.position.load(Ordering::SeqCst)).filter(|&it| it < self.own.join.len())
    }
}

fn id_at(position: usize) -> u32 {
    u32::try_from(position + 1).unwrap_or(u32::MAX)
}

/// Orders entries as people count them: `10.0.0.9` before `10.0.0.10`, `db9` before `db10`.
fn sort_key(entry: &str) -> (Option<IpAddr>, usize, String) {
    let host = entry.rsplit_once(':').map_or(entry, |(host, _)| host);
    (host.parse().ok(), entry.len(), entry.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::test_config;

    fn search(port: u16, flags: &str) -> Search {
        let join = if flags.contains("--join") { "" } else { "--join 127.0.0.1:10,127.0.0.1:9" };
        let flags = format!("--data-dir /nowhere --port {port} {join} {flags}");
        Search::new(&test_config(&flags)).expect("it is empty and has no table")
    }

    #[test]
    fn the_first_node_founds_only_what_all_can_join() {
        let cases = [
            ("", "", None),
            ("--cores 0,0 --cluster a --shard-count 4", "", None),
            ("--id 7", "--join 127.0.0.1:9,127.0.0.1:10,127.0.0.1:9", None),
            ("", "--cores 0,0", Some("`core_count` is 1 on 127.0.0.1:9, but 2 on 127.0.0.1:10")),
            ("--cluster a", "--cluster b", Some("`cluster` is a on")),
            ("", "--groups 4", Some("`shard_count` is 64")),
            ("", "--id 1", Some("both have the id 1")),
            ("", "--join 127.0.0.1:10", Some("`join` is 127.0.0.1:9,127.0.0.1:10 on")),
            ("", "--replaces-disk 7", Some("has `replaces_disk`")),
            ("--allow-founding false", "", Some("`allow_founding` is false")),
            ("--role kv", "", Some("`role` must be all")),
        ];
        for (first, second, want) in cases {
            let (one, two) = (search(9, first), search(10, second));
            let candidates = [one.candidate(), two.candidate()];
            let refusal = one.check(&candidates).err();
            let is_expected = match (&refusal, want) {
                (Some(refusal), Some(want)) => refusal.contains(want),
                (refusal, want) => refusal.is_none() && want.is_none(),
            };
            assert!(is_expected, "{first} / {second}: {refusal:?}");
            assert!(two.check(&candidates).is_err(), "{first} / {second}");
        }
        let one = search(9, "");
        let twice = one.check(&[one.candidate(), one.candidate()]).expect_err("one node");
        assert!(twice.contains("the same node"), "{twice}");
        let alone = search(9, "--join 127.0.0.1:9");
        assert!(alone.check(&[alone.candidate()]).expect_err("alone").contains("only itself"));
    }
}
