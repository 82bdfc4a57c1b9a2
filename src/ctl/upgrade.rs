//! `coracle ctl upgrade`: how far an upgrade is, and its end, after which no node can go back.

use std::process::ExitCode;
use std::thread;
use std::time::{Duration, Instant};

use clap::Subcommand;
use coracle_control::{Configuration, FeatureLevel, NodeState};
use coracle_setup::fatal::Fatal;
use serde::Serialize;
use serde_json::json;

use super::change_args::ChangeFlags;
use super::cluster_report::ClusterReport;
use super::conflict::{Attempt, Attempts, check_expected};
use super::remote::PAUSE;
use super::{Remote, print};
use crate::interrupt::Wait;
use crate::text::{line, named};

/// How long the nodes may take to save the new level, before the command ends all the same.
const SPREAD_MAX: Duration = Duration::from_secs(10);
/// The states of `/health` in which a node has shown that it can run its version.
const PROVEN: [&str; 4] = ["ok", "slow", "slow_disk", "memory_full"];

#[derive(Subcommand, Debug)]
pub(super) enum UpgradeCommand {
    /// Show the feature level, and what keeps it from rising (the default)
    Status,
    /// Raise the feature level, after which no node can go back; --wait first waits for all nodes
    Finish(ChangeFlags),
}

/// An upgrade that has begun, and is not finished.
#[derive(Serialize)]
pub(super) struct Upgrade {
    /// The highest feature level of any node.
    available: u16,
    /// The nodes with `upgrade = "manual"`.
    held_by: Vec<u32>,
    /// Why it cannot be finished now.
    blockers: Vec<String>,
}

impl Upgrade {
    pub(super) fn of(cluster: &ClusterReport) -> Option<Self> {
        let all = &cluster.configuration;
        let levels = cluster.conditions.values().filter_map(|it| it.newest_feature_level);
        let available = levels.max().filter(|&level| level > all.level.get())?;
        let holds = |id: &u32| cluster.conditions[id].upgrade.as_deref() == Some("manual");
        let blocker = |(&id, node): (&u32, &coracle_control::Node)| {
            let Some(condition) = cluster.conditions.get(&id) else {
                let is_needed = node.state == NodeState::Active;
                let other = if is_needed {
                    "replace it".to_owned()
                } else {
                    format!("use `node remove {id}`")
                };
                return Some(format!("node {id} is down: start it, or {other}"));
            };
            if condition.newest_feature_level != Some(available) {
                return Some(format!("node {id} runs an earlier version"));
            }
            let health = cluster.health(id).filter(|health| !PROVEN.contains(health));
            health.map(|health| format!("node {id} is not healthy: {health}"))
        };
        let mut blockers = Vec::from_iter(all.nodes.iter().filter_map(blocker));
        if blockers.is_empty() {
            let mut problems = cluster.groups().flat_map(|it| cluster.shard(it).problems);
            blockers.extend(problems.find(|problem| !problem.ends_with("has full memory")));
        }
        let held_by = cluster.conditions.keys().copied().filter(holds).collect();
        Some(Self { available, held_by, blockers })
    }

    /// Its lines in a status, behind the cluster's level.
    pub(super) fn text(&self) -> String {
        let Self { available, held_by, blockers } = self;
        let end = match held_by.is_empty() {
            true => "until all are upgraded and have caught up".to_owned(),
            false => format!("until `upgrade finish`, for which {} wait", named("node", held_by)),
        };
        let head = line(&format!("level {available} is available; nodes can still go back, {end}"));
        blockers
            .iter()
            .fold(head, |text, it| text + &line(&format!("the upgrade is blocked: {it}")))
    }
}

pub(super) fn run(
    remote: &mut Remote,
    command: Option<UpgradeCommand>,
    json: bool,
) -> Result<ExitCode, Fatal> {
    if let Some(UpgradeCommand::Finish(flags)) = command {
        return finish(remote, &flags, json);
    }
    let cluster = remote.poll()?;
    let (level, upgrade) = (cluster.configuration.level, Upgrade::of(&cluster));
    print(&match (json, upgrade) {
        (true, upgrade) => format!("{:#}\n", json!({ "feature_level": level, "upgrade": upgrade })),
        (false, Some(upgrade)) => format!("feature level {level}\n{}", upgrade.text()),
        (false, None) => format!("feature level {level}; no upgrade is under way\n"),
    });
    Ok(ExitCode::SUCCESS)
}

fn finish(remote: &mut Remote, flags: &ChangeFlags, json: bool) -> Result<ExitCode, Fatal> {
    let mut attempts = Attempts::default();
    let (before, upgrade, level, is_stored) = loop {
        // Each attempt asks the nodes: one that has announced itself may have gone back.
        let (ClusterReport { configuration: before, .. }, upgrade) = ready_upgrade(remote, flags)?;
        check_expected(flags, before.number)?;
        let level = upgrade.as_ref().map_or(before.level, |it| FeatureLevel::new(it.available));
        if level > FeatureLevel::NEWEST {
            let cause =
                format!("they have feature level {level}, and it has {}", FeatureLevel::NEWEST);
            return Err(Fatal::failed("this program is older than the nodes", cause, "use theirs"));
        }
        let is_due = upgrade.is_some() && !flags.plan;
        let number = before.number + 1;
        let next = Configuration { number, level, ..before.clone() };
        if !is_due || matches!(attempts.store(remote, &before, &next)?, Attempt::Stored) {
            break (before, upgrade, level, is_due);
        }
    };
    let base = before.number;
    if is_stored {
        let start = Instant::now();
        let follow =
            |now: ClusterReport| before.nodes.keys().all(|&id| now.followed_by(id) > Some(base));
        while !remote.poll_nodes(&before).is_ok_and(follow) && start.elapsed() < SPREAD_MAX {
            thread::sleep(PAUSE);
        }
    }
    let step = format!("feature level: {} -> {level}; then no node can go back\n", before.level);
    print(&match upgrade {
        _ if json => {
            let config = base + u64::from(is_stored);
            format!(
                "{:#}\n",
                json!({ "config": config, "stored": is_stored, "feature_level": level })
            )
        }
        None => format!("nothing was changed: no node has a higher feature level than {level}\n"),
        Some(_) if is_stored => {
            format!("the upgrade is finished at feature level {level}; no node can go back\n")
        }
        Some(_) => format!(
            "{step}nothing was changed; to apply this plan, replace --plan by --expect {base}\n"
        ),
    });
    Ok(ExitCode::SUCCESS)
}

/// The cluster once nothing blocks its upgrade, if there is one.
fn ready_upgrade(
    remote: &mut Remote,
    flags: &ChangeFlags,
) -> Result<(ClusterReport, Option<Upgrade>), Fatal> {
    let (start, wait) = (Instant::now(), Wait::begin());
    loop {
        let found =
            remote.poll().map_err(Fatal::from).and_then(|cluster| match Upgrade::of(&cluster) {
                Some(Upgrade { blockers, .. }) if !blockers.is_empty() => Err(Fatal::failed(
                    "the upgrade cannot be finished yet",
                    blockers.join("\n       "),
                    "repeat the command when all nodes run the new version and are healthy",
                )),
                upgrade => Ok((cluster, upgrade)),
            });
        let has_time = flags.waiting.timeout.is_none_or(|most| start.elapsed().as_secs() < most);
        if found.is_ok() || !(flags.waiting.wait && has_time && wait.goes_on()) {
            return found;
        }
        thread::sleep(PAUSE);
    }
}
