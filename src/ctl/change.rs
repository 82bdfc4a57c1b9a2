//! The commands that change a cluster: compute the next configuration, check it, store it.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use coracle_control::{Change, ChangeError, Configuration, Policy};
use coracle_setup::fatal::Fatal;
use serde_json::json;

use super::change_args::{ChangeCommand, ChangeFlags};
use super::cluster_report::ClusterReport;
use super::conflict::{Attempt, Attempts, check_expected};
use super::plan::Plan;
use super::redundancy::{self, Replicas};
use super::remote::PAUSE;
use super::{Remote, founding, print, watch, zones};
use crate::text::{named, ranges};

/// A new node is in the configuration a moment before it opens its ports and measures its room.
const STARTING_MAX: Duration = Duration::from_secs(2);

pub(super) fn run(
    remote: &mut Remote,
    command: ChangeCommand,
    json: bool,
) -> Result<ExitCode, Fatal> {
    let spares_kept = command.spares_kept();
    let (change, flags) = command.into_parts(remote)?;
    let next = |before: &Configuration| {
        let count = spares_kept.unwrap_or(before.spares_kept());
        before.changed(&change).map(|next| next.with_spares_kept(count))
    };
    store(remote, Some(&change), &next, &flags, json)
}

/// Plans the configuration that `compute` makes of the newest one, stores it unless the flags say
/// otherwise, and prints what happens.
pub(super) fn store(
    remote: &mut Remote,
    change: Option<&Change>,
    compute: &dyn Fn(&Configuration) -> Result<Configuration, ChangeError>,
    flags: &ChangeFlags,
    json: bool,
) -> Result<ExitCode, Fatal> {
    let before = remote.newest()?;
    store_after(remote, before, change, compute, flags, json)
}

/// The same if the caller has chosen its change by the configuration `before`.
pub(super) fn store_after(
    remote: &mut Remote,
    mut before: Configuration,
    change: Option<&Change>,
    compute: &dyn Fn(&Configuration) -> Result<Configuration, ChangeError>,
    flags: &ChangeFlags,
    json: bool,
) -> Result<ExitCode, Fatal> {
    let (start, mut attempts) = (Instant::now(), Attempts::default());
    let (next, cluster, is_stored) = loop {
        let base = before.number;
        check_expected(flags, base)?;
        let next = compute(&before).map_err(|error| refusal(&error, &before))?;
        let cluster = check(remote, change, &before, &next)?;
        let is_due = !flags.plan && before != Configuration { number: base, ..next.clone() };
        if is_due && let Attempt::Overtaken(other) = attempts.store(remote, &before, &next)? {
            before = *other;
        } else {
            break (next, cluster, is_due);
        }
    };
    let (plan, base) = (Plan { change, cluster, next: &next }, before.number);
    let outcome = if is_stored {
        format!("configuration {} is stored\n", next.number)
    } else if flags.plan {
        format!("nothing was changed; to apply this plan, replace --plan by --expect {base}\n")
    } else {
        format!("nothing was changed: configuration {base} says this already\n")
    };
    if json {
        let [may_fail_before, may_fail] = redundancy::before_and_after(&plan.cluster, &next);
        let [zones_before, zones] =
            [&before, &next].map(|it| zones::safety_under(&plan.cluster, it));
        let all = json!({
            "config": base + u64::from(is_stored),
            "stored": is_stored,
            "shards": next.shards,
            "grouping": next.grouping,
            "sets": next.sets,
            "controllers": next.controllers,
            "replicas": Replicas::of(&next).replicas,
            "may_fail": may_fail,
            "may_fail_before": may_fail_before,
            "zones_may_fail": next.has_zones().then_some(zones.zones_may_fail),
            "fatal_zones": zones.fatal_zones,
            "fatal_zones_before": zones_before.fatal_zones,
            "leaders": next.leaders,
            "leader_moves": plan.new_leaders(),
            "moves": plan.moves(),
            "notes": plan.notes(),
        });
        print(&format!("{all:#}\n"));
    } else {
        print(&(plan.text() + &outcome));
    }
    if flags.waiting.wait && !flags.plan {
        let number =
            watch::wait_for_leaders(remote, &plan.new_leaders(), flags.waiting.timeout, json)?
                .config;
        if !json {
            let seconds = start.elapsed().as_secs_f64();
            print(&format!("configuration {number} is in effect after {seconds:.1} s\n"));
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// The state of the cluster, if that allows the change.
fn check(
    remote: &mut Remote,
    change: Option<&Change>,
    before: &Configuration,
    next: &Configuration,
) -> Result<ClusterReport, Fatal> {
    let start = Instant::now();
    let mut plan = Plan { change, cluster: remote.poll_nodes(before)?, next };
    while (plan.check_nodes().is_err() || !plan.knows_room()) && start.elapsed() < STARTING_MAX {
        std::thread::sleep(PAUSE);
        plan.cluster = remote.poll_nodes(before)?;
    }
    plan.check_nodes()?;
    plan.check_room()?;
    change.map_or(Ok(()), |change| founding::check(&plan.cluster, change))?;
    Ok(plan.cluster)
}

pub(super) fn refusal(error: &ChangeError, before: &Configuration) -> Fatal {
    let has = |what: &str, numbers: Vec<u32>| {
        format!("the {what} of configuration {} are: {}", before.number, ranges(&numbers))
    };
    let sets = has("sets", before.sets.keys().copied().collect());
    let nodes = has("nodes", before.nodes.keys().copied().collect());
    let holders = match *error {
        ChangeError::NoReplica(shard, _) => {
            format!("it is on {}", named("node", before.replicas(shard)))
        }
        _ => String::new(),
    };
    let (cause, fix) = match error {
        ChangeError::NoReplica(..) => (&*holders, "name one of them, or `move` the shard first"),
        ChangeError::InUse(_) if before.policy != Policy::Manual => (
            "the auto policy adds each new node, unless it is to keep spares",
            "take the old node out with `node remove`; `policy auto --keep-spares 1` leaves the \
             next new one for `node replace`",
        ),
        ChangeError::TooFewNodes(..) if before.has_manual_sets => (
            "with manual sets, `node add` leaves a node a spare",
            "give the spares a set with `join`, and repeat the command",
        ),
        ChangeError::TooFewNodes(..) => (
            "spare and drained nodes do not count, nor those with the role 'ctrl'",
            "start more nodes with --join, and activate them with `node add`",
        ),
        ChangeError::ManualSets => (
            "somebody has made sets with `join`",
            "add --computed to replace them; with --plan you see the moves first",
        ),
        ChangeError::Outdated(_) => (
            "its nodes run a version before 0.5.0, or have only just started with this one",
            "use the `coracle` of their version, or try again in a moment",
        ),
        ChangeError::UnknownSet(_) => (&*sets, "name one of them"),
        ChangeError::SetExists(_) => (&*sets, "give the new set another number"),
        ChangeError::UnknownNode(_) => (&*nodes, "name one of them, or start the node with --join"),
        ChangeError::Removed(_) | ChangeError::Leaving(_) => {
            ("", "to use its machine again, start it with a new id and an empty directory")
        }
        ChangeError::LastReplicas | ChangeError::LastController => (
            "no active node could take them",
            "first use `node add` or `join`, or use `node replace`",
        ),
        ChangeError::NotInUse(_) => ("", "use `node remove` for it"),
        ChangeError::NamedTwice(_)
        | ChangeError::BadSet
        | ChangeError::ShortTimeout(_)
        | ChangeError::AlreadySplit => ("", ""),
        _ => ("", "`query` shows the shards, pins, and the state and role of each node"),
    };
    Fatal::failed(error.to_string(), cause, fix)
}
