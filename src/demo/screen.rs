//! The messages of a demo at its start and at its end.

use std::env;
use std::path::Path;

use coracle_setup::output::print;

use super::cluster::Cluster;
use super::files::Remains;
use crate::cli::style::{command, heading, say};
use crate::ctl::Health;
use crate::text::{counted, size};

/// More endpoints than these would not fit on a line, and tools learn the others from them.
const ENDPOINTS_SHOWN: usize = 3;

/// Prints what is running, and how to reach it from outside.
pub(super) fn overview(cluster: &Cluster) {
    let (plain, cores) = (cluster.plain_endpoints(), cluster.core_endpoints());
    let title = format!("Coracle is running on this machine: {}", counted(plain.len(), "node"));
    let port = |all: &[String]| all[0].rsplit(':').next().unwrap_or_default().to_owned();
    let endpoints = plain[..plain.len().min(ENDPOINTS_SHOWN)].join(",");
    let (export, cli) = (format!("export CORACLE_ENDPOINTS={endpoints}"), program() + " cli");
    let (intro, commands) = match cluster.security() {
        None => {
            let any = format!("redis-cli -p {}", port(&plain));
            ("", vec![any, format!("redis-cli -c -p {}", port(&cores)), export, cli])
        }
        Some(security) => (
            "Clients and nodes need TLS, and clients the password.\n",
            vec![
                export,
                format!("export CORACLE_CACERT={}", quoted(&security.ca_file())),
                format!("export CORACLE_REQUIREPASS_FILE={}", quoted(&security.password_file())),
                cli,
                r#"export REDISCLI_AUTH="$(cat "$CORACLE_REQUIREPASS_FILE")""#.to_owned(),
                format!(r#"redis-cli --tls --cacert "$CORACLE_CACERT" -p {}"#, port(&plain)),
            ],
        ),
    };
    let commands: String = commands.iter().map(|it| format!("  {}\n", command(it))).collect();
    let text = format!(
        "{}\n{}\n\n{intro}Every shard has a leader. From another terminal:\n{commands}\n",
        heading(&title),
        cluster.table(),
    );
    print(text.as_bytes());
}

/// Prints suggestions for the first commands.
pub(super) fn invitation(health: Option<&Health>) {
    let survives = health.filter(|health| health.replica_count_min >= 3);
    let next = match survives.and_then(|health| health.leads.keys().next()) {
        Some(leader) => format!("Then kill a leader: `kill {leader}`."),
        None => "To survive a `kill`, a shard needs three nodes.".to_owned(),
    };
    say(&format!("Try `set greeting hello` and `get greeting`.\n{next} `help` shows more."));
}

/// Reports what has become of the nodes and their files.
pub(super) fn farewell(stopped: usize, remains: &Remains, path: &Path) {
    let (stopped, path) = (counted(stopped, "node"), path.display());
    say(&match remains {
        Remains::Removed { bytes } => {
            format!("Stopped {stopped} and removed all data and logs ({}):\n  {path}", size(*bytes))
        }
        Remains::Kept { name, bytes } => format!(
            "Stopped {stopped}. Data and logs ({}) are kept in\n  {path}\n\
             To continue: `{} demo --keep {name}`",
            size(*bytes),
            program(),
        ),
        Remains::Stuck(error) => {
            format!("Stopped {stopped}.\nwarning: cannot remove {path}: {error}")
        }
    });
}

/// This program as a shell finds it: by its name once it is installed, otherwise by its path.
fn program() -> String {
    let Ok(own) = env::current_exe() else { return "coracle".to_owned() };
    let search = env::var_os("PATH").unwrap_or_default();
    let found = env::split_paths(&search).find_map(|dir| dir.join("coracle").canonicalize().ok());
    if found.as_ref() == Some(&own) {
        return "coracle".to_owned();
    }
    quoted(&own)
}

/// A path as one word for a shell.
fn quoted(path: &Path) -> String {
    let path = path.display().to_string();
    let is_plain = path.chars().all(|c| c.is_alphanumeric() || "/._-+".contains(c));
    if is_plain { path } else { format!("'{}'", path.replace('\'', r"'\''")) }
}
