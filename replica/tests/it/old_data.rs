//! Directories that released versions have written, in `tests/fixtures`.
//!
//! To add one, run these tests at the commit of the release, with `REPLICA_FIXTURE` set to the
//! absolute path of the new archive.

use std::fs;
use std::path::Path;
use std::process::Command;

use coracle_replica::Options;

use crate::common::{Cluster, until};

fn adjust(options: &mut Options) {
    options.segment_bytes = 64 << 10;
}

/// The commands in the directory.
fn commands() -> Vec<String> {
    (0..150).map(|number| format!("{number:04}{}", "-".repeat(996))).collect()
}

fn tar(flags: &str, archive: &Path, dir: &Path, names: &[&str]) {
    let mut command = Command::new("tar");
    command.args([flags.as_ref(), archive, "-C".as_ref(), dir]).args(names);
    assert!(command.status().unwrap().success(), "{command:?}");
}

/// Checks the stopped member 1, also after a new command and another start.
fn open(mut cluster: Cluster) {
    let mut wanted = commands();
    for _ in 0..2 {
        cluster.start(1);
        assert!(cluster.lines(1) == wanted);
        assert_eq!(cluster.at(1).read(|journal| journal.snapshots_read), Ok(1));
        assert_eq!(cluster.ids(1), [1]);
        wanted.push("new".to_owned());
        assert_eq!(cluster.at(1).replicate("new"), Ok(wanted.len()));
        cluster.stop(1);
    }
}

#[test]
fn directories_of_releases_are_opened() {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures");
    let archives: Vec<_> = fs::read_dir(fixtures).unwrap().map(|it| it.unwrap().path()).collect();
    assert!(!archives.is_empty(), "nothing to open");
    for archive in archives {
        let cluster = Cluster::plan(1, adjust);
        fs::create_dir(&cluster.options[&1].dir).unwrap();
        tar("-xzf", &archive, &cluster.options[&1].dir, &[]);
        open(cluster);
    }
}

/// It has a snapshot, and after that commands and changes of members in the log.
#[test]
fn a_directory_of_this_version_is_opened() {
    let mut cluster = Cluster::plan(1, adjust);
    for (commands, snapshot_bytes) in commands().chunks(100).zip([50_000, 1 << 30]) {
        cluster.running.remove(&1).map(|replica| replica.shutdown()).transpose().unwrap();
        cluster.options.get_mut(&1).unwrap().snapshot_log_bytes_min = snapshot_bytes;
        cluster.start(1);
        cluster.await_vote(1);
        for command in commands {
            cluster.at(1).replicate(command).unwrap();
        }
        until("there is a snapshot", || cluster.status(1).snapshot_index > 0);
    }
    cluster.add(2, 1);
    cluster.at(1).remove_member(2).unwrap();
    cluster.running.remove(&2);
    assert!(cluster.status(1).snapshot_index < 150, "the last commands are only in the log");
    cluster.stop(1);
    if let Some(archive) = std::env::var_os("REPLICA_FIXTURE") {
        tar("-czf", archive.as_ref(), &cluster.options[&1].dir, &["--numeric-owner", "."]);
    }
    open(cluster);
}
