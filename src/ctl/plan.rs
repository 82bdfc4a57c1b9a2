//! The moves between two configurations, and whether the cluster can make them now.

use std::collections::{BTreeMap, BTreeSet};

use coracle_control::{Change, Configuration, CoreReport, Grouping, NodeState};
use coracle_setup::fatal::Fatal;
use serde::Serialize;

use super::cluster_report::ClusterReport;
use super::query::policy;
use super::{founding, redundancy, zones};
use crate::text::{counted, ids, line, named, ranges, size, table, word};

pub(super) struct Plan<'a> {
    /// `None` for the changes of leaders and for balancing.
    pub(super) change: Option<&'a Change>,
    /// The cluster before the change.
    pub(super) cluster: ClusterReport,
    pub(super) next: &'a Configuration,
}

#[derive(Serialize)]
pub(super) struct Move<'a> {
    shard: u32,
    from_set: u32,
    to_set: u32,
    from: &'a [u32],
    to: &'a [u32],
    /// Summed over the new replicas.
    bytes: u64,
}

impl Plan<'_> {
    pub(super) fn moves(&self) -> Vec<Move<'_>> {
        let before = &self.cluster.configuration;
        let all = (0..self.cluster.controller()).map(|shard| {
            let bytes = self.cluster.share_of(shard, |it| it.data_bytes);
            Move {
                shard,
                from_set: before.shards[shard as usize],
                to_set: self.next.shards[shard as usize],
                from: before.replicas(shard),
                to: self.next.replicas(shard),
                bytes: bytes.saturating_mul(self.receivers_of(shard).count() as u64),
            }
        });
        all.filter(|it| (it.from_set, it.from) != (it.to_set, it.to)).collect()
    }

    /// Refuses a change for which too many nodes are down.
    pub(super) fn check_nodes(&self) -> Result<(), Fatal> {
        let (cluster, before) = (&self.cluster, &self.cluster.configuration);
        let require = |what: String, nodes: &[u32]| {
            let why = |id| Some(format!("node {id} at {}", cluster.answers[id].as_ref().err()?));
            let cause = nodes.iter().filter_map(why).collect::<Vec<_>>().join("\n       ");
            let fix = "start what is down, and repeat the command";
            if cluster.has_majority(nodes) { Ok(()) } else { Err(Fatal::failed(what, cause, fix)) }
        };
        let lacks = |set, nodes: &[u32]| match self.names_sets() {
            true => format!("set {set} has no majority of live nodes"),
            false => format!("the group of {} has no live majority", named("node", nodes)),
        };
        let added = match self.change {
            Some(Change::Add(ids)) => ids,
            Some(Change::Replace { new, .. }) => std::slice::from_ref(new),
            _ => &[],
        };
        for &id in added {
            require(format!("node {id} is down"), &[id])?;
        }
        for Move { shard, from_set, to_set, from, to, .. } in self.moves() {
            // One that has a leader may be on its way to a dead set, and must be able to turn back.
            if cluster.leader(shard).is_none() {
                require(format!("{}, so its shards cannot move", lacks(from_set, from)), from)?;
            }
            require(lacks(to_set, to), to)?;
        }
        for (&set, nodes) in self.next.sets.iter().filter(|it| !before.sets.contains_key(it.0)) {
            require(lacks(set, nodes), nodes)?;
        }
        if self.next.controllers != before.controllers {
            let what = "the controller would have no majority of live nodes".to_owned();
            require(what, &self.next.controllers)?;
        }
        Ok(())
    }

    /// Refuses a change that gives a node more than it has room for. Shards that it gives away do
    /// not count as room, because they may be the last to move.
    pub(super) fn check_room(&self) -> Result<(), Fatal> {
        for core in self.receiving_cores() {
            let id = core.node;
            let (memory, disk) = self.needs_of(id);
            let memory_free = self.cluster.resources(id).memory_free_bytes;
            for (what, setting, needed, free) in [
                ("memory", "maxmemory", memory, memory_free),
                ("disk space", "maxdisk", disk, core.resources.disk_free_bytes),
            ] {
                if let Some(free) = free.filter(|&free| free < needed) {
                    return Err(Fatal::failed(
                        format!("node {id} has too little {what} for its share"),
                        format!(
                            "its new shards need {}, and it has {} free",
                            size(needed),
                            size(free)
                        ),
                        format!("give it more (`{setting}`), or spread the shards over more nodes"),
                    ));
                }
            }
        }
        Ok(())
    }

    /// Whether [`Self::check_room`] has figures: a node that has just started reports none.
    pub(super) fn knows_room(&self) -> bool {
        let mut all = self.receiving_cores().map(|core| core.resources);
        all.all(|it| it.memory_free_bytes.is_some() && it.disk_free_bytes.is_some())
    }

    /// Notes and warnings on the effects of the change besides its moves.
    pub(super) fn notes(&self) -> Vec<String> {
        let (before, next) = (&self.cluster.configuration, self.next);
        let mut notes = Vec::new();
        let mut compare = |name: &str, old: String, new: String| {
            notes.extend((old != new).then(|| format!("{name}: {old} -> {new}")));
        };
        for (id, node) in &before.nodes {
            compare(&format!("node {id}"), word(node.state), word(next.nodes[id].state));
        }
        let [old, new] = [before, next].map(|it| it.replication_factor.to_string());
        compare("replication factor", old, new);
        let kind = |it: &Configuration| if it.has_manual_sets { "manual" } else { "computed" };
        compare("sets", kind(before).to_owned(), kind(next).to_owned());
        compare("controller", ids(&before.controllers), ids(&next.controllers));
        let [old, new] = [before, next].map(|it| policy(it.policy, it.spares_kept()));
        compare("policy", old, new);
        for (pins, others, what) in
            [(&next.pins, &before.pins, "pinned"), (&before.pins, &next.pins, "unpinned")]
        {
            notes.extend(pins.difference(others).map(|shard| format!("shard {shard}: {what}")));
        }
        notes.extend(self.leader_notes());
        notes.extend(self.split_notes());
        if let Some(Change::Add(added)) = self.change {
            for id in added.iter().filter(|id| next.nodes[id].state == NodeState::Spare) {
                notes.push(format!(
                    "node {id} is a spare: sets are manual, so use it in a `join`, or first return \
                     to computed sets with `{}`",
                    redundancy::return_to_computed(next),
                ));
            }
        }
        let mut unguarded = founding::unguarded(&self.cluster);
        unguarded.retain(|id| next.nodes.len() > 1 && next.nodes[id].state != NodeState::Leaving);
        notes.extend(founding::warning(&unguarded));
        for id in self.receivers().into_iter().filter(|&id| !self.cluster.is_up(id)) {
            notes
                .push(format!("warning: node {id} is down, and moves to it wait until it is back"));
        }
        notes.extend(self.memory_warnings());
        notes.extend(redundancy::notes(&self.cluster, next));
        notes.extend(zones::notes(&self.cluster, next));
        notes
    }

    pub(super) fn text(&self) -> String {
        let notes: String = self.notes().iter().map(|note| line(note)).collect();
        let moves = self.moves();
        if moves.is_empty() {
            return notes + "no shard moves\n";
        }
        let names_sets = self.names_sets();
        let end = |set: u32, nodes| (names_sets.then_some(set), nodes);
        let mut routes = BTreeMap::<_, (u64, Vec<u32>)>::new();
        for it in &moves {
            let route =
                routes.entry([end(it.from_set, it.from), end(it.to_set, it.to)]).or_default();
            route.0 += it.bytes;
            route.1.push(it.shard);
        }
        let rows = routes.iter().map(|(ends, (bytes, shards))| {
            let [from, to] = ends.map(|(set, nodes)| match set {
                Some(set) => format!("{set} ({})", ids(nodes)),
                None => ids(nodes),
            });
            [from, to, size(*bytes), ranges(shards)]
        });
        let [from, to] =
            if names_sets { ["from set", "to set"] } else { ["from nodes", "to nodes"] };
        let table = table([from, to, "to copy", "shards"], rows.collect());
        let bytes = size(moves.iter().map(|it| it.bytes).sum());
        format!("{table}{} to move, {bytes} to copy\n{notes}", counted(moves.len(), "shard"))
    }

    /// The shards whose pinned leader is new, with that node.
    pub(super) fn new_leaders(&self) -> BTreeMap<u32, u32> {
        let (before, mut pins) =
            (self.cluster.configuration.leader_pins(), self.next.leader_pins());
        pins.retain(|shard, id| before.get(shard) != Some(id));
        pins
    }

    fn split_notes(&self) -> Vec<String> {
        let (before, shards) = (&self.cluster.configuration, self.cluster.controller());
        if (before.grouping, self.next.grouping) != (Grouping::Whole, Grouping::Splitting) {
            return Vec::new();
        }
        let groups = counted(before.group_count() as usize, "Raft group");
        let first = if self.change == Some(&Change::Split) { "" } else { " first" };
        let mut notes = vec![format!(
            "split{first}: {groups} -> {shards}, one for each shard. That copies nothing, pauses \
             clients for less than a second, and cannot be undone"
        )];
        let sum =
            |at: usize| self.cluster.conditions.values().map(|it| it.sampled[at]).sum::<u64>();
        notes.extend((100 * sum(1)).checked_div(sum(0)).map(|percent| {
            format!("{percent} % of commands have keys in several shards, and will take longer")
        }));
        notes
    }

    fn leader_notes(&self) -> Vec<String> {
        let (before, pins) = (&self.cluster.configuration, self.next.leader_pins());
        let mut notes = Vec::new();
        for (shard, id) in self.new_leaders() {
            notes.push(match before.leaders[shard as usize] {
                old if old == id => format!("shard {shard}: its leader is pinned to node {id}"),
                old => format!("shard {shard}: leader {old} -> {id}, pinned"),
            });
            if !self.cluster.is_up(id) || self.cluster.has_full_disk(id) {
                notes.push(format!(
                    "warning: node {id} is down or full, and leads only once it is not"
                ));
            }
        }
        let ended = before.leader_pins().into_keys().filter(|shard| !pins.contains_key(shard));
        notes.extend(ended.map(|shard| format!("shard {shard}: its leader is unpinned")));
        notes
    }

    /// The memory and the disk space of the replicas that a node has yet to get.
    fn needs_of(&self, id: u32) -> (u64, u64) {
        let comes = |&shard: &u32| {
            self.next.replicas(shard).contains(&id) && !self.cluster.holds(id, shard)
        };
        (0..self.cluster.controller()).filter(comes).fold(
            (0, 0),
            |(memory, disk): (u64, u64), it| {
                (
                    memory.saturating_add(self.cluster.share_of(it, |it| it.memory_bytes)),
                    disk.saturating_add(self.cluster.share_of(it, |it| it.data_bytes)),
                )
            },
        )
    }

    /// Warns of nodes that the moves, also earlier ones, leave with little memory.
    fn memory_warnings(&self) -> impl Iterator<Item = String> {
        self.next.nodes.keys().filter_map(|&id| {
            let (needed, free) =
                (self.needs_of(id).0, self.cluster.resources(id).memory_free_bytes?);
            let held =
                (0..self.cluster.controller()).filter(|&shard| self.cluster.holds(id, shard));
            let held: u64 = held.map(|it| self.cluster.share_of(it, |it| it.memory_bytes)).sum();
            let result = match self.next.moves_leave_room() {
                true => "so some moves may wait; raise its `maxmemory`",
                false => "so it may refuse jobs and new data",
            };
            (needed > 0 && free.saturating_sub(needed) < held.saturating_add(free) / 5).then(|| {
                format!(
                    "warning: node {id} would use over four fifths of its memory for data, {result}"
                )
            })
        })
    }

    /// Whether the operator works with sets. To all others their numbers mean nothing.
    fn names_sets(&self) -> bool {
        let is_named =
            matches!(self.change, Some(Change::Join(_) | Change::Leave(_) | Change::Move { .. }));
        is_named || self.cluster.configuration.has_manual_sets
    }

    fn receiving_cores(&self) -> impl Iterator<Item = &CoreReport> {
        self.receivers().into_iter().flat_map(|id| self.cluster.cores(id))
    }

    /// The nodes that get a new replica of a shard or of the controller.
    fn receivers(&self) -> BTreeSet<u32> {
        (0..=self.cluster.controller()).flat_map(|shard| self.receivers_of(shard)).collect()
    }

    fn receivers_of(&self, shard: u32) -> impl Iterator<Item = u32> {
        let old = self.cluster.configuration.members(shard);
        self.next.members(shard).iter().copied().filter(|id| !old.contains(id))
    }
}
