//! `coracle ctl balance`: evens out the shards of the cores, their measured load, or the bytes of
//! the nodes.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, ValueEnum};
use coracle_control::{
    Balance, Burden, Change, Configuration, NodeState, Relief, ShardCost, ShardLoad,
};
use coracle_setup::fatal::Fatal;

use super::change_args::ChangeFlags;
use super::cluster_report::ClusterReport;
use super::view::View;
use super::{Remote, change, top};
use crate::cli::style::say;
use crate::text::{line, named, size};

/// Rough costs in nanoseconds: of a read, and on each replica of an entry, a byte and an element.
/// Only their ratios matter.
const READ_NS: u64 = 2500;
const ENTRY_NS: u64 = 2000;
const BYTE_NS: u64 = 2;
const ELEMENT_NS: u64 = 50;
/// A leader also takes each write, sends it to the followers and answers it.
const LEADER_FACTOR: u64 = 3;
/// With less work than this in a second, which is about that of 50 writes, shares are only noise.
const IDLE_NS: u64 = 500_000;
/// Measurements that are begun, if elections or restarts spoil them.
const MEASUREMENTS_MAX: usize = 3;

#[derive(Args, Debug)]
pub(super) struct BalanceArgs {
    /// What is evened out
    #[arg(long, value_name = "WHAT", default_value = "shards", ignore_case = true)]
    by: By,
    /// Time over which the load is measured
    #[arg(long, alias = "seconds", value_name = "SECONDS")]
    #[arg(default_value = "60", value_parser = top::interval)]
    interval: Duration,
    #[command(flatten)]
    flags: ChangeFlags,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum By {
    /// The number of shards on the cores of each node
    Shards,
    /// The work of the cores; moves and pins leaders first
    Load,
    /// The data of the nodes
    Bytes,
}

pub(super) fn run(remote: &mut Remote, args: BalanceArgs, json: bool) -> Result<ExitCode, Fatal> {
    let BalanceArgs { by, interval, mut flags } = args;
    let (cluster, costs, by) = match by {
        By::Shards => return by_shards(remote, &flags, json),
        By::Load => {
            let (cluster, costs) = measure(remote, interval, json)?;
            (cluster, costs, Balance::Load)
        }
        By::Bytes => {
            let cluster = steady(remote)?;
            let led = |shard| cluster.leader(shard).filter(|_| cluster.shards().contains(&shard));
            let bytes = |shard| led(shard).map_or(0, |it| it.report.data_bytes);
            let each = (0..cluster.controller()).map(bytes);
            let costs = each.map(|bytes| ShardCost { leader: bytes, follower: bytes }).collect();
            (cluster, costs, Balance::Bytes)
        }
    };
    let preferred = cluster.preferred_leaders();
    let may_lead = |id| preferred.is_empty() || preferred.contains(&id);
    let relief = cluster.configuration.relieved(&costs, by, &may_lead);
    // The plan holds only for the configuration that was measured.
    flags.expect.get_or_insert(cluster.configuration.number);
    if !json {
        super::print(&summary(&relief, by));
    }
    change::store(remote, None, &|_| Ok(relief.next.clone()), &flags, json)
}

fn by_shards(remote: &mut Remote, flags: &ChangeFlags, json: bool) -> Result<ExitCode, Fatal> {
    let configuration = remote.newest()?;
    let factor = configuration.replication_factor;
    if configuration.has_manual_sets {
        let fix = format!("use `move`, or replace the sets with `replicas {factor} --computed`");
        return Err(Fatal::failed(
            "manual sets are not balanced",
            "somebody has made sets with `join`",
            fix,
        ));
    }
    let change = Change::Replicas { factor, recompute: true };
    let compute = |before: &Configuration| before.changed(&change);
    change::store_after(remote, configuration, Some(&change), &compute, flags, json)
}

/// The cluster, if all its replicas are in place and its active nodes are up.
fn steady(remote: &mut Remote) -> Result<ClusterReport, Fatal> {
    let cluster = remote.poll()?;
    let mut nodes = cluster.configuration.nodes.iter();
    let down = nodes.find(|&(&id, node)| node.state == NodeState::Active && !cluster.is_up(id));
    let is_unsteady = |&shard: &u32| cluster.leader(shard).is_none_or(|it| it.report.is_moving);
    let cause = match (down, cluster.shards().find(is_unsteady)) {
        (Some((id, _)), _) => format!("node {id} is down"),
        (None, Some(shard)) => format!("shard {shard} moves, or has no leader"),
        (None, None) => return Ok(cluster),
    };
    Err(Fatal::failed(
        "the cluster cannot be measured now",
        cause,
        "try again after `status --wait`",
    ))
}

/// The cluster at the end, and the nanoseconds that each shard has cost in a second.
fn measure(
    remote: &mut Remote,
    interval: Duration,
    is_quiet: bool,
) -> Result<(ClusterReport, Vec<ShardCost>), Fatal> {
    let (view, mut spoiled) = (View::open(true), String::new());
    for _ in 0..MEASUREMENTS_MAX {
        let before = steady(remote)?;
        before
            .configuration
            .check_ready()
            .map_err(|it| change::refusal(&it, &before.configuration))?;
        if !is_quiet {
            say(&format!("{spoiled}measuring the load for {} s", interval.as_secs_f64()));
        }
        if !top::pause(&view, interval) {
            return Err(Fatal::failed(
                "nothing was changed",
                "the measurement was interrupted",
                "",
            ));
        }
        let now = steady(remote)?;
        let costs = (0..now.controller()).map(|shard| cost_of(shard, &before, &now));
        if let Some(mut costs) = costs.collect::<Option<Vec<_>>>() {
            if costs.iter().map(|it| it.leader).sum::<u64>() < IDLE_NS {
                costs.fill(ShardCost::default());
            }
            return Ok((now, costs));
        }
        spoiled = "an election or a restart has spoiled the samples; again ".to_owned();
    }
    let cause = format!("each of {MEASUREMENTS_MAX} measurements met an election or a restart");
    Err(Fatal::failed("the cluster cannot be measured now", cause, "the logs of the nodes say why"))
}

/// `None` if the shard had another leader meanwhile, whose counters would be missing.
fn cost_of(shard: u32, before: &ClusterReport, now: &ClusterReport) -> Option<ShardCost> {
    let leader = now
        .leader(shard)
        .filter(|it| before.leader(shard).is_some_and(|old| old.report.term == it.report.term))?;
    let core = (shard % u32::from(now.configuration.cores_of(leader.node))) as u16;
    let [old, new] = [before, now].map(|it| it.conditions.get(&leader.node)?.loads.get(&core));
    let (old, new) = old.zip(new).filter(|(old, new)| old.started_ms == new.started_ms)?;
    let seconds = new.clock_us.saturating_sub(old.clock_us).max(1) as f64 / 1e6;
    let rate = |counter: fn(&ShardLoad) -> u64| {
        let [old, new] = [old, new].map(|it| it.shards.get(&shard).map_or(0, counter));
        (new.saturating_sub(old) as f64 / seconds) as u64
    };
    let writes = rate(|it| it.entries) * ENTRY_NS + rate(|it| it.bytes) * BYTE_NS;
    let (elements, reads) = (rate(|it| it.elements) * ELEMENT_NS, rate(|it| it.reads) * READ_NS);
    Some(ShardCost {
        leader: writes * LEADER_FACTOR + elements + reads + rate(|it| it.script_us) * 1000,
        // Without writes, the elements are those of reads.
        follower: writes + elements.min(writes),
    })
}

fn summary(Relief { burdens, dominant_shard, .. }: &Relief, by: Balance) -> String {
    let total: u64 = burdens.iter().map(|it| it.before).sum();
    if total == 0 {
        return line(if by == Balance::Load {
            "all shards are idle"
        } else {
            "all shards are empty"
        });
    }
    let highest = |figure: fn(&Burden) -> u64| {
        let it = burdens.iter().rev().max_by_key(|it| figure(it)).expect("the total is theirs");
        match by {
            Balance::Load => {
                let percent = (100.0 * figure(it) as f64 / total as f64).round();
                format!(
                    "core {} of node {}, with {percent} % of the work on shards",
                    it.core, it.node
                )
            }
            _ => format!("node {}, with {}", it.node, size(figure(it))),
        }
    };
    let most = if by == Balance::Load { "busiest" } else { "fullest" };
    let mut text = line(&format!("{most} now: {}", highest(|it| it.before)));
    let relieved = burdens.iter().filter(|it| it.after < it.before);
    let nodes = BTreeSet::from_iter(relieved.map(|it| it.node));
    let peak = |figure: fn(&Burden) -> u64| burdens.iter().map(figure).max();
    text += &line(&if peak(|it| it.after) < peak(|it| it.before) {
        format!("{most} afterwards: {}", highest(|it| it.after))
    } else if nodes.is_empty() {
        "no move would relieve it by a tenth".to_owned()
    } else {
        let others = named("node", &Vec::from_iter(nodes));
        format!("no move would relieve it by a tenth, but these relieve {others}")
    });
    let cause = |shard| {
        line(&format!("most of that is shard {shard}, which cannot be split; `top` shows its keys"))
    };
    text + &dominant_shard.map(cause).unwrap_or_default()
}
