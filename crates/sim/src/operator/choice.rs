//! The random choice of an operator's next configuration change.

use coracle_control::{
    Change, Configuration, Grouping, Node, NodeState, Policy, ReplicationFactor, Role,
};

use crate::plan::ChangePlan;
use crate::rng::Rng;
use crate::world::World;

/// Maximum number of draws to find a possible change.
const ATTEMPTS: usize = 20;
/// Maximum number of sets that operators name.
const SETS_MAX: u64 = 4;

impl World {
    /// A change that `known` allows, and that leaves each group the replicas that the faults of the
    /// run need. Its nodes may be down or destroyed.
    pub(super) fn choose_change(
        &mut self,
        known: &Configuration,
        plan: &ChangePlan,
    ) -> Option<Change> {
        if known.number == 0 {
            return None;
        }
        let may_split = self.plan.splits_at.is_some_and(|at| at <= self.now);
        if may_split && known.grouping == Grouping::Whole && self.operators.rng.chance(0.5) {
            return Some(Change::Split);
        }
        let is_possible = |change: &Change| {
            known.changed(change).is_ok_and(|next| {
                let is_early = next.grouping != known.grouping && !may_split;
                fewest_replicas(&next) >= plan.replicas_min && !is_early
            })
        };
        let change =
            (0..ATTEMPTS).filter_map(|_| self.draw_change(known, plan)).find(is_possible)?;
        self.operators.reversal = reversal(&change, known);
        Some(change)
    }

    /// The next spare sets up its disk and asks to be listed.
    pub(super) fn registration(&mut self, known: &Configuration) -> Option<Change> {
        let node = known.nodes.len() + known.removed.len();
        let like = known.nodes.values().next()?.clone();
        if self.nodes.get(node)?.start_history.is_none() && !self.is_in_service(node) {
            self.count_start(node);
        }
        let start = Some(self.nodes[node].start_history.as_ref()?.last());
        let role = match self.operators.rng.below(12) {
            0 => Role::Kv,
            1 => Role::Ctrl,
            _ => Role::All,
        };
        let id = node as u32 + 1;
        let node = Node { host: format!("h{id}"), role, start, ..like };
        Some(Change::Register { id, node, cores: self.plan.cores_of(id as usize - 1) })
    }

    fn draw_change(&mut self, known: &Configuration, plan: &ChangePlan) -> Option<Change> {
        // A short run must soon have shards on nodes of different sizes.
        let is_unused = |id: &u32| known.nodes[id].state == NodeState::Spare;
        if let Some(at) = plan.grows_at {
            let spares: Vec<_> = known.nodes.keys().copied().filter(is_unused).collect();
            return (at <= self.now && !spares.is_empty()).then_some(Change::Add(spares));
        }
        let spare = known.nodes.keys().copied().rfind(is_unused);
        if let Some(new) = spare.filter(|_| !self.plan.spare_cores.is_empty())
            && self.operators.rng.chance(0.8)
        {
            let old = self.operators.rng.between(1, self.plan.nodes.into()) as u32;
            let replaces = self.operators.rng.chance(0.6);
            return Some(if replaces {
                Change::Replace { old, new }
            } else {
                Change::Add(vec![new])
            });
        }
        let ids = |is_meant: &dyn Fn(NodeState) -> bool| -> Vec<u32> {
            known.nodes.iter().filter(|(_, node)| is_meant(node.state)).map(|(&id, _)| id).collect()
        };
        let staying = ids(&|state| state != NodeState::Leaving);
        let active = ids(&|state| state == NodeState::Active);
        let idle = ids(&|state| matches!(state, NodeState::Spare | NodeState::Drained));
        let lost = active.iter().copied().find(|&id| self.is_lost(id as usize - 1));
        let has_amnesiac = self.nodes.iter().any(|node| node.amnesiac);
        let rng = &mut self.operators.rng;
        if plan.has_factors && rng.chance(0.4) {
            return Some(change_of_factor(known, idle, rng));
        }
        let shard = rng.below(self.plan.groups.into()) as u32;
        let set = *rng.pick(&known.sets.keys().copied().collect::<Vec<_>>());
        let count = *rng.pick(&[1, 1, 2]);
        // Without a node to spare nothing could move any more, so that is left for the end.
        let unregistered = self.nodes.len() - known.nodes.len() - known.removed.len();
        let may_remove = staying.len() + unregistered > plan.replicas_min + 1
            || 3 * self.now > 2 * self.plan.faulty;
        Some(match rng.below(24) {
            0..=3 => self.operators.reversal.take()?,
            4..=6 => Change::Move { shard, set },
            7 => Change::Unpin(shard),
            8..=10 if !known.has_manual_sets || rng.chance(0.1) => {
                Change::Add(some(idle, count, rng))
            }
            11..=12 => Change::Drain(some(active, count, rng)),
            13 if may_remove => Change::Remove(some(staying, count, rng)),
            14 if may_remove => {
                Change::Replace { old: *rng.pick(&active), new: some(idle, 1, rng).pop()? }
            }
            15..=17 if plan.has_manual_sets => {
                let size = plan.replicas_min.max(*rng.pick(&[1, 1, 2, 3, 3, 4, 5]));
                Change::Join([(rng.between(1, SETS_MAX) as u32, some(staying, size, rng))].into())
            }
            18..=19 if plan.has_manual_sets => Change::Leave(vec![set]),
            20 if plan.has_policy => Change::Policy(match known.policy {
                Policy::Auto { .. } if rng.chance(0.3) => Policy::Manual,
                _ => Policy::Auto { timeout_seconds: rng.between(3, 4) as u32 },
            }),
            21 => self.registration(known)?,
            // It has never met the node whose disk is outdated.
            22..=23 if has_amnesiac && unregistered > 0 => self.registration(known)?,
            22..=23 => Change::Replace { old: lost?, new: some(idle, 1, rng).pop()? },
            _ => return None,
        })
    }
}

/// Another replication factor, or the nodes for a higher one. Some ask for the present factor.
fn change_of_factor(known: &Configuration, idle: Vec<u32>, rng: &mut Rng) -> Change {
    if !idle.is_empty() && !known.has_manual_sets && rng.chance(0.5) {
        return Change::Add(idle);
    }
    let all = [ReplicationFactor::THREE, ReplicationFactor::FIVE, ReplicationFactor::SEVEN];
    let mut factors = all.to_vec();
    factors.retain(|&factor| factor != known.replication_factor || rng.chance(0.2));
    Change::Replicas { factor: *rng.pick(&factors), recompute: rng.chance(0.7) }
}

/// The size of the smallest set, or of the controller.
pub(super) fn fewest_replicas(configuration: &Configuration) -> usize {
    configuration.sets.values().map(Vec::len).fold(configuration.controllers.len(), usize::min)
}

/// The change that moves shards back to the nodes that `change` takes them from.
fn reversal(change: &Change, before: &Configuration) -> Option<Change> {
    Some(match change {
        &Change::Move { shard, .. } => Change::Move { shard, set: before.shards[shard as usize] },
        Change::Add(ids) => Change::Drain(ids.clone()),
        Change::Drain(ids) => Change::Add(ids.clone()),
        Change::Join(sets) => Change::Leave(sets.keys().copied().collect()),
        Change::Replicas { .. } => {
            Change::Replicas { factor: before.replication_factor, recompute: false }
        }
        Change::Leave(sets) => {
            Change::Join(sets.iter().map(|set| (*set, before.sets[set].clone())).collect())
        }
        _ => return None,
    })
}

/// Up to `count` of these.
fn some(mut ids: Vec<u32>, count: usize, rng: &mut Rng) -> Vec<u32> {
    ids.sort_by_cached_key(|_| rng.next());
    ids.truncate(count);
    ids
}
