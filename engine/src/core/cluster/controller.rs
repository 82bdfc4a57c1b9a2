//! Storage and gossip of cluster configurations: the controller group stores them, and nodes pass
//! them on.
//!
//! One core of each node does this: the one that would hold the controller. It tells the other
//! nodes which configuration it follows, and sends it to those that are behind. A configuration is
//! used only once the driver has saved it. The controller's leader also stores those that need no
//! operator: the first one, a higher feature level, the removal of nodes that hold nothing,
//! leaders that are even by core, and what the policy wants.

use std::sync::Arc;

use coracle_control::{Configuration, Grouping, Start};
use coracle_raft::{GroupId, NodeId, Term};

use crate::command::{
    BACKUP_KEY, Command, OTHER_KEYS, VALUE_BYTES_MAX, read_configuration, store_configuration,
};
use crate::core::cluster::failover::Failover;
use crate::core::cluster::policy::PolicyState;
use crate::core::cluster::split::agreement::Agreement;
use crate::core::context::Context;
use crate::core::control::message::{self, Control};
use crate::core::leaders::members;
use crate::core::upgrade;
use crate::planted::{Bug, planted};
use crate::request::TaskOutcome;
use crate::sorted::{SortedMap, SortedSet};
use crate::store::{Store, ValueRef};
use crate::{ClusterMap, CoreAddr, Reply, WallMillis};

/// Ticks between two reports that groups have left the leaving nodes.
const VACATED_TICKS: u64 = 4;
/// Election timeouts without a leader after which the controller counts as lost.
const LOST_AFTER_TIMEOUTS: u64 = 3;

/// The state of configuration gossip on one core.
#[derive(Debug, Default)]
pub(in crate::core) struct Controller {
    /// A newer one that is not in use yet.
    learned: Option<Arc<Configuration>>,
    /// It is to be handed out with the next drain.
    is_due: bool,
    /// A command of this core to the controller is not answered yet.
    is_waiting: bool,
    /// Whether each node has never seen a term of the controller, as it said last.
    unborn: SortedMap<NodeId, bool>,
    /// The newest start of each node that this core has met.
    starts: SortedMap<NodeId, Start>,
    /// Groups that do not need the leaving nodes of the present configuration.
    vacated: SortedSet<GroupId>,
    pub(super) policy: PolicyState,
    pub(super) split: Agreement,
    /// The configuration that each other node follows, as it said last.
    followed: SortedMap<NodeId, u64>,
    /// The Unix time of the last backup in milliseconds, once the controller's leader has told it.
    pub(in crate::core) last_backup_ms: Option<u64>,
    /// See [`crate::Core::set_new_founder`].
    pub(super) is_new_founder: bool,
}

/// Whether no known node has led the controller lately, counted from the start of this core.
pub(in crate::core) fn has_lost_controller(ctx: &Context) -> bool {
    let (config, id) = (&ctx.config, ctx.config.map.controller());
    let led_at = ctx.groups.get(id).and_then(|group| group.led_at()).unwrap_or(0);
    let silence = ctx.ticks - led_at.max(ctx.peers.hint(id).told_at);
    let period = config.election_timeout_ticks.max(config.leads_interval_ticks);
    silence > LOST_AFTER_TIMEOUTS * u64::from(period)
}

impl Controller {
    /// Once per tick. Returns a command for the controller; its outcome goes to [`Self::answered`].
    pub(in crate::core) fn tick(
        &mut self,
        ctx: &mut Context,
        failover: &Failover,
    ) -> Option<Command> {
        if !ctx.config.map.leaving().is_empty() && ctx.ticks.is_multiple_of(VACATED_TICKS) {
            self.tell_vacated(ctx);
        }
        if !ctx.config.is_controller_core() {
            return None;
        }
        let is_interval = ctx.ticks.is_multiple_of(u64::from(ctx.config.leads_interval_ticks));
        if is_interval {
            self.tell_status(ctx);
            tell_silent_nodes(ctx);
            self.tell_last_backup(ctx);
            // The driver may have failed to save it.
            self.is_due = self.learned.is_some();
        }
        let group = ctx.groups.get(ctx.config.map.controller());
        if !group.is_some_and(|group| group.leads()) {
            self.policy.pause();
        }
        let group = group.filter(|_| !self.is_waiting)?;
        let (stored, at) = (newest_stored(&group.store), ctx.own_wall());
        let command = if stored > self.newest(ctx).number {
            read_configuration(stored, at)
        } else if group.raft.can_read() && stored == ctx.config.map.number() {
            let next = self.next_configuration(ctx, failover, is_interval)?;
            let mut next = self.with_starts(ctx, next);
            if stored == 0 && self.is_new_founder {
                next = next.with_standalone_databases(true).spread_over_cores();
            }
            store_configuration(&next, at)
        } else {
            return None;
        };
        self.is_waiting = true;
        Some(command)
    }

    /// Takes the answer to the command of [`Self::tick`]. A later tick retries a failure.
    pub(in crate::core) fn answered(&mut self, ctx: &mut Context, outcome: &TaskOutcome) {
        self.is_waiting = false;
        self.policy.answered(
            ctx,
            matches!(outcome, TaskOutcome::Done(Reply::Status(_))) || outcome.is_unknown(),
        );
        match outcome {
            TaskOutcome::Done(Reply::Bulk(json)) => self.learn(ctx, json),
            TaskOutcome::Done(Reply::Value(json)) => self.learn(ctx, json.bytes()),
            _ => {}
        }
    }

    /// See [`crate::Core::store_configuration`].
    pub(in crate::core) fn store(
        &self,
        ctx: &Context,
        next: Configuration,
        at: WallMillis,
    ) -> Result<Command, Reply> {
        let (number, known) = (next.number, ctx.config.map.number());
        let refusal = if known == 0 {
            "TRYAGAIN the cluster has no configuration yet: each node must have run once".to_owned()
        } else if number <= known {
            format!("OUTDATED configuration {known} exists already: base the change on that one")
        } else if number - 1 > known {
            format!("TRYAGAIN this node knows configuration {known}, and not yet {}", number - 1)
        } else {
            match next.following(ctx.config.map.configuration()) {
                Err(invalid) => format!("ERR {invalid}"),
                Ok(next)
                    if next.level > ctx.config.map.level()
                        && let Some(why) = upgrade::obstacle(ctx, next.level) =>
                {
                    format!("ERR the feature level cannot rise: {why}")
                }
                Ok(next) if next.encode().len() > VALUE_BYTES_MAX / 2 => {
                    format!("ERR the configuration has more than {} bytes", VALUE_BYTES_MAX / 2)
                }
                Ok(next) => return Ok(store_configuration(&self.with_starts(ctx, next), at)),
            }
        };
        Err(Reply::Error(refusal))
    }

    /// Takes note of a configuration that the controller has stored.
    pub(in crate::core) fn learn(&mut self, ctx: &mut Context, json: &[u8]) {
        let read =
            Configuration::decode(json).ok().filter(|it| it.number > self.newest(ctx).number);
        let Some(next) = read.map(Arc::new) else { return };
        let (map, theirs) = (&ctx.config.map, ClusterMap::of(Arc::clone(&next)));
        let is_ours = map.number() == 0 || next.cluster_id == map.configuration().cluster_id;
        if !is_ours || !theirs.has_counts_of(map) {
            ctx.counters.ignored_messages += 1;
            return;
        }
        // Their links end as soon as it is in use.
        for to in
            ctx.controller_cores().into_iter().filter(|to| next.removed.contains(&to.node.get()))
        {
            message::send_control(ctx, to, &Control::Configuration(json.to_vec()));
        }
        (self.learned, self.is_due) = (Some(next), true);
    }

    /// The configuration that the driver is to save.
    pub(in crate::core) fn take_due(&mut self) -> Option<Arc<Configuration>> {
        std::mem::take(&mut self.is_due).then(|| self.learned.clone())?
    }

    /// The newest configuration that this core knows, saved or not.
    pub(super) fn newest<'a>(&'a self, ctx: &'a Context) -> &'a Configuration {
        self.learned.as_ref().unwrap_or(ctx.config.map.configuration())
    }

    pub(in crate::core) const fn is_due(&self) -> bool {
        self.is_due
    }

    /// Called when the core has switched to another configuration.
    pub(in crate::core) fn layout_replaced(&mut self, ctx: &mut Context) {
        let map = &ctx.config.map;
        self.learned.take_if(|learned| learned.number <= map.number());
        self.vacated = SortedSet::new();
        self.starts.retain(|node, _| !map.configuration().removed.contains(&node.get()));
        self.followed.retain(|&node, _| map.node(node).is_some());
        if ctx.config.is_controller_core() {
            self.tell_status(ctx);
        }
    }

    /// Called for a new link to a core, which may be too far behind to know this node and to ask
    /// it.
    pub(in crate::core) fn linked(&self, ctx: &mut Context, to: CoreAddr) {
        if ctx.config.is_controller_core() && to == ctx.controller_at(to.node) {
            let is_first = ctx.config.map.number() == 0;
            message::send_control(
                ctx,
                to,
                &if is_first { self.status(ctx) } else { configuration(ctx) },
            );
        }
    }

    pub(in crate::core) fn on_status(
        &mut self,
        ctx: &mut Context,
        from: CoreAddr,
        number: u64,
        is_unborn: bool,
    ) {
        self.followed.insert(from.node, number);
        if ctx.config.map.number() == 0 {
            self.unborn.insert(from.node, is_unborn);
        }
        if number < ctx.config.map.number() {
            message::send_control(ctx, from, &configuration(ctx));
        } else if number > self.newest(ctx).number {
            message::send_control(ctx, from, &self.status(ctx));
        }
    }

    pub(in crate::core) fn on_vacated(&mut self, ctx: &Context, number: u64, groups: &[GroupId]) {
        let map = &ctx.config.map;
        for &id in groups.iter().filter(|&&id| number == map.number() && id <= map.controller()) {
            self.vacated.insert(id);
        }
    }

    pub(in crate::core) fn on_start(&mut self, node: NodeId, start: Start) {
        self.starts.insert(node, start);
    }

    /// Whether the controller has never had a term, by what its other founders have told this
    /// process. `None` while some have not.
    pub(in crate::core) fn is_unborn(&self, ctx: &Context) -> Option<bool> {
        let map = &ctx.config.map;
        if map.number() > 0 || self.unborn.values().any(|is_unborn| !is_unborn) {
            return Some(false);
        }
        let has_told =
            |node: &NodeId| *node == ctx.config.addr.node || self.unborn.contains_key(node);
        map.first_members(map.controller()).iter().all(has_told).then_some(true)
    }

    /// The configuration that another node follows; 0 until it has said so.
    pub(in crate::core) fn followed_by(&self, node: NodeId) -> u64 {
        self.followed.get(&node).copied().unwrap_or(0)
    }

    fn status(&self, ctx: &Context) -> Control {
        let raft = ctx.groups.get(ctx.config.map.controller()).map(|group| &group.raft);
        let has_no_term =
            raft.is_none_or(|raft| raft.remembers() && raft.term() == Term::default());
        let is_unborn = self.newest(ctx).number == 0 && has_no_term;
        Control::Status { number: ctx.config.map.number(), is_unborn }
    }

    fn tell_status(&self, ctx: &mut Context) {
        let status = self.status(ctx);
        ctx.controller_cores().into_iter().for_each(|to| message::send_control(ctx, to, &status));
    }

    fn tell_last_backup(&mut self, ctx: &mut Context) {
        let group = ctx.groups.get(ctx.config.map.controller()).filter(|it| it.raft.can_read());
        let Some((unix_ms, _)) = group.and_then(|it| last_backup(&it.store)) else { return };
        self.last_backup_ms = Some(unix_ms);
        let message = Control::LastBackup { unix_ms };
        ctx.controller_cores().into_iter().for_each(|to| message::send_control(ctx, to, &message));
    }

    fn tell_vacated(&mut self, ctx: &mut Context) {
        let map = &ctx.config.map;
        let Some(node) = ctx.current_leader(map.controller()) else { return };
        let to = ctx.controller_at(node);
        let (number, groups) = (map.number(), members::vacated(ctx));
        if to == ctx.config.addr {
            self.on_vacated(ctx, number, &groups);
        } else if !groups.is_empty() {
            message::send_control(ctx, to, &Control::Vacated { number, groups });
        }
    }

    /// What the controller's leader stores by itself.
    fn next_configuration(
        &mut self,
        ctx: &mut Context,
        failover: &Failover,
        is_interval: bool,
    ) -> Option<Configuration> {
        let (map, now) = (&ctx.config.map, ctx.config.map.configuration());
        if map.number() == 0 {
            let cluster_id = coracle_crc::crc32c(&ctx.config.seed.to_le_bytes());
            let level = upgrade::lowest_level(ctx).max(map.level());
            return Some(Configuration { cluster_id, level, ..map.first_configuration() });
        }
        if let Some(level) = upgrade::next_level(ctx, is_interval) {
            let number = map.number() + 1;
            return Some(Configuration { number, level, ..Configuration::clone(now) });
        }
        let is_splitting = now.grouping == Grouping::Splitting;
        if is_splitting && self.split.is_done(ctx) {
            return Some(now.after_split());
        }
        let are_vacated = self.vacated.len() > now.group_count() as usize && !is_splitting;
        if !map.leaving().is_empty() && are_vacated {
            return Some(now.without_leaving());
        }
        let decided = is_interval.then(|| self.policy.decide(ctx, failover))?;
        decided
            .or_else(|| with_leaders_by_core(&ctx.config.map))
            .map(Configuration::split_if_needed)
    }

    /// Records the starts that this core knows better.
    fn with_starts(&self, ctx: &Context, mut next: Configuration) -> Configuration {
        for (&id, &met) in self.starts.iter() {
            let Some(node) = next.nodes.get_mut(&id.get()) else { continue };
            let runs = id == ctx.config.addr.node || ctx.peers.is_linked(ctx.controller_at(id));
            let is_newer =
                |old: Start| if old.disk == met.disk { old.count < met.count } else { runs };
            if node.start.is_none_or(is_newer) {
                node.start = Some(met);
            }
        }
        next
    }
}

fn with_leaders_by_core(map: &ClusterMap) -> Option<Configuration> {
    let now = &**map.configuration();
    let as_founders = planted(Bug::BalanceUsesFoundersCores).then(|| Configuration {
        core_counts: [].into(),
        leader_pins: None,
        ..now.clone()
    });
    let basis = as_founders.as_ref().unwrap_or(now);
    let by_core = basis.with_leaders_by_core()?;
    let mut next =
        Configuration { number: by_core.number, leaders: by_core.leaders, ..now.clone() };
    if planted(Bug::RebalanceNeverSettles) {
        next.leaders.clone_from(&now.leaders);
    }
    Some(next)
}

/// A silent node may be too far behind to know this one, and may have declined the configuration
/// when their link was made.
fn tell_silent_nodes(ctx: &mut Context) {
    let patience = 2 * u64::from(ctx.config.leads_interval_ticks);
    let is_silent =
        |to: &CoreAddr| ctx.peers.link(*to).is_some_and(|it| ctx.ticks - it.heard > patience);
    let silent: Vec<_> = ctx.controller_cores().into_iter().filter(is_silent).collect();
    if ctx.config.map.number() > 0 && !silent.is_empty() {
        let message = configuration(ctx);
        silent.into_iter().for_each(|to| message::send_control(ctx, to, &message));
    }
}

fn configuration(ctx: &Context) -> Control {
    Control::Configuration(ctx.config.map.configuration().encode())
}

/// Configurations are numbered from 1 without a gap, so their count is the newest number.
fn newest_stored(store: &Store) -> u64 {
    let others = OTHER_KEYS.iter().filter(|key| store.buckets()[0].peek(key).is_some());
    store.keys() - others.count() as u64
}

/// The Unix time of the last backup, and the number of backups that its target holds.
pub(super) fn last_backup(store: &Store) -> Option<(u64, u8)> {
    // A value this short is kept in the index.
    let ValueRef::Memory(bytes) = store.buckets()[0].peek(BACKUP_KEY)?.value() else { return None };
    let (time, held) = bytes.split_first_chunk()?;
    Some((u64::from_le_bytes(*time), held.first().copied().unwrap_or(0)))
}
