//! An export keeps all of the data, loads in the servers that it names, and can be piped.

use std::fs::{self, File};
use std::io::Read as _;
use std::path::Path;
use std::process::{Command, Stdio};

use coracle_engine::Reply;
use coracle_engine::command::FIELD_TIME_MS_MAX;
use rustix::fs::{CWD, Mode, mkfifoat};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value as Json, json};

use super::server::{Kind, Server};
use super::{assert_refused, coracle, files_in, json, one_node, printed, scratch};
use crate::common::client::words;
use crate::common::{CORACLE, Cluster};

const LIBRARY: &str = "#!lua name=own\n\
    server.register_function('own', function() return server.call('ECHO', 'hi') end)";

fn node_with(script: &str) -> Cluster {
    let cluster = one_node();
    cluster.settle();
    let mut client = cluster.nodes[0].client();
    for line in script.lines() {
        assert!(!matches!(client.run(line.trim()), Reply::Error(_)), "{line:.80}");
    }
    cluster
}

/// Exports, and has each server that the report names load the dump and answer `question` as the
/// cluster does. Returns the report.
fn export_and_ask(cluster: &Cluster, flags: &str, question: &str) -> Json {
    let dir = scratch();
    let report = json(&coracle(dir.path(), Some(cluster), &format!("export o -o json {flags}")));
    let want = words(&cluster.nodes[0].client().run(question));
    let releases = [
        (Kind::Redis6, "redis", "6.2"),
        (Kind::Redis7, "redis", "7.0"),
        (Kind::Redis8, "redis", "8.8"),
        (Kind::Valkey9, "valkey", "9.1"),
    ];
    for (kind, family, release) in releases {
        let bound = |name| report["loads_in"][family][name].as_str();
        if bound("from").is_some_and(|it| it <= release)
            && bound("before").is_none_or(|it| it > release)
            && let Some(server) =
                Server::start_with("an_export", kind, Some(&dir.path().join("o")), "")
        {
            let got = words(&server.client().run(question));
            assert!(got == want, "{kind:?}, {flags}: {got:.200} for {want:.200}");
        }
    }
    report
}

fn assert_not_exported(cluster: &Cluster, flags: &str, want: &str) {
    let dir = scratch();
    assert_refused(&coracle(dir.path(), Some(cluster), &format!("export o {flags}")), want);
    assert_eq!(files_in(dir.path()), [""; 0]);
}

#[test]
fn the_version_rises_with_the_data_and_a_lower_one_needs_consent() {
    let cluster = node_with("XADD s 1 a 1\nXADD s 2 a 1\nXADD s 3 a 1\nXADD s 4 a 1");
    let run = |line: &str| cluster.nodes[0].client().run(line);
    let version = |flags, question| export_and_ask(&cluster, flags, question)["rdb_version"].take();
    assert_eq!(version("", "XRANGE s - +"), 9);
    run("XGROUP CREATE s g 2 ENTRIESREAD 2");
    assert_eq!(version("", "XINFO GROUPS s"), 10);
    assert_not_exported(&cluster, "--rdb-version 9", "entries-read of groups (1)");
    run("XGROUP CREATECONSUMER s g idle");
    assert_eq!(version("", "XINFO GROUPS s"), 11);
    assert_not_exported(&cluster, "--for redis-7.0", "active-time of consumers (1)");
    assert_eq!(version("--for redis-7.0 --skip-unsupported", "XINFO GROUPS s"), 10);

    run(&format!("HSETEX h PXAT {FIELD_TIME_MS_MAX} FIELDS 1 a 1"));
    for question in ["XINFO GROUPS s", "HPEXPIRETIME h FIELDS 1 a"] {
        assert_eq!(version("", question), 12);
        assert_eq!(version("--for valkey", question), 80);
    }
    let old = export_and_ask(&cluster, "--for redis-6.2 --skip-unsupported", "HGETALL h");
    assert_eq!((&old["rdb_version"], &old["dropped"]["field_times"]), (&json!(9), &json!(1)));
}

#[test]
fn a_library_that_says_server_is_only_for_valkey() {
    let (cluster, dir) = (node_with("SET k v"), scratch());
    cluster.nodes[0].client().call(&["FUNCTION", "LOAD", LIBRARY]).unwrap();
    let said = printed(&coracle(dir.path(), Some(&cluster), "export o"));
    assert!(said.ends_with("only Valkey knows loads in Valkey 7.2 and later"), "{said}");
    export_and_ask(&cluster, "", "FCALL own 0");
    assert_not_exported(&cluster, "--dialect redis", "the library own says `server`");
    let report = export_and_ask(&cluster, "--for redis --skip-unsupported", "GET k");
    assert_eq!(report["loads_in"]["redis"]["from"], "5.0");
}

#[test]
fn a_library_that_logs_while_it_is_loaded_is_not_for_valkey_9_1() {
    let cluster = node_with("SET k v");
    let code = format!("{}\nredis.log(redis.LOG_DEBUG, 'up')", LIBRARY.replace("server", "redis"));
    cluster.nodes[0].client().call(&["FUNCTION", "LOAD", &code]).unwrap();
    assert_eq!(export_and_ask(&cluster, "", "FCALL own 0")["loads_in"]["valkey"]["before"], "9.1");
    assert_not_exported(&cluster, "--for valkey-9.1", "the library own logs");
}

#[test]
fn old_and_new_servers_get_their_form_of_a_disputed_length() {
    let entry = format!("XADD s 2 a {} b 2", "x".repeat(16_378));
    let cluster = node_with(&format!("XADD s 1 a 1\nXDEL s 1\n{entry}"));
    assert_not_exported(&cluster, "", "--for redis-7.4");
    for (flags, redis) in [
        ("--for redis-7.0", json!({ "from": "7.0", "before": "8.8" })),
        ("--for valkey-9.1", json!({ "from": "8.8", "before": null })),
    ] {
        assert_eq!(export_and_ask(&cluster, flags, "XREVRANGE s + -")["loads_in"]["redis"], redis);
    }
}

/// More than a pipe holds, and a collection of several pieces.
fn large_node() -> Cluster {
    let elements = String::from_iter((0..20_000).map(|it| format!(" element-of-a-list-{it}")));
    node_with(&format!("RPUSH list{elements}\nSET k v"))
}

fn export_command(dir: &Path, cluster: &Cluster, line: &str) -> Command {
    let mut command = Command::new(CORACLE);
    command.env_clear().env("CORACLE_ENDPOINTS", cluster.nodes[0].endpoint()).current_dir(dir);
    command.arg("export").args(line.split(' ')).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

#[test]
fn standard_output_and_a_named_pipe_get_the_same_dump_as_a_file() {
    let (cluster, dir) = (large_node(), scratch());
    let run = |line| coracle(dir.path(), Some(&cluster), line);
    json(&run("export file -o json"));
    let want = fs::read(dir.path().join("file")).unwrap();
    for line in ["export - -o json", "export /dev/stdout -o json"] {
        let piped = run(line);
        assert!(piped.status.success() && piped.stdout == want, "{line}: {:?}", piped.status);
        assert_eq!(serde_json::from_slice::<Json>(&piped.stderr).unwrap()["bytes"], want.len());
    }
    let fifo = dir.path().join("fifo");
    mkfifoat(CWD, &fifo, Mode::RWXU).unwrap();
    let reader = std::thread::spawn(|| fs::read(fifo).unwrap());
    assert_eq!(json(&run("export fifo -o json"))["keys"], 2);
    assert!(reader.join().unwrap() == want);
    assert_eq!(files_in(dir.path()), ["fifo", "file"]);

    let terminal = File::options().read(true).write(true).open("/dev/ptmx").unwrap();
    let output = export_command(dir.path(), &cluster, "-").stdout(terminal).output().unwrap();
    assert_refused(&output, "standard output is a terminal");
}

#[test]
fn an_export_that_loses_its_reader_or_is_stopped_fails_and_leaves_no_copy() {
    let (cluster, dir) = (large_node(), scratch());
    let begin = |line| {
        let mut child = export_command(dir.path(), &cluster, line).spawn().unwrap();
        child.stdout.as_mut().unwrap().read_exact(&mut [0; 9]).unwrap();
        child
    };
    let mut child = begin("-");
    assert_eq!(files_in(dir.path()), [""; 0], "the copy is not on this disk");
    drop(child.stdout.take());
    assert_refused(&child.wait_with_output().unwrap(), "the dump is not whole");

    let mut child = begin("- --temp-dir .");
    assert_eq!(files_in(dir.path()).len(), 1);
    kill_process(Pid::from_child(&child), Signal::TERM).unwrap();
    assert!(!child.wait().unwrap().success());
    assert_eq!(files_in(dir.path()), [""; 0]);
}
