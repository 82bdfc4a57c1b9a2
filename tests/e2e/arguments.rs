//! What holds for the arguments of all commands: `ps` shows no secret, and `-` names no file.

#![allow(clippy::unwrap_used, reason = "tests")]

use std::fs;
use std::net::TcpListener;
use std::process::{Command, Stdio};

use crate::common::{CORACLE, Cluster, Options, wait_until};

#[test]
fn a_tool_that_has_connected_shows_no_secret() {
    let dir = tempfile::tempdir().unwrap();
    for line in [
        "cli -u HOST -a canary PING",
        "cli -u HOST --pass=canary ACL SETUSER ann >canary",
        "ctl config set requirepass canary --endpoints redis://:canary@HOST",
        "load --url=redis://ann:canary@HOST",
        "export dump.rdb -u redis://canary@HOST",
        "import --from redis://:canary@HOST --dry-run",
    ] {
        // It never answers, so the tool waits.
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let line = line.replace("HOST", &listener.local_addr().unwrap().to_string());
        let mut command = Command::new(CORACLE);
        command.env_clear().current_dir(dir.path()).args(line.split(' ')).stderr(Stdio::null());
        let (mut child, mut connection) = (command.spawn().unwrap(), None);
        wait_until(&line, || {
            connection = listener.accept().ok();
            connection.is_some()
        });
        let shown = fs::read_to_string(format!("/proc/{}/cmdline", child.id())).unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(shown.contains('*') && !shown.contains("canary"), "{shown}");
        assert_eq!(shown.split('\0').nth(1), line.split(' ').next());
    }
}

#[test]
fn a_node_takes_its_password_and_shows_stars() {
    let mut cluster = Cluster::prepare(&Options::single());
    let node = &mut cluster.nodes[0];
    node.set("--requirepass", "canary");
    node.start();
    let mut ping = Command::new(CORACLE);
    ping.env_clear().args(["cli", "-u", &node.endpoint(), "-a", "canary", "PING"]);
    wait_until("it takes the password", || ping.output().unwrap().status.success());
    let shown = fs::read_to_string(format!("/proc/{}/cmdline", node.pid())).unwrap();
    assert!(shown.contains("******") && !shown.contains("canary"), "{shown}");
}

#[test]
fn a_dash_is_a_stream_or_refused() {
    let (dir, cluster) = (tempfile::tempdir().unwrap(), Cluster::start(&Options::single()));
    let run = |line: &str| {
        let mut command = Command::new(CORACLE);
        command.env_clear().env("CORACLE_ENDPOINTS", cluster.nodes[0].endpoint());
        command.current_dir(dir.path()).args(line.split(' ')).output().unwrap()
    };
    for line in [
        "import -",
        "import - --from redis://HOST",
        "import --from redis://HOST --follow --spool -",
        "export dump.rdb --temp-dir -",
        "backup create saved --from-data -",
        "cert ca --dir -",
        "cert client -",
        "man --dir -",
        "ctl wal dump -",
        "cli --requirepass-file - PING",
        "demo --load 1 --json -",
        "node check-config --config -",
        "node check-config --data-dir -",
    ] {
        let output = run(&line.replace("HOST", &cluster.nodes[0].endpoint()));
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(2) && error.contains("standard"), "{line}: {error}");
    }
    assert!(run("ctl acl export -").stdout.starts_with(b"user default "));
    assert_eq!(dir.path().read_dir().unwrap().count(), 0);
}
