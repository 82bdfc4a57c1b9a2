//! `coracle import --follow` and `--cutover`: moves in from a running server.

use std::path::PathBuf;
use std::time::Instant;

use clap::Args;
use coracle_backup::DatabaseMap;
use coracle_backup::redis::{FollowOptions, Following, Server};
use coracle_setup::config::ByteSize;
use coracle_setup::fatal::Fatal;
use serde_json::json;

use crate::text::{counted, line, named};

#[derive(Args, Debug)]
#[command(next_help_heading = "Following a running server")]
#[group(id = "following", multiple = true, requires = "from")]
#[group(conflicts_with_all = ["files", "pattern"])]
pub(super) struct FollowArgs {
    /// Load a dump of --from, and then replay its writes until a cut-over; the same command resumes
    #[arg(long, group = "step")]
    pub(super) follow: bool,
    /// After CLIENT PAUSE ... WRITE on that server: wait for its last write, compare, and open the
    /// cluster
    #[arg(long, group = "step", conflicts_with_all = ["dry_run", "restart"])]
    pub(super) cutover: bool,
    /// With --follow, remove what was imported and begin with a new dump
    #[arg(long, requires = "follow")]
    restart: bool,
    /// With --cutover, also compare all keys that were not written, however long that takes
    #[arg(long, requires = "cutover")]
    compare_all: bool,
    /// Go on although the clocks of the server and the cluster are apart
    #[arg(long, requires = "step")]
    accept_clocks: bool,
    /// With --cutover, go on although replicas have left the server since its last write
    #[arg(long, requires = "cutover")]
    accept_gone_replicas: bool,
    /// The folder for the dump and for writes that wait [default: coracle-spool-HOST-PORT]
    #[arg(long, value_name = "FOLDER", requires = "step")]
    spool: Option<PathBuf>,
    /// The most that waiting writes take there [default: 4GiB]
    #[arg(long, value_name = "SIZE", requires = "step", value_parser = spool_size)]
    spool_size: Option<u64>,
    /// The name that the server has for PSYNC
    #[arg(long, value_name = "NAME", requires = "step")]
    psync_command: Option<String>,
}

impl FollowArgs {
    /// The server to follow and how, if one is.
    pub(super) fn options<'a>(
        &self,
        servers: &'a [Server],
        databases: &DatabaseMap,
    ) -> Result<Option<(&'a Server, FollowOptions)>, Fatal> {
        if !self.follow && !self.cutover {
            return Ok(None);
        }
        let [server] = servers else {
            let fix = "for a Redis Cluster, stop its writers and import without --follow";
            return Err(Fatal::usage("only one server can be followed", "", fix));
        };
        let name = server.to_string().replace(|it: char| !it.is_alphanumeric() && it != '.', "-");
        let options = FollowOptions {
            spool: self.spool.clone().unwrap_or_else(|| format!("coracle-spool-{name}").into()),
            spool_bytes_max: self.spool_size.unwrap_or(4 << 30),
            psync_command: self.psync_command.clone().unwrap_or_else(|| "PSYNC".to_owned()),
            databases: databases.clone(),
            restart: self.restart,
            compare_all: self.compare_all,
            accepts_clocks: self.accept_clocks,
            accepts_gone_replicas: self.accept_gone_replicas,
        };
        Ok(Some((server, options)))
    }
}

/// Returns the result as text and as JSON.
pub(super) fn cut_over(following: Following<'_>) -> Result<(String, serde_json::Value), Fatal> {
    let began = Instant::now();
    let done = following.cut_over()?;
    let seconds = began.elapsed().as_secs_f64();
    let checked = match done.resumed {
        true => "an earlier attempt has compared the data".to_owned(),
        false => format!(
            "{}; compared those of {}, and a sample of {}",
            counted(done.keys as usize, "key"),
            counted(done.writes as usize, "write"),
            done.compared
        ),
    };
    let mut text = line(&format!("cut over in {seconds:.1} s: {checked}"));
    if done.copied > 0 {
        text += &line(&format!("copied, because the replay had another result: {}", done.copied));
    }
    let server = following.server;
    text += &line(&match &done.databases[..] {
        [] => format!(
            "The cluster is open. Point the clients to it, and stop {server} before its pause ends."
        ),
        moved => format!(
            "The cluster is open. Point the clients of {} to it. Before the pause ends, send \
             {server} CLIENT KILL TYPE normal, which drops the writes that wait there, and then \
             CLIENT UNPAUSE: it keeps serving its other databases.",
            named("database", moved)
        ),
    });
    let json = json!({
        "keys": (!done.resumed).then_some(done.keys),
        "compared": (!done.resumed).then_some(done.compared),
        "writes": done.writes,
        "copied": done.copied,
        "resumed": done.resumed,
        "seconds": seconds,
    });
    Ok((text, json))
}

fn spool_size(text: &str) -> Result<u64, String> {
    let size: ByteSize = text.parse()?;
    Some(size.bytes()).filter(|&it| it >= 1 << 20).ok_or_else(|| "write 1MiB or more".to_owned())
}
