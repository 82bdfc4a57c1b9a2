//! `coracle import` and `coracle export`, with dumps that real servers write and load.

#![allow(clippy::unwrap_used, reason = "tests")]

mod bad_input;
mod complete;
mod data;
mod export;
mod fields_and_functions;
mod follow;
mod from;
mod later_writes;
mod page;
mod producers;
mod room;
mod round_trip;
pub(crate) mod server;
mod tls;

use std::path::Path;
use std::process::{Command, Output};

use serde_json::Value as Json;
use tempfile::TempDir;

use crate::common::{CORACLE, Cluster, Options};

fn scratch() -> TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("make a directory")
}

fn one_node() -> Cluster {
    Cluster::start(&Options { groups: 2, ..Options::single() })
}

/// Runs `coracle` in `dir`, which also takes its temporary files. Without a cluster, its endpoint
/// is the port of a node that does not run.
fn coracle(dir: &Path, cluster: Option<&Cluster>, line: &str) -> Output {
    let absent = Cluster::prepare(&Options::single());
    let mut command = Command::new(CORACLE);
    command.env_clear().env("TMPDIR", dir).current_dir(dir).args(line.split_whitespace());
    command.env("CORACLE_ENDPOINTS", cluster.unwrap_or(&absent).nodes[0].endpoint());
    command.output().expect("run coracle")
}

/// What it has printed on both streams, on one line.
fn printed(output: &Output) -> String {
    let both = [&output.stdout[..], &output.stderr].concat();
    String::from_utf8_lossy(&both).split_whitespace().collect::<Vec<_>>().join(" ")
}

/// The result of a command with `-o json` that must succeed.
#[track_caller]
fn json(output: &Output) -> Json {
    assert!(output.status.success(), "{}", printed(output));
    serde_json::from_slice(&output.stdout).expect("one JSON value")
}

#[track_caller]
fn assert_refused(output: &Output, want: &str) {
    let text = printed(output);
    assert!(matches!(output.status.code(), Some(1..=3)), "{want}: {}: {text}", output.status);
    assert!(text.contains(want), "{want}: {text}");
}

fn files_in(dir: &Path) -> Vec<String> {
    let entries = dir.read_dir().expect("list a directory").flatten();
    let mut names: Vec<_> = entries.map(|it| it.file_name().display().to_string()).collect();
    names.sort();
    names
}
