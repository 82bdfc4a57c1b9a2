//! Text from users stays text: it controls no terminal, and forges no line.

use std::fs::File;
use std::io::Read as _;
use std::process::{Command, Stdio};

use coracle_engine::Reply;
use rustix::pty::{OpenptFlags, openpt, ptsname, unlockpt};

use crate::common::client::text;
use crate::common::http::get;
use crate::common::{CORACLE, Cluster, Options};

/// Sets the title of a terminal, clears it by a C1 control, and begins a line.
const HOSTILE: &str = "a\x1b]0;title\x07\u{9b}2J\r\nforged:1";

/// The text is shown, and nothing in it takes effect.
fn assert_escaped(what: &str, shown: &str) {
    assert!(shown.contains("forged"), "{what} does not show it: {shown:?}");
    let is_raw = shown.contains("\x1b]") || shown.contains(['\x07', '\u{9b}']);
    assert!(!is_raw, "{what}: {shown:?}");
}

fn assert_on_one_line(what: &str, shown: &str) {
    assert_escaped(what, shown);
    assert!(!shown.lines().any(|line| line.starts_with("forged")), "{what}: {shown:?}");
}

/// What a terminal gets from one run of `coracle`.
fn on_terminal(args: &[&str]) -> String {
    let mut terminal = File::from(openpt(OpenptFlags::RDWR | OpenptFlags::CLOEXEC).expect("a pty"));
    unlockpt(&terminal).expect("unlock it");
    let name = ptsname(&terminal, Vec::new()).expect("its name").into_string().expect("text");
    let end = File::options().write(true).open(name).expect("its other end");
    let mut child = Command::new(CORACLE)
        .env_clear()
        .env("TERM", "xterm")
        .args(args)
        .stdin(Stdio::null())
        .stdout(end.try_clone().expect("clone"))
        .stderr(end)
        .spawn()
        .expect("start coracle");
    let mut shown = Vec::new();
    // A terminal whose other end is closed gives an error in place of an end.
    let _ = terminal.read_to_end(&mut shown);
    child.wait().expect("it ends");
    String::from_utf8(shown).expect("UTF-8")
}

#[test]
fn stored_values_are_escaped_in_every_type_of_reply() {
    let cluster = Cluster::start(&Options::single());
    let (mut client, port) = (cluster.nodes[0].client(), cluster.nodes[0].ports.plain.to_string());
    assert_eq!(client.call(&["SET", "k", HOSTILE]).expect("a reply"), Reply::OK);
    for end in ["return v", "error(v)", "return {ok=v}", "return {err=v}", "return {{err=v}}"] {
        let script = format!("local v = redis.call('GET', KEYS[1]) {end}");
        assert_escaped(end, &on_terminal(&["cli", "-p", &port, "eval", &script, "1", "k"]));
    }
    for words in [&["SETNAME", HOSTILE][..], &["SETINFO", "LIB-NAME", HOSTILE]] {
        let reply = client.call(&[&["CLIENT"], words].concat()).expect("a reply");
        assert!(matches!(reply, Reply::Error(_)), "{reply:?}");
    }
    client.call(&[HOSTILE]).expect("a reply");
    assert!(!text(&client.run("CLIENT LIST")).contains("forged"));
}

#[test]
fn settings_are_escaped_wherever_they_are_shown() {
    let mut cluster = Cluster::prepare(&Options::single());
    let admin_port = cluster.free_ports().plain;
    let node = &mut cluster.nodes[0];
    let dir = format!("{}{HOSTILE}", node.data_dir.display());
    node.set("--admin-port", &admin_port.to_string());
    [("--cluster", HOSTILE), ("--zone", HOSTILE), ("--data-dir", &dir)]
        .into_iter()
        .for_each(|(flag, value)| node.set(flag, value));
    node.set_node_addresses(&[
        format!("{}/all/{HOSTILE}", node.ports.of(1)).replace("forged:1", "forged")
    ]);
    node.start();
    node.wait_for_configuration(1);
    assert_on_one_line("the log", &node.log_with("ready:"));
    assert_on_one_line("INFO", &text(&node.client().run("INFO")));
    assert_on_one_line("/metrics", &get(admin_port, "/metrics").expect("an answer").body);
    let query = ["ctl", "--endpoints", &node.endpoint(), "query", "--json"];
    assert_on_one_line("ctl query", &on_terminal(&query[..4]));
    let json = on_terminal(&query);
    assert_on_one_line("ctl query --json", &json);
    let json: serde_json::Value = serde_json::from_str(&json).expect(&json);
    assert!(HOSTILE.starts_with(json["nodes"]["1"]["zone"].as_str().expect("a zone")), "{json}");

    assert!(node.terminate().success());
    assert_on_one_line("ctl check", &on_terminal(&["ctl", "check", &dir]));
    node.set("--log-format", "json");
    node.start();
    assert_on_one_line("the log as JSON", &node.log_with("\"message\":\"starting\""));
}

#[test]
fn errors_escape_what_they_quote() {
    let path = format!("/nowhere/{HOSTILE}");
    for args in [
        &["node", "--id", HOSTILE][..],
        &["node", "--config", &path],
        &["ctl", "check", &path],
        &["ctl", HOSTILE],
        &["cli", "--requirepass-file", &path],
        &["demo", "--nodes", HOSTILE],
        &["load", "--rate", HOSTILE],
        &["load", "compare", &path, &path],
    ] {
        assert_escaped(&format!("{args:?}"), &on_terminal(args));
    }
}
