//! The admin port of real nodes, what they tell of their start, and the files in deploy/.

mod alerts;
mod console;
mod latency;
mod load;
pub(crate) mod prometheus;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use coracle_control::Change;
use coracle_engine::Reply;
use coracle_setup::fatal::Exit;
use prometheus::{prepare, wait_until_healthy};
use serde_json::Value;

use crate::common;
use crate::common::http::{connect, exchange, get, health, readiness};
use crate::common::{CORACLE, Cluster, Options, PATIENCE, wait_until};

/// The time that the admin port gives a connection (docs/metrics.md).
const CONNECTION_TIME_MAX: Duration = Duration::from_secs(5);

fn read(name: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(name)).expect(name)
}

fn start(options: &Options) -> (Cluster, Vec<u16>) {
    let (mut cluster, ports) = prepare(options);
    cluster.nodes.iter_mut().for_each(common::Node::start);
    wait_until_healthy(&ports);
    (cluster, ports)
}

/// Starts a node that joins. Returns its admin port.
fn add_spare(cluster: &mut Cluster) -> u16 {
    let (at, port) = (cluster.add_node(), cluster.free_ports().plain);
    cluster.nodes[at].set("--admin-port", &port.to_string());
    cluster.nodes[at].start();
    cluster.nodes[at].wait_for_configuration(2);
    port
}

fn scrape(port: u16) -> String {
    let response = get(port, "/metrics").expect("the admin port answers");
    assert_eq!(response.status, 200);
    assert!(response.head.contains("text/plain; version=0.0.4"), "{}", response.head);
    response.body
}

/// The sum of the series that `selector` names: a metric, or a metric with all its labels.
pub(crate) fn sum(port: u16, selector: &str) -> f64 {
    let text = scrape(port);
    let rests = text.lines().filter_map(|line| line.strip_prefix(selector));
    let values: Vec<f64> = rests
        .filter(|rest| rest.starts_with(['{', ' ']))
        .map(|rest| rest.rsplit(' ').next().and_then(|value| value.parse().ok()).expect(rest))
        .collect();
    assert!(!values.is_empty(), "no {selector} in {text}");
    values.iter().sum()
}

/// The help text and the names of the labels, by metric.
type Catalog = BTreeMap<String, (String, BTreeSet<String>)>;

/// The histogram that a series belongs to, if any.
fn histogram_of(name: &str) -> Option<&str> {
    let family = ["_bucket", "_sum", "_count"].into_iter().find_map(|end| name.strip_suffix(end));
    family.filter(|family| family.ends_with("_duration_seconds"))
}

fn served(text: &str) -> Catalog {
    let mut catalog = Catalog::new();
    for line in text.lines() {
        if let Some((name, help)) = line.strip_prefix("# HELP ").and_then(|it| it.split_once(' ')) {
            let kind = match name {
                _ if name.ends_with("_duration_seconds") => "histogram",
                _ if name.ends_with("_total") => "counter",
                _ => "gauge",
            };
            assert!(text.contains(&format!("# TYPE {name} {kind}\n")), "{name} is a {kind}");
            let before = catalog.insert(name.to_owned(), (help.to_owned(), BTreeSet::new()));
            assert_eq!(before, None, "{name} is served twice");
        } else if let Some((name, labels)) = line.split_once('{') {
            let names = labels.split(',').filter_map(|pair| Some(pair.split_once('=')?.0));
            let names = names.filter(|&label| label != "le").map(str::to_owned);
            catalog.get_mut(histogram_of(name).unwrap_or(name)).expect(line).1.extend(names);
        }
    }
    catalog
}

fn documented() -> Catalog {
    let page = read("docs/metrics.md");
    let (_, tables) = page.split_once("## All metrics").expect("the heading");
    let row = |line: &str| {
        let cells: Vec<_> = line.split('|').map(str::trim).collect();
        let ["", name, labels, help, ""] = cells[..] else { panic!("{line}") };
        let labels = labels.split('`').skip(1).step_by(2).map(str::to_owned).collect();
        (name.trim_matches('`').to_owned(), (help.to_owned(), labels))
    };
    tables.lines().filter(|line| line.starts_with("| `")).map(row).collect()
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty())
}

/// A query uses only metrics that are served, takes rates of counters and of nothing else, and its
/// `legend` names only labels that those metrics have.
fn check_query(query: &str, legend: &str, catalog: &Catalog) {
    let mut labels = BTreeSet::from(["job", "instance"]);
    let mut before = "";
    for word in words(query) {
        if word.starts_with("coracle_") || word.starts_with("process_") {
            let name = histogram_of(word).unwrap_or(word);
            let (_, own) = catalog.get(name).unwrap_or_else(|| panic!("{word} is not served"));
            let is_counter = word.ends_with("_total") || name != word;
            assert_eq!(matches!(before, "rate" | "increase"), is_counter, "{query}");
            labels.extend(word.ends_with("_bucket").then_some("le"));
            labels.extend(own.iter().map(String::as_str));
        }
        before = word;
    }
    let grouped = query.split("by (").skip(1).filter_map(|rest| rest.split(')').next());
    let shown = legend.split("{{").skip(1).filter_map(|rest| rest.split("}}").next());
    for label in grouped.chain(shown).flat_map(words) {
        assert!(labels.contains(label), "there is no label {label} in {query}");
    }
}

#[test]
fn docs_dashboard_and_alerts_fit_what_is_served() {
    let flags = vec!["--zone=a".to_owned()];
    let (_cluster, ports) = start(&Options { nodes: 2, flags, ..Options::default() });
    // Some series appear a little after the start.
    wait_until("every metric has a series", || {
        let text = scrape(ports[0]);
        served(&text).keys().all(|name| text.contains(&format!("\n{name}")))
    });
    let (catalog, page) = (served(&scrape(ports[0])), documented());
    for name in catalog.keys().chain(page.keys()) {
        assert_eq!(catalog.get(name), page.get(name), "{name}: served, and in docs/metrics.md");
    }

    let dashboard: Value =
        serde_json::from_str(&read("deploy/grafana-dashboard.json")).expect("JSON");
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let panels = list(&dashboard["panels"]);
    let targets: Vec<_> = panels.iter().flat_map(|panel| list(&panel["targets"])).collect();
    assert!(targets.len() >= 20, "only {} queries were found", targets.len());
    for target in targets {
        let legend = target["legendFormat"].as_str().unwrap_or_default();
        check_query(target["expr"].as_str().expect("a query"), legend, &catalog);
    }
    for variable in list(&dashboard["templating"]["list"]) {
        check_query(variable["query"].as_str().expect("a query"), "", &catalog);
    }

    let alerts = read("deploy/alerts.yml");
    let queries: Vec<_> =
        alerts.lines().filter_map(|it| it.trim().strip_prefix("expr: ")).collect();
    assert_eq!(queries.len(), alerts.matches("- alert: ").count());
    queries.iter().for_each(|query| check_query(query, "", &catalog));
}

#[test]
fn each_core_gets_as_many_connections_of_the_plain_port() {
    let (cluster, ports) = start(&Options { cores: 3, ..Options::single() });
    let mut clients = Vec::from_iter((0..60).map(|_| cluster.nodes[0].client()));
    clients.iter_mut().for_each(|client| assert_eq!(client.run("SET a 1"), Reply::OK));
    for metric in [0, 1, 2].map(|core| format!("coracle_clients{{core=\"{core}\"}}")) {
        wait_until(&format!("{metric} is 20"), || sum(ports[0], &metric) == 20.0);
    }
}

#[test]
fn metrics_count_what_clients_do() {
    let (cluster, ports) = start(&Options { cores: 2, ..Options::single() });
    let (port, mut client) = (ports[0], cluster.nodes[0].client());
    for key in Cluster::keys("key", 20) {
        assert!(!matches!(client.run(&format!("SET {key} value EX 1000")), Reply::Error(_)));
    }
    (0..5).for_each(|_| drop(client.run("GET key:0")));
    for (metric, want) in [
        ("coracle_keys_led", 20.0),
        ("coracle_keys_expiring", 20.0),
        ("coracle_clients", 1.0),
        ("coracle_replicas_leading{core=\"1\"}", 2.0),
        ("coracle_shards", 4.0),
        ("coracle_healthy", 1.0),
    ] {
        wait_until(&format!("{metric} is {want}"), || sum(port, metric) == want);
    }
    // The node may add commands of its own, for the controller.
    for (metric, least) in [
        ("coracle_commands_total", 25.0),
        ("coracle_writes_total", 20.0),
        ("coracle_reads_total", 5.0),
    ] {
        wait_until(&format!("{metric} reaches {least}"), || sum(port, metric) >= least);
    }
    assert!(sum(port, "process_resident_memory_bytes") > 1e6);
}

/// A cluster in which node 1 leads shard 3, and cannot replicate its last entry.
#[cfg(feature = "failpoints")]
fn with_stuck_shard() -> (Cluster, Vec<u16>) {
    let flags = vec!["--raft-leaders=1".to_owned()];
    let (mut cluster, ports) = prepare(&Options { flags, ..Options::default() });
    for node in &mut cluster.nodes {
        node.start_with(&[("PLANTED_BUG", "long-entries-are-lost")]);
    }
    wait_until_healthy(&ports);
    let mut client = cluster.nodes[0].client();
    wait_until("it leads all", || client.info::<u32>("coracle_groups_led") == 4);
    let reply = client.call(&["SET", "a", &"v".repeat(100_000)]).expect("a reply");
    assert!(matches!(reply, Reply::Error(_)), "{reply:?}");
    (cluster, ports)
}

#[cfg(feature = "failpoints")]
#[test]
fn status_and_metrics_name_a_stuck_shard_but_no_busy_or_idle_one() {
    let (cluster, ports) = with_stuck_shard();
    let (mut client, endpoint) = (cluster.nodes[0].client(), cluster.nodes[1].endpoint());
    wait_until("the status names it", || {
        (0..20).for_each(|_| drop(client.run("INCR b")));
        let status = Command::new(CORACLE).args(["ctl", "status", "-u", &endpoint]).output();
        String::from_utf8_lossy(&status.expect("it runs").stdout)
            .contains("unhealthy shard 3: no progress, as node 1 reports")
    });
    assert_eq!(sum(ports[0], "coracle_shard_stuck{shard=\"3\"}"), 1.0);
    assert_eq!(sum(ports[0], "coracle_shard_stuck"), 1.0);
}

/// A script holds the keys that it lists, and the planted bug lets it wait for a due field.
#[cfg(feature = "failpoints")]
#[test]
fn a_shard_whose_commands_wait_in_a_circle_makes_its_node_unhealthy() {
    let (mut cluster, ports) = prepare(&Options::single());
    let node = &mut cluster.nodes[0];
    node.start_with(&[("PLANTED_BUG", "hold-stops-sweep")]);
    wait_until_healthy(&ports);
    let endpoint = node.endpoint();
    let check = || {
        let args = ["ctl", "status", "--check", "-u", &endpoint];
        let output = Command::new(CORACLE).args(args).output().expect("it runs");
        (output.status.code(), String::from_utf8_lossy(&output.stdout).into_owned())
    };
    wait_until("the status is green", || check().0 == Some(0));
    let repeat = |commands: &'static [&[&str]]| {
        let mut client = node.client();
        std::thread::spawn(move || commands.iter().cycle().any(|it| client.call(it).is_err()))
    };
    let clients = [
        repeat(&[
            &["SET", "guest", "1"],
            &["HSETEX", "a", "PX", "1", "FIELDS", "1", "f", "v"],
            &["DEL", "guest"],
        ]),
        repeat(&[&["EVAL", "redis.call('KEYS', '*') return redis.call('HLEN', 'a')", "0"]]),
    ];
    wait_until("the node is unhealthy", || health(ports[0]) == "stuck");
    assert_eq!(readiness(ports[0]), "ok");
    let shard: u32 = node.client().info("coracle_stuck_shards");
    assert_eq!(sum(ports[0], &format!("coracle_shard_stuck{{shard=\"{shard}\"}}")), 1.0);
    let (code, report) = check();
    let line = format!("unhealthy shard {shard}: no progress, as node 1 reports");
    assert!(code == Some(1) && report.contains(&line), "{code:?}: {report}");
    node.log_with("the shard is stuck: a script or transaction of this node");
    node.kill();
    clients.into_iter().for_each(|client| _ = client.join().expect("it does not panic"));
}

#[test]
fn health_and_readiness_follow_the_majority() {
    let (mut cluster, ports) = prepare(&Options::default());
    let dir = tempfile::tempdir().expect("temp dir");
    let path = dir.path().join("notify");
    let systemd = UnixDatagram::bind(&path).expect("bind");
    systemd.set_read_timeout(Some(PATIENCE)).expect("an option");

    // Alone, a node has started as far as systemd is concerned, but it cannot serve.
    cluster.nodes[0].start_with(&[("NOTIFY_SOCKET", path.to_str().expect("UTF-8"))]);
    let mut message = [0; 64];
    let length = systemd.recv(&mut message).expect("a notification");
    assert_eq!(&message[..length], b"READY=1\n");
    drop(cluster.nodes[0].client());
    assert!(matches!(health(ports[0]).as_str(), "starting" | "no_leader"));
    assert_eq!(get(ports[0], "/live").expect("an answer").status, 200);
    let log = cluster.nodes[0].log_with("listening");
    assert!(log.contains(&format!("admin=127.0.0.1:{}", ports[0])), "{log}");
    assert!(!log.contains("ready:"), "{log}");

    cluster.nodes[1].start();
    wait_until("two of three serve", || health(ports[0]) == "ok");
    let node = &cluster.nodes[0];
    node.log_with(&format!("ready: clients connect to {}", node.endpoint()));
    wait_until("node 2 is reached", || sum(ports[0], "coracle_peer_reachable{peer=\"2\"}") == 1.0);
    assert_eq!(sum(ports[0], "coracle_peer_reachable{peer=\"3\"}"), 0.0);

    cluster.nodes[1].kill();
    wait_until("the loss of the majority shows", || health(ports[0]) == "no_leader");
    assert_eq!(sum(ports[0], "coracle_healthy"), 0.0);
    assert_eq!(sum(ports[0], "coracle_peer_reachable"), 0.0);
    assert!(sum(ports[0], "coracle_replicas_leaderless") > 0.0);
    cluster.nodes[1].start();
    wait_until("it serves again", || health(ports[0]) == "ok");
}

/// The step of a rolling upgrade: when a node says `ok`, the next one may be stopped.
#[test]
fn a_node_is_healthy_only_when_it_has_caught_up() {
    let (mut cluster, ports) = start(&Options::default());
    assert!(cluster.nodes[2].terminate().success());
    let keys = Cluster::keys("key", 600);
    common::stored::write(&mut cluster.nodes[0].client(), &keys, 1, 100_000);
    cluster.nodes[2].start();
    wait_until_healthy(&ports[2..]);
    assert_eq!(sum(ports[2], "coracle_keys"), keys.len() as f64);
}

/// A move to two nodes, of which one is down, cannot end.
#[test]
fn a_learner_is_healthy_after_a_start_only_when_it_votes() {
    let (mut cluster, _) = start(&Options::single());
    let port = add_spare(&mut cluster);
    add_spare(&mut cluster);
    wait_until_healthy(&[port]);
    cluster.nodes[2].kill();
    cluster.change(&Change::Join([(2, vec![2, 3])].into()));
    let number = cluster.configuration().number;
    cluster.nodes[1].wait_for_configuration(number);
    assert_eq!(health(port), "ok", "a node that receives shards goes on serving");
    assert!(cluster.nodes[1].terminate().success());
    cluster.nodes[1].start();
    wait_until("it waits for its shards", || health(port) == "catching_up");
    assert_eq!(readiness(port), "catching_up");
    cluster.nodes[2].start();
    wait_until_healthy(&[port]);
    let reports = cluster.reports();
    let own = reports.iter().find(|report| report.node == 2).expect("it answers");
    assert!(own.replicas.len() >= 2 && own.filling.is_empty(), "{own:?}");
}

/// A spare knows of leaders only what they announce.
#[test]
fn a_spare_is_healthy_through_a_failover_but_not_without_a_majority() {
    let (mut cluster, mut ports) = start(&Options::default());
    ports.push(add_spare(&mut cluster));
    wait_until_healthy(&ports);
    cluster.nodes[0].kill();
    let mut client = cluster.nodes[3].client();
    for key in Cluster::keys("key", 16) {
        wait_until("a new leader serves", || {
            ports[1..].iter().for_each(|&port| assert_eq!(health(port), "ok"));
            client.run(&format!("SET {key} value")) == Reply::OK
        });
    }
    cluster.nodes[1].kill();
    wait_until("the spare notices", || health(ports[3]) == "no_leader");
    wait_until("all shards count", || sum(ports[3], "coracle_shards_unavailable") == 4.0);
    assert_eq!(get(ports[3], "/live").expect("an answer").status, 200);
    cluster.nodes[1].start();
    wait_until_healthy(&ports[1..]);
}

/// Node 2 has the only replica of half of the shards, and node 3 is a spare.
#[test]
fn shards_without_a_leader_leave_the_other_nodes_ready() {
    // A restarted node waits 120 election timeouts for the missing leaders.
    let flags = "--raft-tick-ms 10 --raft-election-ticks 8 --raft-heartbeat-ticks 2";
    let flags = flags.split(' ').map(str::to_owned).collect();
    let (mut cluster, mut ports) = start(&Options { flags, ..Options::single() });
    ports.extend([add_spare(&mut cluster), add_spare(&mut cluster)]);
    cluster.change(&Change::Join([(2, vec![2])].into()));
    cluster.settle();
    wait_until("all are ready", || ports.iter().all(|&port| readiness(port) == "ok"));
    cluster.nodes[1].kill();
    assert!(cluster.nodes[0].terminate().success());
    cluster.nodes[0].start();
    for port in [ports[0], ports[2]] {
        wait_until("it is ready, though not healthy", || {
            readiness(port) == "ok" && health(port) == "no_leader"
        });
    }
    cluster.nodes[0].kill();
    wait_until("the spare reaches no shard", || readiness(ports[2]) != "ok");
}

#[test]
fn bad_requests_are_refused() {
    let (_cluster, ports) = start(&Options::single());
    let long = format!("GET /health HTTP/1.1\r\nCookie: {}\r\n\r\n", "a".repeat(40_000));
    for (request, status) in [
        ("GET /health?verbose HTTP/1.0\r\n\r\n", 200),
        ("GET /health HTTP/1.1\r\nContent-Length: 999999999999\r\n\r\n", 200),
        ("GET /nothing HTTP/1.1\r\n\r\n", 404),
        ("POST /metrics HTTP/1.1\r\n\r\n", 405),
        ("*1\r\n$4\r\nPING\r\n", 400),
        (&long, 431),
    ] {
        let response = exchange(ports[0], request.as_bytes()).expect("an answer");
        assert_eq!(response.status, status, "{request:.60}");
    }
    let head = exchange(ports[0], b"HEAD /metrics HTTP/1.1\r\n\r\n").expect("an answer");
    assert_eq!((head.status, head.body.as_str()), (200, ""));
}

fn is_closed(stream: &mut TcpStream) -> bool {
    stream.set_nonblocking(true).expect("an option");
    !matches!(stream.read(&mut [0]), Err(error) if error.kind() == io::ErrorKind::WouldBlock)
}

#[test]
fn silent_and_slow_clients_block_nothing() {
    let (mut cluster, ports) = start(&Options::single());
    let open = |count| (0..count).map(|_| connect(ports[0]).expect("connect")).collect::<Vec<_>>();
    let mut silent = open(100);
    assert_eq!(health(ports[0]), "ok");
    // The check was accepted after all of them, and those beyond the limit had to go for it.
    let closed = silent.iter_mut().map(is_closed).filter(|&closed| closed).count();
    assert!(closed >= 100 - 32, "only {closed} connections were closed");

    let (began, mut slow) = (Instant::now(), connect(ports[0]).expect("connect"));
    slow.write_all(b"GET /health HTTP/1.1\r\nCookie: ").expect("write");
    wait_until("a request that never ends is cut off", || {
        slow.write_all(b"a").is_err() || is_closed(&mut slow)
    });
    assert!(began.elapsed() >= CONNECTION_TIME_MAX);
    // Their deadlines may fall into the same millisecond, and then come in any order.
    wait_until("the silent ones are closed too", || silent.iter_mut().all(is_closed));

    // New connections keep coming, so a node that waited for them would never end.
    let node = &mut cluster.nodes[0];
    let stopped = std::thread::scope(|scope| {
        let stop = scope.spawn(|| node.terminate());
        wait_until("the node ends", || {
            if let Ok(stream) = connect(ports[0]) {
                silent.push(stream);
                silent.remove(0);
            }
            stop.is_finished()
        });
        stop.join().expect("no panic")
    });
    assert!(stopped.success());
}

#[test]
fn a_used_admin_port_ends_the_start() {
    let (mut cluster, ports) = prepare(&Options::single());
    let _other = TcpListener::bind(("127.0.0.1", ports[0])).expect("a free port");
    let node = &mut cluster.nodes[0];
    node.start();
    assert_eq!(node.wait_for_exit().code(), Some(1));
    node.log_with(&format!("cannot listen on 127.0.0.1:{} for /metrics", ports[0]));
}

#[test]
fn the_unit_restarts_only_what_a_restart_may_help() {
    let unit = read("deploy/coracle.service");
    let listed = unit.lines().find_map(|line| line.strip_prefix("RestartPreventExitStatus="));
    let listed: Vec<_> = listed.expect("the setting").split(' ').collect();
    let page = read("docs/errors.md");
    let hopeless = page.lines().filter(|line| line.ends_with("| no |"));
    assert_eq!(listed, hopeless.filter_map(|line| words(line).next()).collect::<Vec<_>>());
    let exits =
        [Exit::Usage, Exit::DataDamaged, Exit::WrongIdentity, Exit::UnknownFormat, Exit::Removed];
    assert_eq!(listed, exits.map(|exit| exit.code().to_string()));
}

/// The file for three machines is valid, gives no warning, and has the port that is scraped.
#[test]
fn the_documented_configuration_is_valid() {
    let toml = |page: &str| {
        let page = read(page);
        let block = page.split("```toml\n").nth(1).and_then(|rest| rest.split("```").next());
        block.expect("a block of TOML").to_owned()
    };
    let config = toml("docs/operations/deploy.md");
    let dir = tempfile::tempdir().expect("temp dir");
    let file = dir.path().join("coracle.toml");
    fs::write(&file, config).expect("write");
    let mut command = Command::new(CORACLE);
    command.env_clear().env("CORACLE_REQUIREPASS", "secret").env("CORACLE_DATA_DIR", dir.path());
    let output =
        command.args(["node", "check-config", "--config"]).arg(file).output().expect("run");
    let shown = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && !shown.contains("warning"), "{output:?}");
    let port = shown.lines().find_map(|line| words(line.strip_prefix("admin_port")?).next());
    let target = format!("\"10.0.0.1:{}\"", port.expect("it is shown"));
    assert!(read("deploy/prometheus.yml").contains(&target), "{target}");
}
