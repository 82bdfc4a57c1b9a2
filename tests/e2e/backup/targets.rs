//! Targets and clusters that are not as they should be.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::thread;

use rustix::process::{Pid, Signal, kill_process};

use super::{assert_fails, command, contents, endpoints, json, run, scratch, single, write_values};
use crate::common::mount::Tmpfs;
use crate::common::stored::flip;
use crate::common::{Cluster, Options, wait_until};

fn objects(target: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(target.join("data")).into_iter().flatten();
    let mut paths: Vec<_> = files.map(|it| it.expect("an object").path()).collect();
    paths.sort();
    paths
}

#[test]
fn a_damaged_backup_changes_nothing_and_is_replaced() {
    let (dir, cluster, empty) = (scratch(), single(2), single(1));
    let target = dir.path();
    write_values(&cluster, 0..100);
    json(&cluster, target, "backup create TARGET");
    let values = objects(target).pop().expect("the records");
    flip(&values, 400_000);
    assert_fails(&run(&empty, target, "restore TARGET"), 3, "fails its checksum");
    assert_fails(&run(&empty, target, "backup verify TARGET"), 3, "fails its checksum");
    fs::write(&values, "cut").expect("write");
    assert_fails(&run(&empty, target, "restore TARGET"), 3, "it has 3 bytes");
    assert!(contents(&empty).is_empty());

    assert_fails(&run(&cluster, target, "backup create TARGET"), 0, "making a full backup");
    let all = run(&empty, target, "backup verify TARGET --all");
    let table = String::from_utf8_lossy(&all.stdout);
    assert!(
        table.contains("damaged") && table.contains("intact") && !all.status.success(),
        "{table}"
    );
    assert_eq!(json(&empty, target, "restore TARGET")["keys"], 100);
}

#[test]
fn a_new_backup_does_not_build_on_damaged_values() {
    let (dir, cluster) = (scratch(), single(2));
    let target = dir.path();
    write_values(&cluster, 0..100);
    json(&cluster, target, "backup create TARGET");
    flip(&objects(target).pop().expect("the records"), 200_000);
    assert_fails(&run(&cluster, target, "backup create TARGET --keep 1"), 0, "a full backup");
    assert_eq!(json(&cluster, target, "backup verify TARGET --all")["backups"][0]["keys"], 100);
}

#[test]
fn a_second_writer_is_refused_and_a_killed_one_leaves_nothing() {
    let (dir, cluster) = (scratch(), single(2));
    let target = dir.path();
    write_values(&cluster, 0..300);
    json(&cluster, target, "backup create TARGET");
    let before = objects(target);
    // It stores the whole buckets, and then takes long over what changes meanwhile.
    let mut slow =
        command(&endpoints(&cluster), target, "backup create TARGET --full --rate 600KiB");
    let mut slow = slow.stdout(Stdio::null()).spawn().expect("start coracle");
    thread::scope(|scope| {
        // A busy machine may need longer for these writes than the backup for its end.
        let stopper = scope.spawn(|| {
            wait_until("it has stored an object", || objects(target).len() > before.len());
            kill_process(Pid::from_child(&slow), Signal::STOP).expect("it runs");
        });
        while !stopper.is_finished() {
            write_values(&cluster, 0..300);
        }
    });
    let second = run(&cluster, target, "backup create TARGET");
    slow.kill().expect("kill");
    slow.wait().expect("it ends");
    assert_fails(&second, 1, "another");
    let left: Vec<_> = objects(target).into_iter().filter(|it| !before.contains(it)).collect();
    assert_eq!(json(&cluster, target, "backup verify TARGET --all")["backups"][0]["keys"], 300);
    assert_eq!(json(&cluster, target, "backup create TARGET")["number"], 2);
    assert!(!left.iter().any(|path| path.exists()), "{left:?}");
}

#[test]
fn a_full_target_keeps_its_backups() {
    let dir = scratch();
    let Some(_mount) = Tmpfs::mount("a_full_target_keeps_its_backups", dir.path(), 1 << 20) else {
        return;
    };
    let (target, cluster) = (dir.path(), single(2));
    write_values(&cluster, 0..100);
    json(&cluster, target, "backup create TARGET");
    let before = objects(target);
    write_values(&cluster, 0..300);
    assert_fails(&run(&cluster, target, "backup create TARGET --keep 1"), 1, "No space left");
    assert_eq!(objects(target), before);
    assert_eq!(json(&cluster, target, "backup verify TARGET")["backups"][0]["keys"], 100);
}

#[test]
fn keeping_fewer_backups_makes_room_in_a_full_target() {
    let dir = scratch();
    let Some(_mount) = Tmpfs::mount("keeping_fewer_backups_makes_room", dir.path(), 1 << 20) else {
        return;
    };
    let (target, cluster) = (dir.path(), single(2));
    write_values(&cluster, 0..100);
    (0..2).for_each(|_| drop(json(&cluster, target, "backup create TARGET --full")));
    assert_fails(&run(&cluster, target, "backup create TARGET --full --keep 2"), 1, "--keep");
    assert_eq!(json(&cluster, target, "backup create TARGET --full --keep 1")["pruned"], 2);
}

#[test]
fn mistakes_are_explained() {
    let (dir, secret) = (scratch(), scratch());
    let (target, password) = (dir.path().join("new"), secret.path().join("password"));
    fs::write(&password, "a long and right password\n").expect("write");
    fs::set_permissions(&password, fs::Permissions::from_mode(0o600)).expect("chmod");
    let flags = vec!["--requirepass-file".to_owned(), password.display().to_string()];
    let mut cluster = Cluster::prepare(&Options { flags, ..Options::single() });
    assert_fails(&run(&cluster, &target, "backup create TARGET"), 3, "cannot reach");
    cluster.nodes[0].start();
    wait_until("it listens", || {
        run(&cluster, &target, "backup create TARGET").status.code() != Some(3)
    });
    for (line, status, part) in [
        ("backup create TARGET", 1, "--requirepass-file"),
        ("backup create TARGET --keep 0", 2, "always kept"),
        ("backup create TARGET --every 60", 2, "with a unit"),
        ("backup list TARGET", 1, "backup"),
        ("restore TARGET --at noon", 2, "write a time"),
        ("restore TARGET --replace", 2, "--match"),
        ("backup create TARGET --db 16", 2, "0 to 15"),
        ("backup create -", 2, "through a pipe"),
        ("backup create - --from-data TARGET", 2, "through a pipe"),
        ("backup create TARGET --from-data -", 2, "names no file"),
        ("backup list -", 2, "through a pipe"),
        ("backup verify -", 2, "through a pipe"),
        ("restore -", 2, "through a pipe"),
        ("export TARGET --backup -", 2, "through a pipe"),
    ] {
        assert_fails(&run(&cluster, &target, line), status, part);
        assert!(!target.exists(), "{line}");
    }
    let line = format!("backup create TARGET --requirepass-file {}", password.display());
    assert_eq!(json(&cluster, &target, &line)["keys"], 0);
    assert_fails(
        &run(&cluster, &target, "restore TARGET --at 2001-01-01"),
        1,
        "the oldest is from",
    );
}
