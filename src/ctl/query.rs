//! `coracle ctl query`: one configuration.

use std::collections::BTreeMap;
use std::process::ExitCode;

use coracle_control::{Configuration, Node, Policy};
use coracle_dial::endpoint;
use coracle_setup::fatal::Fatal;
use serde_json::{Value, json};

use super::redundancy::Replicas;
use super::{Remote, print};
use crate::cli::style::say;
use crate::text::{counted, ids, line, named, ranges, table, word};

pub(super) fn run(remote: &mut Remote, number: Option<i64>, json: bool) -> Result<ExitCode, Fatal> {
    let configuration = match number.and_then(|number| u64::try_from(number).ok()) {
        Some(number) => numbered(remote, number)?,
        None => newest(remote)?,
    };
    print(&if json { format!("{:#}\n", as_json(&configuration)) } else { as_text(&configuration) });
    Ok(ExitCode::SUCCESS)
}

/// The newest configuration. Without the controller it is one node's copy, with a warning.
pub(super) fn newest(remote: &mut Remote) -> Result<Configuration, Fatal> {
    let mut configuration = remote.known()?;
    if let Err(error) = remote.update(&mut configuration) {
        say(&format!("warning: {}; this is one node's copy", error.what));
    }
    Ok(configuration)
}

fn numbered(remote: &mut Remote, number: u64) -> Result<Configuration, Fatal> {
    let mut configuration = remote.known()?;
    if number == 0 {
        return Ok(Configuration::default());
    } else if number == configuration.number {
        return Ok(configuration);
    }
    remote.update(&mut configuration)?;
    let cause = format!("the newest one is {}", configuration.number);
    let unknown = Fatal::failed(format!("there is no configuration {number}"), cause, "");
    remote.read(number)?.ok_or(unknown)
}

fn as_json(configuration: &Configuration) -> Value {
    let node = |id, node: &Node| {
        json!({
            "address": endpoint(&node.host, node.plain_port),
            "host": node.host,
            "port": node.plain_port,
            "core_port": node.core_port,
            "peer_port": node.peer_port,
            "cores": configuration.cores_of(id),
            "role": node.role,
            "zone": node.zone,
            "state": node.state,
        })
    };
    let nodes: BTreeMap<_, _> =
        configuration.nodes.iter().map(|(&id, it)| (id, node(id, it))).collect();
    json!({
        "config": configuration.number,
        "shards": configuration.shards,
        "sets": configuration.sets,
        "nodes": nodes,
        "leaders": configuration.leaders,
        "pins": configuration.pins,
        "controllers": configuration.controllers,
        "removed": configuration.removed,
        "manual_sets": configuration.has_manual_sets,
        "replicas": Replicas::of(configuration).replicas,
        "policy": configuration.policy,
        "spares_kept": configuration.spares_kept(),
        "leader_pins": configuration.leader_pins(),
        "feature_level": configuration.level,
    })
}

fn as_text(configuration: &Configuration) -> String {
    let Configuration { number, shards, sets, nodes, controllers, .. } = configuration;
    if *number == 0 {
        return "configuration 0: empty\n".to_owned();
    }
    let kind = if configuration.has_manual_sets { "manual set" } else { "set" };
    let mut text = line(&format!(
        "configuration {number}: {}, {}, policy {}",
        counted(shards.len(), "shard"),
        counted(sets.len(), kind),
        policy(configuration.policy, configuration.spares_kept()),
    ));
    text += &line(&format!("set of each shard: {}", ids(shards).replace(',', " ")));
    text += &line(&Replicas::of(configuration).to_string());
    text += &line(&format!("controller: {}", named("node", controllers)));
    if !configuration.core_counts.is_empty() {
        let mut by_count = BTreeMap::<_, Vec<_>>::new();
        nodes
            .keys()
            .for_each(|&id| by_count.entry(configuration.cores_of(id)).or_default().push(id));
        let parts =
            by_count.iter().map(|(count, ids)| format!("{count} on {}", named("node", ids)));
        text += &line(&format!("cores: {}", Vec::from_iter(parts).join("; ")));
    }
    for (label, noun, numbers) in
        [("pinned", "shard", &configuration.pins), ("removed", "node", &configuration.removed)]
    {
        if !numbers.is_empty() {
            text += &line(&format!("{label}: {}", named(noun, &Vec::from_iter(numbers.clone()))));
        }
    }
    if !configuration.leader_pins().is_empty() {
        let each = configuration
            .leader_pins()
            .into_iter()
            .map(|(shard, id)| format!("shard {shard} on node {id}"));
        text += &line(&format!("pinned leaders: {}", Vec::from_iter(each).join(", ")));
    }
    let set_rows = sets.iter().map(|(set, nodes)| {
        let held: Vec<u32> = (0..).zip(shards).filter(|it| it.1 == set).map(|it| it.0).collect();
        [set.to_string(), ids(nodes), ranges(&held)]
    });
    let node_rows = nodes.iter().map(|(id, node)| {
        let its: Vec<u32> = sets.keys().copied().filter(|set| sets[set].contains(id)).collect();
        let zone = node.zone.clone().unwrap_or_else(|| "-".to_owned());
        let address = endpoint(&node.host, node.plain_port);
        [id.to_string(), word(node.state), word(node.role), zone, ranges(&its), address]
    });
    let sets = table(["set", "nodes", "shards"], set_rows.collect());
    let nodes = table(["node", "state", "role", "zone", "sets", "address"], node_rows.collect());
    format!("{text}\n{sets}\n{nodes}")
}

pub(super) fn policy(policy: Policy, spares_kept: u32) -> String {
    match policy {
        Policy::Manual => "manual".to_owned(),
        Policy::Auto { timeout_seconds } if spares_kept == 0 => {
            format!("auto ({timeout_seconds} s)")
        }
        Policy::Auto { timeout_seconds } => {
            format!("auto ({timeout_seconds} s, keeps {})", counted(spares_kept as usize, "spare"))
        }
    }
}
