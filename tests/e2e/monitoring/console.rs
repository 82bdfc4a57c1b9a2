//! The requests of the web console that no browser of ours sends. `tests/clients/console.js` drives
//! the page.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::thread;

use serde_json::Value;

use super::{prepare, start, wait_until_healthy};
use crate::common::client::{text, words};
use crate::common::http::{Response, exchange, get, health};
use crate::common::{Options, wait_until};
use crate::users::secured::PEER_SECRET;

const OWN: &str = "Host: localhost";

fn ask(port: u16, line: &str, headers: &str) -> Response {
    let request = format!("{line} HTTP/1.1\r\n{headers}\r\n\r\n");
    exchange(port, request.as_bytes()).expect("an answer")
}

fn overview(port: u16) -> Value {
    serde_json::from_str(&ask(port, "GET /api/overview", OWN).body).unwrap_or_default()
}

#[test]
fn other_sites_and_bad_requests_are_refused() {
    let (mut cluster, ports) = start(&Options::single());
    let mut client = cluster.nodes[0].client();
    assert_eq!(text(&client.run("SET k v")), "OK");
    wait_until("the level is raised", || words(&client.run("COPY k o DB 100")) == "1");
    let page = get(ports[0], "/").expect("an answer");
    assert!(page.head.contains("content-security-policy: default-src 'none'"), "{}", page.head);
    for (line, headers, status) in [
        ("GET /api/key?id=aw", OWN, 200),
        ("GET /api/key?id=aw&from=18446744073709551615", OWN, 400),
        ("GET /api/key?id=aw", "Host: rebound.example.com", 403),
        ("GET /api/key?id=aw", "Accept: */*", 403),
        ("GET /api/key?id=aw", "Host: localhost\r\nSec-Fetch-Site: same-site", 403),
        ("GET /api/key?id=eA", OWN, 404),
        ("GET /api/key?id=%ff", OWN, 400),
        ("GET /api/key?id=aw&db=16", OWN, 400),
        ("GET /api/key?id=aw&db=100", OWN, 404),
        ("GET /api/key?id=bw&db=100", OWN, 200),
        ("GET /api/keys?from=-1", OWN, 400),
        ("POST /api/login", OWN, 400),
        ("POST /api/key?id=aw", OWN, 404),
        ("POST /", OWN, 405),
        ("GET /page/../../Cargo.toml", OWN, 404),
    ] {
        let response = ask(ports[0], line, headers);
        assert_eq!(response.status, status, "{line}, {headers}: {}", response.body);
    }

    // The console can be turned off.
    cluster.nodes[0].kill();
    cluster.nodes[0].set("--console", "false");
    cluster.nodes[0].start();
    wait_until_healthy(&ports);
    assert_eq!(["GET /", "GET /api/overview"].map(|it| ask(ports[0], it, OWN).status), [404; 2]);
}

/// All visitors share one poll, which has the login of the one with the most rights.
#[test]
fn slow_commands_have_their_arguments_only_for_visitors_who_may_read_them() {
    let (mut cluster, ports) = prepare(&Options::single());
    let secret = cluster.dir().join("secret");
    fs::write(&secret, PEER_SECRET).expect("write");
    fs::set_permissions(&secret, Permissions::from_mode(0o600)).expect("make it private");
    cluster.nodes[0].set("--peer-secret-file", secret.to_str().expect("UTF-8"));
    cluster.nodes[0].start();
    wait_until_healthy(&ports);
    let mut client = cluster.nodes[0].client();
    wait_until("users are stored", || {
        text(&client.run("ACL SETUSER watcher on >pw +@role-monitoring")) == "OK"
    });
    // The user and the password, in Base64.
    let login = ask(
        ports[0],
        "POST /api/login",
        &format!("{OWN}\r\nAuthorization: Basic d2F0Y2hlcjpwdw=="),
    );
    let cookie =
        login.head.lines().find_map(|line| line.strip_prefix("set-cookie: ")?.split(';').next());
    let watcher = format!("{OWN}\r\nCookie: {}", cookie.expect("a login"));
    let slow = |headers: &str| {
        let overview = serde_json::from_str(&ask(ports[0], "GET /api/overview", headers).body);
        overview.map_or_else(|_| String::new(), |it: Value| it["slow"].to_string())
    };
    for line in [
        "CONFIG SET slowlog-log-slower-than 0",
        "SET key secret",
        "CONFIG SET slowlog-log-slower-than -1",
    ] {
        assert_eq!(text(&client.run(line)), "OK");
    }
    wait_until("the watcher has polled", || slow(&watcher).contains("SET (redacted)"));
    wait_until("a user with all rights has polled", || slow(OWN).contains("SET key secret"));
    let seen = slow(&watcher);
    assert!(
        seen.contains("\"SET\"") && !seen.contains("key") && !seen.contains("secret"),
        "{seen}"
    );
}

/// Each request for keys waits for seconds then.
#[test]
fn without_a_majority_keys_leave_room_for_the_overview_and_health_checks() {
    let (mut cluster, ports) = prepare(&Options { groups: 2, cores: 1, ..Options::default() });
    cluster.nodes.iter_mut().for_each(|node| node.start());
    wait_until_healthy(&ports);
    cluster.nodes[1..].iter().for_each(|node| node.pause());
    thread::scope(|scope| {
        let keys = || exchange(ports[0], b"GET /api/keys HTTP/1.1\r\nHost: localhost\r\n\r\n");
        let waiting: Vec<_> = (0..12).map(|_| scope.spawn(keys)).collect();
        while !waiting.iter().all(|request| request.is_finished()) {
            assert_ne!(health(ports[0]), "closed");
            assert_eq!(ask(ports[0], "GET /api/overview", OWN).status, 200);
        }
        let answers = waiting.into_iter().flat_map(|request| request.join().expect("it asks"));
        assert!(answers.filter(|answer| answer.body.contains("Too many requests")).count() > 0);
    });
    wait_until("the console says what is wrong", || {
        overview(ports[0])["cluster"]["status"]["shards"][0]["problems"][0] == "no majority"
    });
}
