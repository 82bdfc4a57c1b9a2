//! The times of fields and libraries of functions, in dumps, payloads and backups.

use std::collections::BTreeMap;
use std::fs::File;

use coracle_engine::Reply;
use coracle_rdb::{Version, Writer};

use super::data::assert_same;
use super::server::{Kind, Server};
use super::{assert_refused, coracle, json, one_node, printed, scratch};
use crate::common::client::{Client, text, words};
use crate::common::{Cluster, wait_until};

const SERVERS: [(Kind, &str); 2] = [(Kind::Redis8, "redis"), (Kind::Valkey9, "valkey")];
const KEYS: [&str; 6] = ["small", "wide", "all", "large", "late", "plain"];
/// A time in the year 2100.
const LATER_MS: u64 = 4_102_444_800_123;

fn library(name: &str, result: u32) -> String {
    format!("#!lua name={name}\nredis.register_function('{name}', function() return {result} end)")
}

fn load(client: &mut Client, name: &str, result: u32) {
    let reply = client.call(&["FUNCTION", "LOAD", "REPLACE", &library(name, result)]).unwrap();
    assert_eq!(words(&reply), name);
}

/// Hashes in both encodings. `large` and `late` take several pieces, and only the last field of
/// `late` expires.
fn fill(client: &mut Client) {
    let (long, count) = ("x".repeat(100), 17_000);
    let pairs = String::from_iter((0..count).map(|it| format!(" f{it} {it}")));
    let odd = String::from_iter((1..count).step_by(2).map(|it| format!(" f{it}")));
    let script = format!(
        "HSET small a 1 b 2 c 3
         HPEXPIREAT small {LATER_MS} FIELDS 1 b
         PEXPIREAT small {}
         HSET wide a 1 b {long} c 3
         HPEXPIREAT wide {LATER_MS} FIELDS 1 a
         HPEXPIREAT wide {} FIELDS 1 b
         HSETEX all PXAT {LATER_MS} FIELDS 2 a 1 b 2
         HSET large{pairs}
         HPEXPIREAT large {LATER_MS} FIELDS {}{odd}
         HPEXPIREAT large {} FIELDS 2 f0 f9999
         HSET late{pairs} z z
         HPEXPIREAT late {LATER_MS} FIELDS 1 z
         HSET plain a 1",
        LATER_MS - 9,
        LATER_MS + 70_000,
        count / 2,
        LATER_MS - 1,
    );
    for line in script.lines() {
        assert!(!matches!(client.run(line.trim()), Reply::Error(_)), "{line:.60}");
    }
}

/// For each of [`KEYS`] its time, and its fields with their values and times.
fn contents(mut client: Client) -> BTreeMap<String, String> {
    let describe = |key: &str| {
        let Reply::Array(pairs) = client.run(&format!("HGETALL {key}")) else { panic!("{key}") };
        let fields = BTreeMap::from_iter(pairs.chunks(2).map(|it| (text(&it[0]), text(&it[1]))));
        let names = String::from_iter(fields.keys().map(|it| format!(" {it}")));
        let times =
            client.run(&format!("HPEXPIRETIME {key} FIELDS {} none{names}", fields.len() + 1));
        let own = words(&client.run(&format!("PEXPIRETIME {key}")));
        (key.to_owned(), format!("{own} {fields:?} {}", words(&times)))
    };
    KEYS.into_iter().map(describe).collect()
}

fn settled_node() -> Cluster {
    let cluster = one_node();
    cluster.settle();
    cluster
}

#[test]
fn dumps_of_redis_and_valkey_go_in_and_out_for_both() {
    for (kind, _) in SERVERS {
        let Some(source) = Server::start("dumps_with_fields", kind) else { continue };
        fill(&mut source.client());
        load(&mut source.client(), "one", 1);
        let (dir, cluster, want) = (source.save(), one_node(), contents(source.client()));
        let report = json(&coracle(dir, Some(&cluster), "import dump.rdb -o json"));
        assert_eq!(report["imported"]["compared"], KEYS.len(), "{report}");
        assert_same(&contents(cluster.nodes[0].client()), &want);
        assert_eq!(cluster.nodes[0].client().run("FCALL one 0"), Reply::Integer(1));

        for (taker, dialect) in SERVERS {
            let line = format!("export out.rdb --force --dialect {dialect}");
            let said = printed(&coracle(dir, Some(&cluster), &line));
            assert!(said.to_lowercase().contains(&format!("loads in {dialect} ")), "{said}");
            let out = dir.join("out.rdb");
            if let Some(server) = Server::start_with("dumps_with_fields", taker, Some(&out), "") {
                assert_same(&contents(server.client()), &want);
                assert_eq!(server.client().run("FCALL one 0"), Reply::Integer(1));
            }
        }
    }
}

#[test]
fn payloads_keep_the_times_of_fields() {
    let copy = |from: &mut Client, to: &mut Client| {
        for key in KEYS {
            let Reply::Bulk(payload) = from.run(&format!("DUMP {key}")) else { panic!("{key}") };
            let Reply::Integer(at) = from.run(&format!("PEXPIRETIME {key}")) else { panic!() };
            let at = at.max(0).to_string();
            let start = ["RESTORE", key, &at].map(str::as_bytes);
            let args = [&start[..], &[&payload, b"REPLACE", b"ABSTTL"]].concat();
            assert_eq!(to.call(&args).unwrap(), Reply::OK, "{key}");
        }
    };
    for (kind, _) in SERVERS {
        let Some(server) = Server::start("payloads_with_fields", kind) else { continue };
        let cluster = settled_node();
        let (ours, theirs) = (&mut cluster.nodes[0].client(), &mut server.client());
        fill(theirs);
        let want = contents(server.client());
        copy(theirs, ours);
        assert_same(&contents(cluster.nodes[0].client()), &want);
        if kind == Kind::Redis8 {
            theirs.run("FLUSHALL");
            copy(ours, theirs);
            assert_same(&contents(server.client()), &want);
        }
    }
}

#[test]
fn a_backup_has_the_times_and_libraries_of_its_moment() {
    let (dir, mut cluster) = (scratch(), settled_node());
    let client = &mut cluster.nodes[0].client();
    let create = || json(&coracle(dir.path(), Some(&cluster), "backup create target -o json"));
    fill(client);
    load(client, "one", 1);
    load(client, "two", 2);
    let (first, then) = (create(), contents(cluster.nodes[0].client()));
    client.run("HPERSIST all FIELDS 2 a b");
    client.run(&format!("HPEXPIREAT plain {LATER_MS} FIELDS 1 a"));
    client.run("FUNCTION DELETE two");
    load(client, "one", 11);
    create();

    let earlier = format!("--at {}", first["time"].as_str().unwrap());
    let (now, results) = (contents(cluster.nodes[0].client()), "11 ERR Function not found");
    cluster.nodes[0].kill();
    let rescue =
        format!("backup create rescued --from-data {}", cluster.nodes[0].data_dir.display());
    json(&coracle(dir.path(), None, &format!("{rescue} -o json")));
    for (backup, want, results) in [
        ("target", &now, results),
        (&format!("target {earlier}"), &then, "1 2"),
        ("rescued", &now, results),
    ] {
        let other = one_node();
        json(&coracle(dir.path(), Some(&other), &format!("restore {backup} -o json")));
        assert_same(&contents(other.nodes[0].client()), want);
        let client = &mut other.nodes[0].client();
        let got = ["FCALL one 0", "FCALL two 0"].map(|line| words(&client.run(line)));
        assert_eq!(got.join(" "), results);
    }
}

#[test]
fn fields_that_have_expired_since_a_backup_do_not_return() {
    let (dir, cluster) = (scratch(), settled_node());
    let client = &mut cluster.nodes[0].client();
    fill(client);
    let names = String::from_iter((0..16_990).map(|it| format!(" f{it}")));
    client.run(&format!("HPEXPIRE large 4000 FIELDS 16990{names}"));
    client.run("HPEXPIRE all 4000 FIELDS 2 a b");
    json(&coracle(dir.path(), Some(&cluster), "backup create target -o json"));
    wait_until("the fields expire", || client.run("EXISTS all") == Reply::Integer(0));
    let other = one_node();
    json(&coracle(dir.path(), Some(&other), "restore target -o json"));
    assert_same(&contents(other.nodes[0].client()), &contents(cluster.nodes[0].client()));
    assert_eq!(other.nodes[0].client().run("HLEN large"), Reply::Integer(10));
}

#[test]
fn a_library_that_is_refused_ends_an_import_and_leaves_the_cluster_as_it_was() {
    let (dir, cluster) = (scratch(), one_node());
    let file = File::create_new(dir.path().join("dump.rdb")).unwrap();
    let mut dump = Writer::new(file, Version::V11);
    dump.write_library(library("one", 1).as_bytes()).unwrap();
    dump.write_library(b"#!js name=two\nregister()").unwrap();
    dump.finish().unwrap();
    let output = coracle(dir.path(), Some(&cluster), "import dump.rdb");
    assert_refused(&output, "Engine 'js' not found");
    let client = &mut cluster.nodes[0].client();
    assert_eq!(client.run("DBSIZE"), Reply::Integer(0));
    assert_eq!(client.run("FUNCTION LIST"), Reply::Array(Vec::new()));
}

#[test]
fn a_library_for_valkey_may_say_server() {
    let Some(source) = Server::start("a_library_for_valkey", Kind::Valkey9) else { return };
    let code = "#!lua name=own\n\
        server.register_function('own', function(keys) return server.call('GET', keys[1]) end)";
    source.client().call(&["FUNCTION", "LOAD", code]).unwrap();
    source.run("SET k v");
    let cluster = one_node();
    json(&coracle(source.save(), Some(&cluster), "import dump.rdb -o json"));
    assert_eq!(words(&cluster.nodes[0].client().run("FCALL own 1 k")), "v");
}
