//! Tools as process 1, and outside of the nodes' network.

use std::fs;
use std::process::Command;

use super::{can, check, command, single};
use crate::common::process::Process;
use crate::common::{CORACLE, wait_until};

fn coracle(line: &str) -> Command {
    let mut command = Command::new(CORACLE);
    command.env_clear().args(line.split_whitespace());
    command
}

#[test]
fn sigterm_ends_a_tool_that_is_process_1() {
    const AS_FIRST: &str = "unshare --pid --fork --kill-child";
    if !can("sigterm_ends_a_tool_that_is_process_1", &format!("{AS_FIRST} true")) {
        return;
    }
    let mut cluster = single();
    cluster.nodes[0].start();
    cluster.nodes[0].log_with("ready: ");
    for (line, sign) in [
        ("backup create backups --every 1m", "backup 1"),
        ("cli subscribe news", "news"),
        ("ctl status --watch", "node up"),
        ("demo --nodes 1 --groups 4", "coracle cli"),
    ] {
        let mut tool = command(AS_FIRST);
        tool.arg(CORACLE).args(line.split(' ')).current_dir(cluster.dir());
        tool.env("CORACLE_ENDPOINTS", cluster.nodes[0].endpoint()).env("TMPDIR", cluster.dir());
        let mut tool = Process::start(&mut tool, &cluster.dir().join("tool.log"));
        wait_until(line, || tool.output().contains(sign));
        assert_eq!(tool.terminate_child().code(), Some(143), "{line}");
    }
}

/// Nothing listens at the node's `host`, and each connection to its port meets one of two cores.
#[test]
fn tools_work_through_a_published_port() {
    let mut cluster = single();
    let password = cluster.dir().join("password");
    let node = &mut cluster.nodes[0];
    for (flag, value) in
        [("--host", "127.0.0.3"), ("--core-count", "2"), ("--requirepass", "s3cret")]
    {
        node.set(flag, value);
    }
    node.start();
    node.log_with("ready: ");
    let line = format!("ctl -u redis://s3cret@{} status --wait --timeout 30", node.endpoint());
    check(&mut coracle(&line), 0, "1 of 1 node up, 2 shards, 0 moving, 0 unhealthy");

    let cli = |flags: &str| coracle(&format!("cli -p {} {flags} echo hello", node.ports.plain));
    check(&mut cli("-a s3cret --no-auth-warning -t 9.5 -n 1 -2 -4 -e"), 0, "hello");
    check(cli("--user default --pass s3cret").env("CORACLE_REQUIREPASS", "other"), 0, "hello");
    check(cli("").env("REDISCLI_AUTH", "s3cret"), 0, "hello");
    fs::write(&password, "s3cret\r\n").expect("write");
    check(cli("--askpass").stdin(fs::File::open(password).expect("open")), 0, "hello");
    assert!(!check(&mut cli("-a -guess"), 1, "WRONGPASS").contains("guess"));
    check(&mut cli("-s /run/redis.sock"), 2, "connect with -h and -p");
}
