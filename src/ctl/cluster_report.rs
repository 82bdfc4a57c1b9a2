//! The state of each shard, derived from the reports of all cores and compared with a
//! configuration.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use coracle_control::{
    Configuration, CoreLoad, CoreReport, Grouping, Obstacle, Resources, ShardReport, VoterReport,
};
use coracle_dial::Info;
use serde::{Deserialize, Serialize};

/// The reports of a node's cores, or why there are none.
pub(super) type Answer = Result<Vec<CoreReport>, String>;

/// The reports of all nodes at one moment. The controller counts as the shard after the last one.
pub(crate) struct ClusterReport {
    pub(super) configuration: Configuration,
    /// The controller has said that there is no newer configuration.
    pub(super) is_confirmed: bool,
    pub(super) answers: BTreeMap<u32, Answer>,
    /// The conditions of the nodes that are up.
    pub(super) conditions: BTreeMap<u32, Condition>,
    /// The endpoints of the nodes that do not answer at their own addresses.
    pub(super) detours: BTreeMap<u32, String>,
    leaders: BTreeMap<u32, Leader>,
}

/// A node's health and connectivity, from `INFO cluster`, and its load. A node that is down has the
/// default.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Condition {
    /// The state that its `/health` reports.
    pub(super) health: Option<String>,
    /// `io_uring` or `epoll`.
    pub(super) io: Option<String>,
    /// The nodes that one of its cores does not reach.
    pub(super) unreachable: BTreeSet<u32>,
    /// The version of the users that it has; 0 without stored users.
    pub(super) users_version: Option<u64>,
    /// It cannot tell whether it has the newest users, settings and libraries.
    pub(super) stale: bool,
    /// `write` or `all`, during a `CLIENT PAUSE`.
    pub(super) paused: Option<String>,
    /// The time that is left of that.
    pub(super) paused_ms: u64,
    /// The state of its `requirepass_file`.
    pub(super) password_file: Option<String>,
    /// `ok`, or how full its fullest core's disk is.
    pub(super) disk_space: Option<String>,
    /// Its disk will soon refuse new data, or does.
    pub(super) disk_nearly_full: bool,
    /// It refuses data or jobs for lack of memory.
    pub(super) memory_full: bool,
    /// The feature level of its version.
    pub(super) newest_feature_level: Option<u16>,
    /// Its setting `upgrade`.
    pub(super) upgrade: Option<String>,
    /// By shard that it leads.
    #[serde(skip)]
    pub(super) voters: BTreeMap<u32, VoterReport>,
    /// The Unix time of the cluster's last backup, if it knows of one.
    #[serde(skip)]
    pub(super) last_backup_ms: Option<u64>,
    /// The settings that must be equal on all nodes.
    #[serde(skip)]
    pub(super) uniform_settings: BTreeMap<String, String>,
    /// The shards that it finds stuck.
    #[serde(skip)]
    pub(super) stuck_shards: BTreeSet<u32>,
    /// The commands that it has sampled while its groups are whole, and those of them that have
    /// keys in several shards.
    #[serde(skip)]
    pub(super) sampled: [u64; 2],
    /// By core.
    #[serde(skip)]
    pub(super) loads: BTreeMap<u16, CoreLoad>,
}

impl Condition {
    /// Takes what the `KV.STATUS` of one core has beside its report.
    pub(super) fn read_status(&mut self, status: &[u8]) {
        #[derive(Deserialize)]
        struct Status {
            core: u16,
            load: CoreLoad,
            voters: BTreeMap<u32, VoterReport>,
        }
        if let Ok(Status { core, load, voters }) = serde_json::from_slice(status) {
            self.loads.insert(core, load);
            self.voters.extend(voters);
        }
    }

    /// Merges the `INFO clients cluster persistence` of one core.
    pub(super) fn read(&mut self, info: &Info) {
        for (name, value) in info.fields() {
            match name {
                "coracle_health" => self.health = Some(value.to_owned()),
                "coracle_io" => self.io = Some(value.to_owned()),
                "coracle_disk_space" => self.disk_space = Some(value.to_owned()),
                "coracle_disk_nearly_full" => self.disk_nearly_full = value == "1",
                "coracle_memory_full" => self.memory_full = value == "1",
                "coracle_newest_feature_level" => self.newest_feature_level = value.parse().ok(),
                "coracle_upgrade" => self.upgrade = Some(value.to_owned()),
                "coracle_users_version" => self.users_version = value.parse().ok(),
                "coracle_copies_current" => self.stale = value == "0",
                "paused_actions" => self.paused = (value != "none").then(|| value.to_owned()),
                "paused_timeout_milliseconds" => self.paused_ms = value.parse().unwrap_or(0),
                "coracle_password_file" => self.password_file = Some(value.to_owned()),
                "coracle_last_backup_time_ms" => {
                    self.last_backup_ms = value.parse().ok().filter(|&unix_ms| unix_ms > 0);
                }
                "coracle_sampled_commands" => self.sampled[0] = value.parse().unwrap_or(0),
                "coracle_sampled_cross_shard" => self.sampled[1] = value.parse().unwrap_or(0),
                "coracle_stuck_shards" => {
                    self.stuck_shards = value.split(' ').filter_map(|it| it.parse().ok()).collect();
                }
                _ if let Some(key) = name.strip_prefix("coracle_uniform_") => {
                    let value = value.replace("%3A", ":").replace("%3D", "=").replace("%25", "%");
                    self.uniform_settings.insert(key.to_owned(), value);
                }
                _ if value.split(',').any(|field| field == "reachable=0") => {
                    let id =
                        name.strip_prefix("coracle_node").and_then(|id| id.parse::<u32>().ok());
                    self.unreachable.extend(id);
                }
                _ => {}
            }
        }
    }
}

pub(super) struct Leader {
    pub(super) node: u32,
    configuration: u64,
    pub(super) report: ShardReport,
}

/// The state of a shard's migration. Clients are served in every state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(super) enum State {
    /// Its replicas are those of the configuration.
    Serving,
    /// New replicas do not vote yet.
    Pulling,
    /// Old replicas still vote.
    BePulling,
    /// Removed replicas still exist.
    GCing,
}

#[derive(Debug, Serialize)]
pub(super) struct Shard {
    pub(super) shard: u32,
    pub(super) state: State,
    /// The current phase of the move; `None` if there is no move.
    pub(super) phase: Option<&'static str>,
    pub(super) leader: Option<u32>,
    pub(super) voters: Vec<u32>,
    pub(super) target: Vec<u32>,
    /// Summed over the new replicas that do not vote yet, as is `total_bytes`.
    pub(super) copied_bytes: u64,
    pub(super) total_bytes: u64,
    /// How many more of its voters may fail before it stops; 0 while it has no leader.
    pub(super) may_fail: usize,
    /// Why it is unhealthy; empty if it is not.
    pub(super) problems: Vec<String>,
}

impl ClusterReport {
    pub(super) fn new(configuration: Configuration, answers: BTreeMap<u32, Answer>) -> Self {
        let (leaders, (conditions, detours)) = (leaders(&answers), Default::default());
        Self { configuration, is_confirmed: false, answers, conditions, detours, leaders }
    }

    /// Adds a node that has answered only at another endpoint than its own.
    pub(super) fn add_through(
        &mut self,
        at: &str,
        id: u32,
        reports: Vec<CoreReport>,
        condition: Condition,
    ) {
        self.answers.insert(id, Ok(reports));
        self.conditions.insert(id, condition);
        self.detours.insert(id, at.to_owned());
        self.leaders = leaders(&self.answers);
    }

    /// Whether a node runs for all that is known, but this machine is outside of its network.
    pub(super) fn is_out_of_reach(&self, id: u32) -> bool {
        let reaches = |by| self.conditions.get(by).is_some_and(|it| !it.unreachable.contains(&id));
        !self.is_up(id) && self.detours.keys().any(reaches)
    }

    pub(super) fn controller(&self) -> u32 {
        self.configuration.shards.len() as u32
    }

    /// The shards that are Raft groups. Before the split, each stands for all shards of its core.
    pub(super) fn shards(&self) -> Range<u32> {
        0..self.configuration.group_count()
    }

    /// The same, and the controller.
    pub(super) fn groups(&self) -> impl Iterator<Item = u32> + use<> {
        self.shards().chain([self.controller()])
    }

    fn group_of(&self, shard: u32) -> u32 {
        if shard < self.controller() { self.configuration.group_of(shard) } else { shard }
    }

    /// The part of a figure of its group that a shard has, if keys are spread evenly.
    pub(super) fn share_of(&self, shard: u32, figure: fn(&ShardReport) -> u64) -> u64 {
        let whole = self.leader(shard).map_or(0, |leader| figure(&leader.report));
        whole / u64::from(self.controller().div_ceil(self.shards().end.max(1)).max(1))
    }

    pub(super) fn leader(&self, shard: u32) -> Option<&Leader> {
        self.leaders.get(&self.group_of(shard))
    }

    /// The reports of a node; none if it is down.
    pub(crate) fn cores(&self, id: u32) -> &[CoreReport] {
        self.answers.get(&id).and_then(|answer| answer.as_deref().ok()).unwrap_or_default()
    }

    /// The free memory and disk of a node, over all its cores.
    pub(super) fn resources(&self, id: u32) -> Resources {
        let cores = self.cores(id).iter().map(|core| core.resources);
        let add = |sum: Resources, core: Resources| {
            let both = sum.memory_free_bytes.zip(core.memory_free_bytes);
            Resources { memory_free_bytes: both.map(|(a, b)| a.saturating_add(b)), ..sum }
        };
        cores.reduce(add).unwrap_or_default()
    }

    /// A figure of a node, summed over its cores; `None` if it is down.
    pub(super) fn total(&self, id: u32, figure: fn(&CoreReport) -> u64) -> Option<u64> {
        self.cores(id).iter().map(figure).reduce(u64::saturating_add)
    }

    pub(crate) fn is_up(&self, id: u32) -> bool {
        !self.cores(id).is_empty()
    }

    /// The number of the configuration that all cores of a live node have reached.
    pub(super) fn followed_by(&self, id: u32) -> Option<u64> {
        self.cores(id).iter().map(|core| core.configuration).min()
    }

    pub(super) fn has_majority(&self, ids: &[u32]) -> bool {
        2 * ids.iter().filter(|&&id| self.is_up(id)).count() > ids.len()
    }

    /// The pairs of nodes that are both up, and of which one does not reach the other.
    pub(super) fn broken_links(&self) -> BTreeSet<[u32; 2]> {
        let links = self.conditions.iter().flat_map(|(&from, condition)| {
            condition.unreachable.iter().map(move |&to| [from.min(to), from.max(to)])
        });
        links.filter(|ends| ends.iter().all(|&id| self.is_up(id))).collect()
    }

    /// The settings that must be equal and are not, with the nodes that have each value.
    pub(super) fn unequal_settings(&self) -> BTreeMap<String, BTreeMap<String, Vec<u32>>> {
        let mut settings = BTreeMap::<_, BTreeMap<_, Vec<_>>>::new();
        for (&id, condition) in &self.conditions {
            for (key, value) in condition.uniform_settings.clone() {
                settings.entry(key).or_default().entry(value).or_default().push(id);
            }
        }
        settings.retain(|_, values| values.len() > 1);
        settings
    }

    /// The nodes in the setting `raft.leaders`.
    pub(super) fn preferred_leaders(&self) -> Vec<u32> {
        let lists =
            self.conditions.values().filter_map(|it| it.uniform_settings.get("raft.leaders"));
        let ids = lists.flat_map(|list| list.split(|c: char| !c.is_ascii_digit()));
        BTreeSet::from_iter(ids.filter_map(|id| id.parse().ok())).into_iter().collect()
    }

    pub(super) fn holds(&self, id: u32, shard: u32) -> bool {
        self.cores(id).iter().any(|core| core.replicas.contains(&self.group_of(shard)))
    }

    pub(super) fn is_filling(&self, id: u32, shard: u32) -> bool {
        self.cores(id).iter().any(|core| core.filling.contains(&shard))
    }

    pub(super) fn has_stopped(&self, id: u32, shard: u32) -> bool {
        self.cores(id).iter().any(|core| core.stopped.contains(&shard))
    }

    pub(super) fn shard(&self, shard: u32) -> Shard {
        let target = self.configuration.members(shard);
        let leader = self.leader(shard);
        let (state, phase) = self.progress(shard, target);
        let report = leader.map(|leader| leader.report.clone()).unwrap_or_default();
        let new: Vec<_> = target.iter().filter(|id| !report.voters.contains(id)).collect();
        let copied = report.copied_bytes.iter().filter(|(id, _)| new.contains(&id));
        Shard {
            shard,
            state,
            phase,
            leader: leader.map(|leader| leader.node),
            target: target.to_vec(),
            copied_bytes: copied.map(|(_, bytes)| bytes).sum(),
            total_bytes: report.data_bytes.saturating_mul(new.len() as u64),
            may_fail: self.safety(shard).nodes_may_fail,
            problems: self.problems(shard, target),
            voters: report.voters,
        }
    }

    fn progress(&self, shard: u32, target: &[u32]) -> (State, Option<&'static str>) {
        if self.configuration.grouping == Grouping::Splitting && shard != self.controller() {
            return (State::Serving, Some("splitting"));
        }
        let has_old = self.answers.keys().any(|&id| !target.contains(&id) && self.holds(id, shard));
        let Some(Leader { report, configuration, .. }) = self.leader(shard) else {
            let lacks = |&id: &u32| {
                self.is_up(id) && (!self.holds(id, shard) || self.is_filling(id, shard))
            };
            return match (target.iter().any(lacks), has_old) {
                (true, _) => (State::Pulling, Some("blocked")),
                (false, true) => (State::BePulling, Some("blocked")),
                (false, false) => (State::Serving, None),
            };
        };
        if target.iter().any(|id| !report.voters.contains(id)) {
            let phase = if report.obstacles.iter().any(|&(_, why)| why != Obstacle::Busy) {
                "blocked"
            } else if report.learners.is_empty() {
                "queued"
            } else if report.copied_bytes.iter().any(|&(_, bytes)| bytes < report.data_bytes) {
                "copying"
            } else {
                "catching up"
            };
            (State::Pulling, Some(phase))
        } else if report.is_moving || report.voters.len() > target.len() {
            (State::BePulling, Some("switching"))
        } else if has_old {
            (State::GCing, Some("deleting"))
        } else {
            // A leader that is behind may yet act on a configuration between its own and ours.
            (State::Serving, (*configuration < self.configuration.number).then_some("queued"))
        }
    }

    fn problems(&self, shard: u32, target: &[u32]) -> Vec<String> {
        let down = |ids: &[u32]| -> Vec<String> {
            ids.iter()
                .filter(|&&id| !self.is_up(id) && !self.is_out_of_reach(id))
                .map(|id| format!("node {id} is down"))
                .collect()
        };
        let Some(led @ Leader { node: leader, report, .. }) = self.leader(shard) else {
            let why = if target.iter().any(|&id| self.is_out_of_reach(id)) {
                "no leader within reach of this machine"
            } else if self.has_majority(target) {
                "no leader"
            } else {
                "no majority"
            };
            return [vec![why.to_owned()], down(target)].concat();
        };
        let mut problems = down(&report.voters);
        let finders = self.stuck_at(shard).into_iter();
        problems.extend(finders.map(|id| format!("no progress, as node {id} reports")));
        for &id in &report.voters {
            problems.extend(self.ailments(id, led).iter().map(|it| format!("node {id} {it}")));
        }
        // Every node forwards commands to the leader, and any voter may be the next one.
        let is_needed = |ends: &[u32; 2]| {
            ends.contains(leader) || ends.iter().all(|id| report.voters.contains(id))
        };
        let broken = self.broken_links().into_iter().filter(is_needed);
        problems.extend(broken.map(|[a, b]| format!("no link between nodes {a} and {b}")));
        if report.voters.iter().any(|&id| self.health(id) == Some("forked")) {
            problems.push("its replicas may have forked".to_owned());
        }
        let diverged = report.diverged.iter();
        problems.extend(diverged.map(|id| format!("node {id} differs from the majority")));
        if report.is_undecided {
            problems.push("replicas differ, and no majority says which is right".to_owned());
        }
        let has_stopped = |id: &&u32| self.has_stopped(**id, shard);
        let stopped = report.voters.iter().chain(&report.learners).filter(has_stopped);
        problems.extend(stopped.map(|id| format!("node {id} is too old for an entry of the log")));
        for (id, obstacle) in &report.obstacles {
            let why = match obstacle {
                Obstacle::Busy => continue,
                Obstacle::Unreachable => "does not answer",
                Obstacle::Memory => "has too little memory",
                Obstacle::Disk => "has too little disk space",
            };
            problems.push(format!("the move waits for node {id}, which {why}"));
        }
        problems
    }
}

/// The leader of each shard with the highest term.
fn leaders(answers: &BTreeMap<u32, Answer>) -> BTreeMap<u32, Leader> {
    let mut leaders = BTreeMap::<u32, Leader>::new();
    for &CoreReport { node, configuration, ref led, .. } in answers.values().flatten().flatten() {
        for report in led.iter().cloned() {
            if leaders.get(&report.shard).is_none_or(|other| other.report.term < report.term) {
                leaders.insert(report.shard, Leader { node, configuration, report });
            }
        }
    }
    leaders
}
