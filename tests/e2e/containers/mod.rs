//! What a node and its tools meet in containers. No container engine runs: seccomp filters,
//! namespaces and limits are put on plain processes.

pub(crate) mod compose;
pub(crate) mod durability;
mod image;
mod limits;
mod tools;

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::common::{Cluster, Options, skip};

fn read(name: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(name)).expect(name)
}

fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    text.split_once(start).and_then(|(_, rest)| rest.split_once(end)).expect(start).0
}

fn scratch() -> tempfile::TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("temp dir")
}

/// A command from words that have no blanks.
fn command(line: &str) -> Command {
    let mut words = line.split_whitespace();
    let mut command = Command::new(words.next().expect("a program"));
    command.args(words).env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
    command
}

/// Whether a command succeeds here. If not, `test` is reported as skipped.
fn can(test: &str, line: &str) -> bool {
    let succeeds = command(line).output().is_ok_and(|output| output.status.success());
    if !succeeds {
        skip(test, &format!("`{line}` fails here"));
    }
    succeeds
}

/// Runs a command that must end with this status, and print `part`. Returns all that it prints.
#[track_caller]
fn check(command: &mut Command, status: i32, part: &str) -> String {
    let output = command.output().expect("run a program");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(
        output.status.code() == Some(status) && text.contains(part),
        "{command:?}: {}: {text}",
        output.status
    );
    text
}

/// One node without a table, whose ports have room for two cores.
fn single() -> Cluster {
    let mut cluster = Cluster::prepare(&Options { nodes: 0, cores: 3, ..Options::default() });
    cluster.add_node_without_table();
    cluster
}
