//! `MONITOR` shows the commands of all nodes, and holds up none.

use super::{replies, run, send, start, start_node};
use crate::common::client::{Client, words};
use crate::common::{Cluster, Options, wait_until};
use crate::users::secured::{Secured, admin, info, login};

fn monitor(mut client: Client) -> Client {
    assert_eq!(run(&mut client, "MONITOR"), "OK");
    client
}

/// The lines up to the one that ends with `last`, without times and addresses.
fn lines_until(monitor: &mut Client, last: &str) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    while lines.last().is_none_or(|line| !line.ends_with(last)) {
        let line = replies(monitor, 1);
        let [time, database, client, rest] = line.splitn(4, ' ').collect::<Vec<_>>()[..] else {
            panic!("{line}")
        };
        assert!(time.parse::<f64>().is_ok(), "{line}");
        let client = if client.starts_with("127.") { "ip]" } else { client };
        lines.push(format!("{database} {client} {rest}"));
    }
    lines
}

/// Finds the planted bug `hello-shows-password`.
#[test]
fn monitors_see_each_command_of_all_nodes_once_and_without_passwords() {
    let cluster = start(&[]);
    let mut monitors = Vec::new();
    for node in &cluster.nodes {
        monitors.push(monitor(cluster.nodes[monitors.len() / 2].client()));
        let client = &mut node.client();
        run(client, "AUTH canary; HELLO 2 AUTH ann canary; CONFIG GET port; GET; NOSUCH; SELECT 3");
        // Its undeclared keys make it run several times.
        let script = "redis.call('incr','a') redis.call('select',4) redis.call('get','b')";
        client.call(&["EVAL", script, "0"]).expect("a reply");
        client.call(&["SET", "k\"\\\r\n\x07é", &"v".repeat(3 << 20)]).expect("a reply");
        run(client, "PING");
        let want = [
            r#"[0 ip] "AUTH" "(redacted)""#,
            r#"[0 ip] "HELLO" "2" "AUTH" "(redacted)" "(redacted)""#,
            r#"[0 ip] "SELECT" "3""#,
            &format!(r#"[3 ip] "EVAL" "{script}" "0""#),
            r#"[3 lua] "incr" "a""#,
            r#"[3 lua] "select" "4""#,
            r#"[4 lua] "get" "b""#,
            &format!(
                r#"[3 ip] "SET" "k\"\\\r\n\a\xc3\xa9" "{:v<1024}... (3144704 more bytes)""#,
                ""
            ),
            r#"[3 ip] "PING""#,
        ];
        monitors.iter_mut().for_each(|it| assert_eq!(lines_until(it, "\"PING\""), want));
    }
    assert_eq!(run(&mut monitors[0], "RESET"), "RESET");
    assert_eq!(run(&mut monitors[0], "CLIENT LIST").matches("flags=O").count(), 2);
}

#[test]
fn a_stalled_monitor_delays_nobody_and_dropped_lines_are_counted() {
    let flags = vec!["--maxmemory=64mb".to_owned()];
    let mut cluster = Cluster::prepare(&Options { flags, cores: 1, ..Options::single() });
    start_node(&mut cluster.nodes[0]);
    cluster.wait_until_ready();
    let node = &cluster.nodes[0];
    let (mut stalled, mut reading) = (monitor(node.client()), monitor(node.client()));
    let client = &mut node.client();
    // Each byte takes four in a line, so that a burst overflows the buffer.
    let burst = vec![format!("PUBLISH c {}", "é".repeat(512)); 600].join("; ");
    wait_until("the stalled monitor is closed", || {
        assert_eq!(run(client, &burst), ["0"; 600].join("; "));
        let mut missing = 600_usize;
        while missing > 0 {
            let line = replies(&mut reading, 1);
            let dropped = line.split_once("\"(dropped)\" ").map(|(_, it)| it.trim_matches('"'));
            missing -= dropped.map_or(1, |count| count.parse().expect("a count"));
        }
        run(client, "CLIENT LIST").matches("flags=O").count() == 1
    });
    assert!(stalled.read_to_close().is_ok());
}

/// Finds the planted bug `revoked-user-keeps-watching`.
#[test]
fn a_monitor_needs_its_right_for_as_long_as_it_watches() {
    let mut secured = Secured::start(Options::single());
    let node = &mut secured.cluster.nodes[0];
    node.kill();
    start_node(node);
    wait_until("it is back", || info(node, "health") == "ok");
    let root = &mut admin(node);
    let users = "ACL SETUSER ann on >a +monitor; ACL SETUSER app on >a +@all -@admin";
    wait_until("they are stored", || run(root, users) == "OK; OK");
    let as_user = |name| login(node, name, "a").expect("it exists");
    assert!(run(&mut as_user("app"), "MONITOR").starts_with("NOPERM"));
    let (mut revoked, mut demoted) = (monitor(as_user("ann")), monitor(admin(node)));
    send(&mut demoted, "AUTH app a");
    run(root, "ACL SETUSER ann -monitor; ECHO canary");
    for client in [&mut revoked, &mut demoted] {
        while let Ok(line) = client.reply() {
            assert!(!words(&line).contains("canary"), "{line:?}");
        }
        assert!(client.read_to_close().is_ok());
    }
}
