//! `coracle ctl status`: once, again and again, or until the cluster has settled.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use coracle_setup::fatal::{Exit, Fatal};
use serde_json::json;

use super::change_args::Waiting;
use super::rates::Rates;
use super::remote::{PAUSE, PollError};
use super::status::Status;
use super::view::View;
use super::{Remote, print};
use crate::cli::style::say;

/// Time between two frames of `--watch`, and between the two looks that a rate needs.
const INTERVAL: Duration = Duration::from_millis(500);
/// How long `--wait` waits for a cluster that does not answer before it says so.
const QUIET_MAX: Duration = Duration::from_secs(3);

#[derive(Args, Debug)]
pub(super) struct StatusArgs {
    /// Keep showing it until Ctrl-C
    #[arg(long, conflicts_with = "wait")]
    pub(super) watch: bool,
    /// Exit with status 1 if a shard or the controller is unhealthy
    #[arg(long, conflicts_with = "watch")]
    check: bool,
    #[command(flatten)]
    pub(super) waiting: Waiting,
}

pub(super) fn run(remote: &mut Remote, args: &StatusArgs, json: bool) -> Result<ExitCode, Fatal> {
    if args.watch {
        return watch(remote, json);
    }
    let status =
        if args.waiting.wait { wait(remote, args.waiting.timeout, json)? } else { once(remote)? };
    print(&if json { format!("{:#}\n", json!(status)) } else { status.text() });
    Ok(super::status((args.check && status.unhealthy > 0).then_some(Exit::Failed)))
}

fn once(remote: &mut Remote) -> Result<Status, Fatal> {
    let mut rates = Rates::default();
    let first = Status::of(&remote.poll()?, &mut rates);
    if first.remaining_bytes == 0 {
        return Ok(first);
    }
    thread::sleep(INTERVAL);
    Ok(Status::of(&remote.poll()?, &mut rates))
}

fn watch(remote: &mut Remote, json: bool) -> Result<ExitCode, Fatal> {
    let (mut view, mut rates) = (View::open(json), Rates::default());
    // Only the first failure ends it: an outage is what one watches for.
    let mut cluster = Ok(remote.poll()?);
    while view.is_open() {
        let frame = match (cluster.map(|cluster| Status::of(&cluster, &mut rates)), json) {
            (Ok(status), true) => json!(status).to_string(),
            (Ok(status), false) => status.text(),
            (Err(Fatal { what, cause, .. }), true) => {
                json!({ "error": what, "cause": cause }).to_string()
            }
            (Err(error), false) => format!("{error}\n"),
        };
        view.draw(&frame);
        if !view.is_live && !print(&(frame + "\n")) {
            break;
        }
        thread::sleep(INTERVAL);
        cluster = remote.poll().map_err(Fatal::from);
    }
    Ok(ExitCode::SUCCESS)
}

/// Waits until the cluster has settled. It need not run yet. A terminal shows the moves meanwhile.
pub(super) fn wait(remote: &mut Remote, seconds: Option<u64>, json: bool) -> Result<Status, Fatal> {
    wait_for_leaders(remote, &BTreeMap::new(), seconds, json)
}

/// The same, and until these shards are led by these nodes.
pub(super) fn wait_for_leaders(
    remote: &mut Remote,
    leaders: &BTreeMap<u32, u32>,
    seconds: Option<u64>,
    json: bool,
) -> Result<Status, Fatal> {
    let (mut view, mut rates, start) = (View::open(json), Rates::default(), Instant::now());
    let is_over = |view: &View| {
        !view.is_open() || seconds.is_some_and(|most| start.elapsed().as_secs() >= most)
    };
    let mut has_told = false;
    loop {
        let (status, elsewhere) = match remote.poll() {
            Ok(cluster) => {
                let is_elsewhere = |&(&shard, &id): &(&u32, &u32)| {
                    cluster.leader(shard).is_none_or(|it| it.node != id)
                };
                (Status::of(&cluster, &mut rates), leaders.iter().find(is_elsewhere))
            }
            Err(PollError::Starting(error)) if !is_over(&view) => {
                // A wrong address must not look like a slow start.
                if !has_told && start.elapsed() >= QUIET_MAX {
                    has_told = true;
                    view.draw("");
                    say(&format!("warning: still waiting; {}: {}", error.what, error.cause));
                }
                thread::sleep(PAUSE);
                continue;
            }
            Err(error) => return Err(error.into()),
        };
        if status.settled && elsewhere.is_none() {
            view.draw("");
            return Ok(status);
        }
        view.draw(&status.text());
        if is_over(&view) {
            return Err(Fatal::failed(
                format!("configuration {} has not taken full effect yet", status.config),
                elsewhere.filter(|_| status.settled).map_or_else(
                    || status.delay(),
                    |(shard, id)| format!("node {id} does not lead shard {shard} yet"),
                ),
                "the cluster keeps trying; follow it with `status --watch`",
            ));
        }
        thread::sleep(PAUSE);
    }
}
