//! A real file system fails under a node, on both back ends, with and without the page cache.

use std::fs::{self, File};
use std::process::Command;

use coracle_control::{Change, Grouping};

use super::{can, check, command};
use crate::common::ledger::{self, Ledger, Writers};
use crate::common::{Cluster, Node, Options, wait_until};

/// `EXT4_IOC_SHUTDOWN` without a flush: from then on writes and syncs fail, and all that was not
/// synced is lost, as with the power. It must never reach the file system above the mount point.
const SHUT_DOWN: &str = "import fcntl, os, struct, sys
assert os.path.ismount(sys.argv[1])
fcntl.ioctl(os.open(sys.argv[1], os.O_RDONLY), 0x8004587D, struct.pack('I', 2))";

/// Unmounted when dropped.
pub(crate) struct Mount(pub(super) String);

impl Drop for Mount {
    fn drop(&mut self) {
        let _ = command("umount -l").arg(&self.0).output();
    }
}

/// Makes a folder with a new file system; `None` if this machine does not allow that.
pub(crate) fn mount_new(test: &str, dir: &str) -> Option<Mount> {
    fs::create_dir(dir).expect("create a folder");
    File::create(format!("{dir}.ext4")).and_then(|it| it.set_len(1 << 30)).expect("a sparse file");
    let lines = ["mkfs.ext4 -q @.ext4", "mount -o loop @.ext4 @"];
    lines.iter().all(|line| can(test, &line.replace('@', dir))).then(|| Mount(dir.to_owned()))
}

pub(crate) fn cut_power(dir: &str) {
    check(Command::new("python3").args(["-c", SHUT_DOWN, dir]), 0, "");
}

/// On a copy, because the namespaces of other tests may keep the failed one mounted.
pub(crate) fn mount_again(dir: &str) {
    let copy = "cp --sparse=always @.ext4 @.copy";
    for line in ["umount -l @", copy, "mv @.copy @.ext4", "mount -o loop @.ext4 @"] {
        check(&mut command(&line.replace('@', dir)), 0, "");
    }
}

/// When the power of all three nodes fails during a split.
#[derive(Clone, Copy, PartialEq)]
enum Moment {
    Asked,
    /// On the first node.
    Applied,
    /// The new groups have taken writes, and no checkpoint holds them.
    Unsaved,
}

/// Returns the cluster after its next start, with what it has acknowledged before.
fn cut_power_in_split(test: &str, moment: Moment, bug: &str) -> Option<(Cluster, Ledger, Mount)> {
    let mut cluster = Cluster::prepare(&Options { groups: 0, ..Options::default() });
    let dir = cluster.dir().join("disk").display().to_string();
    let mount = mount_new(test, &dir)?;
    let failpoints = if moment == Moment::Unsaved { "snap_tmp_written=pause" } else { "" };
    for node in &mut cluster.nodes {
        node.set("--data-dir", &format!("{dir}/{}", node.id));
        node.start_with(&[("FAILPOINTS", failpoints)]);
    }
    cluster.wait_until_ready();
    cluster.wait_until_balanced();
    let writers = Writers::start(&cluster, &Cluster::keys("k", 16));
    (0..5).for_each(|_| writers.wait_for_writes());
    cluster.change(&Change::Split);
    if moment != Moment::Asked {
        let has_split = |node: &Node| node.log().contains("split into shards");
        wait_until("a node splits", || cluster.nodes.iter().any(has_split));
    }
    if moment == Moment::Unsaved {
        (0..5).for_each(|_| writers.wait_for_writes());
    }
    cut_power(&dir);
    cluster.nodes.iter_mut().for_each(Node::kill);
    let acknowledged = writers.finish();
    mount_again(&dir);
    cluster.nodes.iter_mut().for_each(|node| node.start_with(&[("PLANTED_BUG", bug)]));
    cluster.wait_until_ready();
    assert_eq!(cluster.settle().grouping, Grouping::Split);
    Some((cluster, acknowledged, mount))
}

#[test]
fn a_split_survives_power_cuts() {
    for moment in [Moment::Asked, Moment::Applied, Moment::Unsaved] {
        let cut = cut_power_in_split("a_split_survives_power_cuts", moment, "");
        let Some((mut cluster, acknowledged, _mount)) = cut else { return };
        ledger::check(&mut cluster, &acknowledged);
    }
}

#[test]
fn a_power_cut_finds_a_planted_bug_of_the_split() {
    const TEST: &str = "a_power_cut_finds_a_planted_bug_of_the_split";
    let cut = cut_power_in_split(TEST, Moment::Unsaved, "repeated-split-forgets");
    let Some((cluster, acknowledged, _mount)) = cut else { return };
    assert!(acknowledged.iter().any(|(key, it)| ledger::read(&cluster, 0, key) < it.acked));
}

#[test]
fn a_failed_sync_is_never_acknowledged() {
    const TEST: &str = "a_failed_sync_is_never_acknowledged";
    let mut cluster = Cluster::prepare(&Options::single());
    let dir = cluster.nodes[0].data_dir.display().to_string();
    let Some(_mount) = mount_new(TEST, &dir) else { return };
    let mut acknowledged = Ledger::new();
    for (io, direct) in
        [("epoll", "false"), ("epoll", "true"), ("uring", "false"), ("uring", "true")]
    {
        cluster.nodes[0].set("--io", io);
        cluster.nodes[0].set("--wal-direct-io", direct);
        cluster.nodes[0].start();
        cluster.wait_until_ready();
        let writers = Writers::start(&cluster, &Cluster::keys(&format!("{io}-{direct}"), 8));
        (0..5).for_each(|_| writers.wait_for_writes());
        cut_power(&dir);
        assert_eq!(cluster.nodes[0].wait_for_exit().code(), Some(4), "{io}, direct: {direct}");
        acknowledged.extend(writers.finish());
        mount_again(&dir);
    }
    cluster.nodes[0].start();
    cluster.wait_until_ready();
    ledger::check(&mut cluster, &acknowledged);
}
