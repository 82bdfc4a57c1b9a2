//! `coracle ctl digest`: a consistency check that compares the digests of all replicas of each
//! group at the same log index.
//!
//! Each leader is asked to add a check to its log (`CLUSTER DIGESTS NOW`). Then all nodes are asked
//! for the reports of their replicas at the newest checks (`CLUSTER DIGESTS`), until every replica
//! of each group has reported at a check that is newer than before.

use std::collections::{BTreeMap, BTreeSet};
use std::io::IsTerminal as _;
use std::process::ExitCode;
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use comfy_table::{Table, presets};
use coracle_dial::configuration::{self, Configurations as _, core_endpoints};
use coracle_dial::{Client, ClientError, Member, Resend, Timeouts};
use coracle_engine::Reply;
use serde_json::json;

use super::change_args::from_one;
use super::{Remote, print};
use coracle_setup::fatal::{Exit, Fatal};

/// Interval of polling the nodes.
const PAUSE: Duration = Duration::from_millis(50);
/// Time until another check. A replica that a move has created since has not seen the last one.
const CHECK_AGAIN: Duration = Duration::from_secs(3);

/// Flags of `coracle ctl digest`.
#[derive(Args, Debug)]
pub(super) struct DigestArgs {
    /// Seconds to wait for all replicas
    #[arg(long, default_value_t = 10, value_name = "SECONDS", value_parser = from_one)]
    timeout: u64,
}

/// The report of one replica at one check.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Report {
    group: u64,
    node: u64,
    index: u64,
    digest: String,
    standing: String,
}

/// The reports of the replicas of a group, by index and node.
#[derive(Clone, Debug, Default)]
struct Group {
    replicas: BTreeSet<u64>,
    /// `replicas` comes from the current round of polling. A move changes them between rounds.
    is_current: bool,
    reports: BTreeMap<u64, BTreeMap<u64, Report>>,
}

impl Group {
    /// The newest index after `after` at which all replicas have reported; else the newest one at
    /// which most have.
    fn best(&self, after: u64) -> Option<(u64, &BTreeMap<u64, Report>)> {
        let newer = self.reports.range(after + 1..);
        newer
            .max_by_key(|(index, reports)| (reports.len(), **index))
            .map(|(index, reports)| (*index, reports))
    }

    fn is_complete(&self, after: u64) -> bool {
        self.best(after)
            .is_some_and(|(_, reports)| self.replicas.iter().all(|node| reports.contains_key(node)))
    }
}

/// Runs `coracle ctl digest`.
pub(super) fn run(remote: &Remote, args: &DigestArgs, json: bool) -> Result<ExitCode, Fatal> {
    let deadline = Instant::now() + Duration::from_secs(args.timeout);
    let mut groups = BTreeMap::new();
    let mut nodes = nodes(remote, args, &mut groups)?;
    ask(&mut nodes, false, &mut groups)?;
    let before: BTreeMap<u64, u64> = groups
        .iter()
        .map(|(id, group)| (*id, group.reports.last_key_value().map_or(0, |(index, _)| *index)))
        .collect();
    ask(&mut nodes, true, &mut groups)?;
    let after = |id: &u64| before.get(id).copied().unwrap_or(0);
    let mut checked_at = Instant::now();
    while Instant::now() < deadline {
        let again = checked_at.elapsed() >= CHECK_AGAIN;
        if again {
            checked_at = Instant::now();
        }
        ask(&mut nodes, again, &mut groups)?;
        if groups.iter().all(|(id, group)| group.is_complete(after(id))) {
            break;
        }
        thread::sleep(PAUSE);
    }
    Ok(show(json, &groups, &after))
}

/// A client for each endpoint of the cluster. Fills in the groups of its configuration, if it has
/// one, so that a group whose replicas are all down is not overlooked.
fn nodes(
    remote: &Remote,
    args: &DigestArgs,
    groups: &mut BTreeMap<u64, Group>,
) -> Result<Vec<Client>, Fatal> {
    let dialer = remote.dialer()?;
    let client = |endpoints: Vec<String>| {
        // One node that hangs must leave time to ask the others again.
        let reply = Duration::from_secs(args.timeout) / 5;
        let usual = Timeouts::default();
        let timeouts = Timeouts { reply, connect: reply.min(usual.connect), ..usual };
        Client::new(endpoints, dialer.clone()).with_timeouts(timeouts)
    };
    let mut first = client(remote.endpoints());
    let configuration = match first.known_configuration() {
        Err(configuration::Error::Client(error)) => return Err(cannot_ask(error)),
        other => other.ok().flatten(),
    };
    // The configuration has a node's new address only once that is announced.
    let endpoints = match (listed_endpoints(&mut first), &configuration) {
        (Err(_), Some(configuration)) => core_endpoints(configuration).collect(),
        (listed, _) => listed?,
    };
    if let Some(configuration) = &configuration {
        for shard in 0..configuration.group_count() {
            let replicas = configuration.replicas(shard).iter().map(|&id| id.into()).collect();
            groups.insert(shard.into(), Group { replicas, ..Group::default() });
        }
    }
    let of_node = |endpoint| match &configuration {
        Some(known) => client(vec![endpoint]).of_cluster(Member {
            endpoint: first.endpoint().to_owned(),
            cluster_id: known.cluster_id,
        }),
        None => client(vec![endpoint]),
    };
    Ok(endpoints.into_iter().map(of_node).collect())
}

/// The endpoints in `CLUSTER NODES`, which a standalone plain port refuses.
fn listed_endpoints(client: &mut Client) -> Result<Vec<String>, Fatal> {
    let text = match call(client, &[b"CLUSTER", b"NODES"])? {
        Reply::Bulk(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
        Reply::Verbatim(text) => text,
        other => return Err(unexpected(&other)),
    };
    // `id host:port@bus flags …`, Redis "CLUSTER NODES".
    let endpoint = |line: &str| {
        let field = line.split(' ').nth(1)?;
        field.split(['@', ',']).next().map(str::to_owned)
    };
    Ok(text.lines().filter_map(endpoint).collect())
}

fn call(client: &mut Client, args: &[&[u8]]) -> Result<Reply, Fatal> {
    match client.call(args, Resend::of_command(args)) {
        Ok(Reply::Error(error)) => {
            let fix = coracle_dial::advice(&error).unwrap_or_default();
            Err(Fatal::failed("a node refuses", error, fix))
        }
        other => other.map_err(cannot_ask),
    }
}

fn cannot_ask(error: ClientError) -> Fatal {
    match error {
        ClientError::Refused { text, fix } => Fatal::failed("cannot connect", text, fix),
        error => Fatal::new(
            // This must not be the status for replicas that differ.
            Exit::Failed,
            "cannot ask the cluster",
            error.to_string(),
            "name a node that runs with --addr, or set CORACLE_ENDPOINTS; this command also needs \
             the nodes' own addresses, so a published port is not enough",
        ),
    }
}

fn unexpected(reply: &Reply) -> Fatal {
    Fatal::failed("a node gives an answer that makes no sense", format!("{reply:?}"), "")
}

/// Asks every node. Nodes that do not answer are left out: the reports of their replicas are
/// missing.
fn ask(nodes: &mut Vec<Client>, now: bool, groups: &mut BTreeMap<u64, Group>) -> Result<(), Fatal> {
    let words: &[&[u8]] =
        if now { &[b"CLUSTER", b"DIGESTS", b"NOW"] } else { &[b"CLUSTER", b"DIGESTS"] };
    // All at the same time, so that nodes that hang cause one delay and not one each.
    let replies: Vec<_> = thread::scope(|scope| {
        let ask = |node| scope.spawn(move || call(node, words));
        let asked: Vec<_> = nodes.iter_mut().map(ask).collect();
        asked.into_iter().map(|asked| asked.join().expect("it only asks")).collect()
    });
    let (mut replies, mut failed) = (replies.into_iter(), None);
    groups.values_mut().for_each(|group| group.is_current = false);
    nodes.retain(|_| {
        let reply = replies.next().expect("one for each node");
        let read = reply.and_then(|reply| read(&reply, groups));
        read.map_err(|error| failed = Some(error)).is_ok()
    });
    match failed {
        Some(error) if nodes.is_empty() => Err(error),
        _ => Ok(()),
    }
}

/// Reads one row for each group: number, node, replicas, and reports of index, digest, standing.
fn read(reply: &Reply, groups: &mut BTreeMap<u64, Group>) -> Result<(), Fatal> {
    let malformed = || unexpected(reply);
    let number = |reply: &Reply| match reply {
        Reply::Integer(number) => u64::try_from(*number).ok(),
        _ => None,
    };
    let text = |reply: &Reply| match reply {
        Reply::Bulk(bytes) => Some(String::from_utf8_lossy(bytes).into_owned()),
        _ => None,
    };
    let Reply::Array(rows) = reply else { return Err(malformed()) };
    for row in rows {
        let Reply::Array(row) = row else { return Err(malformed()) };
        let [group, node, replicas, reports] = &row[..] else { return Err(malformed()) };
        let (Some(id), Some(node)) = (number(group), number(node)) else {
            return Err(malformed());
        };
        let (Reply::Array(replicas), Reply::Array(reports)) = (replicas, reports) else {
            return Err(malformed());
        };
        let group = groups.entry(id).or_default();
        if !std::mem::replace(&mut group.is_current, true) {
            group.replicas.clear();
        }
        group.replicas.extend(replicas.iter().filter_map(number));
        for report in reports {
            let Reply::Array(report) = report else { return Err(malformed()) };
            let [index, digest, standing] = &report[..] else { return Err(malformed()) };
            let (Some(index), Some(digest), Some(standing)) =
                (number(index), text(digest), text(standing))
            else {
                return Err(malformed());
            };
            let report = Report { group: id, node, index, digest, standing };
            group.reports.entry(index).or_default().insert(node, report);
        }
    }
    Ok(())
}

fn show(json: bool, groups: &BTreeMap<u64, Group>, after: &dyn Fn(&u64) -> u64) -> ExitCode {
    let (mut different, mut silent, mut rows) = (0, 0, Vec::new());
    for (id, group) in groups {
        let best = group.best(after(id));
        let digests: BTreeSet<&str> = best
            .iter()
            .flat_map(|(_, reports)| reports.values().map(|report| &*report.digest))
            .collect();
        different += usize::from(digests.len() > 1);
        let verdict = if digests.len() > 1 { "DIFFERENT" } else { "same" };
        for node in &group.replicas {
            let report = best.and_then(|(_, reports)| reports.get(node));
            silent += usize::from(report.is_none());
            rows.push(match report {
                Some(report) => (*id, *node, Some(report), verdict),
                None => (*id, *node, None, "no answer"),
            });
        }
    }
    let exit = match (different, silent) {
        (0, 0) => None,
        (0, _) => Some(Exit::Failed),
        _ => Some(Exit::DataDamaged),
    };
    let text = if json {
        let rows: Vec<_> = rows
            .iter()
            .map(|(group, node, report, verdict)| {
                json!({
                    "group": group,
                    "node": node,
                    "index": report.map(|report| report.index),
                    "digest": report.map(|report| &report.digest),
                    "standing": report.map(|report| &report.standing),
                    "verdict": verdict,
                })
            })
            .collect();
        let code = exit.map_or(0, Exit::code);
        format!("{:#}\n", json!({ "ok": exit.is_none(), "exit_code": code, "replicas": rows }))
    } else {
        let count = groups.len();
        let summary = format!("{count} groups, {different} with different replicas");
        table(&rows) + &format!("\n{summary}, {silent} replicas without an answer\n")
    };
    print(&text);
    super::status(exit)
}

fn table(rows: &[(u64, u64, Option<&Report>, &str)]) -> String {
    let mut table = Table::new();
    let style = if std::io::stdout().is_terminal() {
        presets::UTF8_FULL_CONDENSED
    } else {
        presets::NOTHING
    };
    table.load_style(style).set_header(["group", "index", "node", "digest", "standing", "verdict"]);
    for (group, node, report, verdict) in rows {
        let field = |show: &dyn Fn(&Report) -> String| report.map_or_else(|| "-".to_owned(), show);
        table.add_row([
            group.to_string(),
            field(&|report| report.index.to_string()),
            node.to_string(),
            field(&|report| report.digest.clone()),
            field(&|report| report.standing.clone()),
            (*verdict).to_owned(),
        ]);
    }
    table.to_string()
}
