//! A change that was answered holds on a node that has missed it
//! (`docs/failures.md`, "Nodes that miss a change").

use std::process::Command;
use std::sync::atomic::Ordering;
use std::thread::sleep;
use std::time::{Duration, Instant};

use coracle_engine::FeatureLevel;
use tempfile::NamedTempFile;

use crate::common::client::{Client, words};
use crate::common::process::succeed;
use crate::common::{CORACLE, Cluster, Node, Options, wait_until};
use crate::sentinel::relay_links;

/// The index of the node that misses the changes.
const LAST: usize = 2;

fn prepare(options: Options) -> (Cluster, NamedTempFile) {
    let (options, secret) = options.with_peer_secret();
    (Cluster::prepare(&options), secret)
}

fn start(cluster: &mut Cluster) {
    cluster.nodes.iter_mut().for_each(Node::start);
    cluster.wait_until_ready();
    for node in &cluster.nodes {
        wait_until("leases count", || node.configuration().level == FeatureLevel::NEWEST);
    }
}

fn is_outage(reply: &str) -> bool {
    ["TRYAGAIN", "CLUSTERDOWN", "UNCERTAIN"].iter().any(|code| reply.starts_with(code))
}

/// Sends a command again while leaders change.
#[track_caller]
fn expect(client: &mut Client, args: &[&str], want: &str) {
    let mut reply = String::new();
    wait_until(args[0], || {
        reply = words(&client.call(args).expect("a reply"));
        !is_outage(&reply)
    });
    assert_eq!(reply, want, "{args:?}");
}

#[track_caller]
fn change(client: &mut Client, line: &str) {
    expect(client, &line.split(' ').collect::<Vec<_>>(), "OK");
}

fn load(client: &mut Client, version: &str) {
    let source = format!(
        "#!lua name=app\nredis.register_function{{function_name = 'version', \
         flags = {{'no-writes'}}, callback = function() return '{version}' end}}"
    );
    expect(client, &["FUNCTION", "LOAD", "REPLACE", &source], "app");
}

fn send(client: &mut Client, line: &str) {
    client.send_raw(format!("{line}\r\n").as_bytes()).expect("send");
}

/// A connection that has got the replies to `lines`.
fn client_after(node: &Node, lines: &[&str]) -> Client {
    let mut client = node.client();
    for line in lines {
        wait_until(line, || !is_outage(&words(&client.run(line))));
    }
    client
}

/// Changes everything while node [`LAST`] is `away`, and sends it commands before it is `back`.
fn check_return(cluster: &Cluster, away: impl FnOnce(), back: impl FnOnce()) {
    let (operator, node) = (&mut cluster.nodes[0].client(), &cluster.nodes[LAST]);
    change(operator, "ACL SETUSER shop on >pw ~* &* +@all");
    change(operator, "ACL SETUSER ann on resetpass >old +ping");
    change(operator, "CONFIG SET slowlog-max-len 1");
    load(operator, "old");
    let mut deleted = [&[][..], &[], &["SUBSCRIBE news"], &["MONITOR"]]
        .map(|lines| client_after(node, &[&["AUTH shop pw"], lines].concat()));
    send(&mut deleted[1], "BLPOP jobs 0");
    wait_until("it blocks", || node.client().info::<u64>("blocked_clients") == 1);
    let mut callers = [
        (&[][..], "FCALL_RO version 0", "new"),
        (&["MULTI", "FCALL_RO version 0"], "EXEC", "new"),
        (&[], "CONFIG GET slowlog-max-len", "slowlog-max-len 2"),
    ]
    .map(|(before, line, want)| (client_after(node, before), line, want));
    let [mut writer, mut login] = [(); 2].map(|()| client_after(node, &["PING"]));

    away();
    expect(operator, &["ACL", "DELUSER", "shop"], "1");
    change(operator, "ACL SETUSER ann resetpass >new");
    change(operator, "CONFIG SET slowlog-max-len 2");
    load(operator, "new");
    change(operator, "SET key secret");
    operator.run("PUBLISH news secret");
    expect(operator, &["RPUSH", "jobs", "secret"], "1");
    change(operator, "CLIENT PAUSE 600000 WRITE");
    send(&mut deleted[0], "GET key");
    send(&mut writer, "SET key paused");
    send(&mut login, "AUTH ann old");
    callers.iter_mut().for_each(|(client, line, _)| send(client, line));
    back();

    for mut client in deleted {
        let got = String::from_utf8(client.read_to_close().unwrap_or_default()).expect("text");
        assert!(!got.contains("secret"), "{got}");
    }
    for (mut client, line, want) in callers {
        let got = words(&client.reply().expect("a reply"));
        assert!(got == want || is_outage(&got), "{line}: {got}");
    }
    if login.reply().is_ok_and(|reply| words(&reply) == "OK") {
        assert!(login.read_to_close().is_ok(), "its login was provisional");
    }
    let reader = &mut node.client();
    expect(reader, &["FCALL_RO", "version", "0"], "new");
    expect(reader, &["GET", "key"], "secret");
    expect(reader, &["LPOS", "jobs", "secret"], "0");
    assert_eq!(reader.info::<String>("paused_actions"), "write");
    change(operator, "CLIENT UNPAUSE");
    let got = words(&writer.reply().expect("a reply"));
    assert!(got == "OK" || is_outage(&got), "{got}");
    expect(operator, &["DEL", "jobs"], "1");
}

#[test]
fn a_node_that_has_hung_goes_by_all_changes() {
    let (mut cluster, _secret) = prepare(Options { cores: 2, ..Options::default() });
    start(&mut cluster);
    check_return(&cluster, || cluster.nodes[LAST].pause(), || cluster.nodes[LAST].resume());
}

#[test]
fn a_node_that_was_cut_off_goes_by_all_changes() {
    let (mut cluster, _secret) = prepare(Options::default());
    let is_broken = relay_links(&mut cluster, &[0, 1], &[LAST]);
    start(&mut cluster);
    let set = |is_on| is_broken.store(is_on, Ordering::SeqCst);
    check_return(&cluster, || set(true), || set(false));
}

#[test]
fn writes_that_a_cut_off_node_had_begun_do_not_finish_during_a_pause() {
    let (mut cluster, _secret) = prepare(Options::default());
    let is_broken = relay_links(&mut cluster, &[0, 1], &[LAST]);
    start(&mut cluster);
    let (operator, node) = (&mut cluster.nodes[0].client(), &cluster.nodes[LAST]);
    let lines = (0..12).flat_map(|n| [format!("SET k{n} 1"), format!("MSET a{n} 1 b{n} 1")]);
    let mut writers: Vec<_> = lines.map(|line| (client_after(node, &["PING"]), line)).collect();
    is_broken.store(true, Ordering::SeqCst);
    writers.iter_mut().for_each(|(client, line)| send(client, line));
    change(operator, "CLIENT PAUSE 600000 WRITE");
    is_broken.store(false, Ordering::SeqCst);
    expect(&mut node.client(), &["EXISTS", "k0"], "0");
    // On a slow machine some arrive after the end of the lease, and wait for the end of the pause.
    let end = Instant::now() + Duration::from_secs(5);
    for (client, line) in &mut writers {
        let left = end.saturating_duration_since(Instant::now());
        client.reply_within(left + Duration::from_millis(1));
        assert!(client.reply().ok().is_none_or(|it| is_outage(&words(&it))), "{line}");
    }
    expect(operator, &["DBSIZE"], "0");
    change(operator, "CLIENT UNPAUSE");
    expect(&mut node.client(), &["MSET", "a0", "2", "b0", "2"], "OK");
}

#[test]
fn five_nodes_go_by_all_changes_after_long_hangs() {
    let (mut cluster, _secret) = prepare(Options { nodes: 5, groups: 10, ..Options::default() });
    start(&mut cluster);
    for seconds in [0, 10, 60] {
        let back = || {
            sleep(Duration::from_secs(seconds));
            cluster.nodes[LAST].resume();
        };
        check_return(&cluster, || cluster.nodes[LAST].pause(), back);
    }
}

#[test]
fn five_nodes_refuse_to_confirm_a_change_while_two_may_serve_a_shard() {
    let (mut cluster, _secret) = prepare(Options { nodes: 5, groups: 10, ..Options::default() });
    start(&mut cluster);
    let voters = cluster.nodes[0].configuration().replicas(0).to_vec();
    let (silent, others): (Vec<_>, Vec<_>) =
        cluster.nodes.iter().partition(|node| voters[..2].contains(&node.id));
    silent.iter().for_each(|node| node.pause());
    let reply = words(&others[0].client().run("CLIENT PAUSE 600000 WRITE"));
    assert!(reply.starts_with("ERR the change is stored, but nodes that do not answer"), "{reply}");
    silent.iter().for_each(|node| node.resume());
    change(&mut others[0].client(), "CLIENT UNPAUSE");
}

#[test]
fn a_pause_holds_on_a_restarted_node_and_shows_in_the_status() {
    let (mut cluster, _secret) = prepare(Options::default());
    start(&mut cluster);
    let operator = &mut cluster.nodes[0].client();
    cluster.nodes[LAST].kill();
    change(operator, "CLIENT PAUSE 600000 WRITE");
    cluster.nodes[LAST].start();
    let mut writer = None;
    wait_until("it listens", || {
        writer = Client::connect(cluster.nodes[LAST].ports.plain).ok();
        writer.is_some()
    });
    let (mut writer, mut reader) = (writer.expect("it listens"), cluster.nodes[LAST].client());
    send(&mut writer, "PUBLISH news early");
    wait_until("it is held", || reader.info::<u64>("blocked_clients") == 1);
    assert_eq!(reader.info::<String>("paused_reason"), "client_pause");
    assert!((500_000..=601_000).contains(&reader.info::<u64>("paused_timeout_milliseconds")));

    let (mut status, endpoint) = (Command::new(CORACLE), cluster.nodes[0].endpoint());
    status.env_clear().env("CORACLE_ENDPOINTS", endpoint).args(["ctl", "status"]);
    assert!(succeed(&mut status).contains("paused: writes wait for"));
    change(operator, "CLIENT PAUSE 1 ALL");
    assert_eq!(reader.info::<String>("paused_actions"), "all");
    assert!(succeed(&mut status).contains("paused: all commands wait for"));
    let mut cli = Command::new(CORACLE);
    cli.env_clear().env("CORACLE_ENDPOINTS", cluster.nodes[1].endpoint());
    assert_eq!(succeed(cli.args(["cli", "CLIENT", "UNPAUSE"])).trim(), "ok");
    assert_eq!(words(&writer.reply().expect("a reply")), "0");
    assert_eq!(reader.info::<String>("paused_actions"), "none");
    assert!(!succeed(&mut status).contains("paused"));
}
