//! A real file system fails under a node, on both back ends, with and without the page cache.

use std::fs::{self, File};
use std::process::Command;

use super::{can, check, command};
use crate::common::ledger::{self, Writers};
use crate::common::{Cluster, Options};

/// `EXT4_IOC_SHUTDOWN` without a flush: from then on writes and syncs fail, and all that was not
/// synced is lost, as with the power. It must never reach the file system above the mount point.
const SHUT_DOWN: &str = "import fcntl, os, struct, sys
assert os.path.ismount(sys.argv[1])
fcntl.ioctl(os.open(sys.argv[1], os.O_RDONLY), 0x8004587D, struct.pack('I', 2))";

/// Unmounted when dropped.
pub(super) struct Mount(pub(super) String);

impl Drop for Mount {
    fn drop(&mut self) {
        let _ = command("umount -l").arg(&self.0).output();
    }
}

#[test]
fn a_failed_sync_is_never_acknowledged() {
    const TEST: &str = "a_failed_sync_is_never_acknowledged";
    let mut cluster = Cluster::prepare(&Options::single());
    let dir = cluster.nodes[0].data_dir.display().to_string();
    fs::create_dir(&dir).expect("create a folder");
    File::create(format!("{dir}.ext4")).and_then(|it| it.set_len(1 << 30)).expect("a sparse file");
    let mount = format!("mount -o loop {dir}.ext4 {dir}");
    if !can(TEST, &format!("mkfs.ext4 -q {dir}.ext4")) || !can(TEST, &mount) {
        return;
    }
    let (_mount, mut acknowledged) = (Mount(dir.clone()), ledger::Ledger::new());
    for (io, direct) in
        [("epoll", "false"), ("epoll", "true"), ("uring", "false"), ("uring", "true")]
    {
        cluster.nodes[0].set("--io", io);
        cluster.nodes[0].set("--wal-direct-io", direct);
        cluster.nodes[0].start();
        cluster.wait_until_ready();
        let writers = Writers::start(&cluster, &Cluster::keys(&format!("{io}-{direct}"), 8));
        (0..5).for_each(|_| writers.wait_for_writes());
        check(Command::new("python3").args(["-c", SHUT_DOWN, &dir]), 0, "");
        assert_eq!(cluster.nodes[0].wait_for_exit().code(), Some(4), "{io}, direct: {direct}");
        acknowledged.extend(writers.finish());
        // On a copy, because the namespaces of other tests may keep the failed one mounted.
        for line in ["umount -l @", "cp --sparse=always @.ext4 @.copy", "mv @.copy @.ext4"] {
            check(&mut command(&line.replace('@', &dir)), 0, "");
        }
        check(&mut command(&mount), 0, "");
    }
    cluster.nodes[0].start();
    cluster.wait_until_ready();
    ledger::check(&mut cluster, &acknowledged);
}
