//! Dumps go in and out again unchanged, and what cannot is reported.

use serde_json::json;

use coracle_dial::Info;

use super::data::{assert_same, contents, fill};
use super::server::{Kind, Server};
use super::{assert_refused, coracle, files_in, json, one_node, printed, scratch};
use crate::common::client::{Client, words};
use crate::common::wait_until;

/// Imports a dump of `kind`, which has streams as in `rdb_version`. Then exports it for `takers`.
fn round_trip(test: &str, kind: Kind, rdb_version: usize, takers: &[Kind]) {
    let Some(source) = Server::start(test, kind) else { return };
    fill(&source, kind);
    let (dir, cluster) = (source.save(), one_node());
    let want = contents(source.client(), rdb_version);
    let report = json(&coracle(dir, Some(&cluster), "import dump.rdb -o json"));
    assert_eq!(report["imported"]["keys"], want.len(), "{report}");
    assert_eq!(report["databases"]["15"]["hashes"], 1, "{report}");
    assert_eq!(report["databases"]["0"]["expiring"], 7, "{report}");
    assert_same(&contents(cluster.nodes[0].client(), rdb_version), &want);

    let exported = json(&coracle(dir, Some(&cluster), "export out.rdb -o json"));
    assert_eq!(exported["keys"], want.len(), "{exported}");
    assert_eq!(files_in(dir), ["dump.rdb", "log", "out.rdb"]);
    for &taker in takers {
        let Some(server) = Server::start_with(test, taker, Some(&dir.join("out.rdb")), "") else {
            continue;
        };
        assert_same(&contents(server.client(), rdb_version), &want);
        if taker == kind {
            assert_eq!(server.client().run("DEBUG DIGEST"), source.client().run("DEBUG DIGEST"));
        }
    }
}

#[test]
fn redis_6() {
    round_trip("redis_6", Kind::Redis6, 9, &[Kind::Redis6, Kind::Valkey9]);
}

#[test]
fn redis_7() {
    round_trip("redis_7", Kind::Redis7, 10, &[Kind::Redis7, Kind::Redis8]);
}

#[test]
fn redis_8() {
    round_trip("redis_8", Kind::Redis8, 11, &[Kind::Redis8, Kind::Valkey9]);
}

#[test]
fn valkey_9() {
    round_trip("valkey_9", Kind::Valkey9, 11, &[Kind::Valkey9, Kind::Redis8]);
}

/// After `script`, each of `losses` is reported with its count. Returns the keys that are imported
/// with the flag.
fn import_with_losses(
    test: &str,
    kind: Kind,
    script: &str,
    losses: &[(&str, u64)],
) -> Option<String> {
    let source = Server::start_with(test, kind, None, "--databases 32")?;
    source.run(script);
    let (dir, cluster) = (scratch(), one_node());
    let import = |flags: &str| {
        let line = format!("import --from {} {flags}", source.url(""));
        coracle(dir.path(), Some(&cluster), &line)
    };
    let mut client = cluster.nodes[0].client();
    let refused = import("");
    assert_refused(&refused, "nothing was imported");
    assert_eq!(words(&client.run("DBSIZE")), "0");
    for (what, count) in losses {
        let want = format!("unsupported: {what} ({count}");
        assert!(printed(&refused).contains(&want), "{want}: {}", printed(&refused));
    }
    let report = json(&import("--skip-unsupported -o json"));
    assert_eq!(report["unsupported"].as_array().unwrap().len(), losses.len(), "{report}");
    let keys = words(&client.run("KEYS *"));
    let mut keys = Vec::from_iter(keys.split(' '));
    keys.sort_unstable();
    Some(keys.join(" "))
}

#[test]
fn features_of_redis_8_are_lost_only_with_the_flag() {
    let script = "ARSET array 0 short 7 1.5 a-string-that-is-not-short
           ARINSERT array more
           VADD vectors VALUES 2 0.5 1.5 point
           XADD once IDMP producer message * a 1
           XADD released 1-1 a 1
           XGROUP CREATE released workers 0
           XREADGROUP GROUP workers ada STREAMS released >
           XNACK released workers FAIL IDS 1 1-1";
    let losses = [
        ("arrays", 1),
        ("values of the module type vectorset", 1),
        ("the ids of XADD IDMP", 1),
        ("pending entries that XNACK has released", 1),
    ];
    if let Some(left) = import_with_losses("features_of_redis_8", Kind::Redis8, script, &losses) {
        assert_eq!(left, "once released");
    }
}

#[test]
fn keys_beyond_the_limits_are_left_out_whole_and_only_with_the_flag() {
    let (long_key, limit) = ("k".repeat((64 << 10) + 1), 8 << 20);
    let script = format!(
        r"SETRANGE fits {limit} x
          SETRANGE too-long {} x
          EVAL redis.call('RPUSH','late','a',string.rep('x',{limit}+1),'b') 0
          EVAL redis.call('XADD','wide','*','a',string.rep('x',5e6),'b',string.rep('x',5e6)) 0
          EVAL redis.call('SET',ARGV[1],1) 0 {long_key}
          EVAL redis.call('SET','{}',1) 0
          SELECT 16
          SET far 1",
        256 << 20,
        reserved_key(),
    );
    let losses = [
        ("strings of more than 256 MiB, or elements of more than 8 MiB", 3),
        ("keys of more than 64 KiB", 1),
        ("keys that begin with a reserved prefix", 1),
        ("keys in databases above 15, except 100 to 163", 1),
    ];
    if let Some(left) = import_with_losses("keys_beyond_limits", Kind::Redis7, &script, &losses) {
        assert_eq!(left, "fits");
    }
}

/// As the inside of a string of Lua.
fn reserved_key() -> String {
    let key = coracle_engine::Database::new(1).unwrap().key(b"k");
    key.iter().map(|byte| format!("\\{byte}")).collect()
}

#[test]
fn a_dry_run_counts_libraries_and_needs_no_cluster() {
    let Some(source) = Server::start("a_dry_run", Kind::Redis7) else { return };
    source.run("DEBUG SET-ACTIVE-EXPIRE 0\nSET kept 1\nSET gone 1 PX 1");
    let library = "#!lua name=one\nredis.register_function('one', function() return 1 end)";
    source.client().call(&["FUNCTION", "LOAD", library]).unwrap();
    let report = json(&coracle(source.save(), None, "import dump.rdb --dry-run -o json"));
    assert_eq!(report["libraries"], 1, "{report}");
    assert_eq!((&report["expired"], &report["imported"]), (&json!(1), &json!(null)), "{report}");
    assert_eq!(report["databases"]["0"]["strings"], 1, "{report}");
}

#[test]
fn a_pattern_copies_keys_into_a_cluster_that_serves() {
    let Some(source) = Server::start_with("a_pattern", Kind::Redis7, None, "--databases 32") else {
        return;
    };
    source.run("MSET user:1 new user:2 new other new\nSELECT 20\nSET unsupported 1");
    let (dir, cluster) = (source.save(), one_node());
    let mut client = cluster.nodes[0].client();
    client.run("SET user:1 old");
    let import = |flags| coracle(dir, Some(&cluster), &format!("import dump.rdb -o json {flags}"));
    assert_refused(&import("--skip-unsupported"), "not empty");
    assert_refused(&import("--match user:*"), "lacks what the dump has in 1 key");
    assert_eq!(json(&import("--match user:* --keep-existing"))["imported"]["keys"], 0);
    assert_eq!(words(&client.run("MGET user:1 user:2 other")), "old new _");
    json(&import("--match user:* --replace"));
    assert_eq!(words(&client.run("MGET user:1 user:2 other")), "new new _");
}

/// What a node counts for its data, once its statistics have so many keys.
fn data_memory(client: &mut Client, keys: u64) -> f64 {
    let mut info = Info::default();
    wait_until("INFO has the new keys", || {
        info = Info::of(&client.run("INFO"));
        keys == 0 || info.text("db0").is_some_and(|it| it.starts_with(&format!("keys={keys},")))
    });
    let bytes = |name| info.get::<f64>(name).unwrap();
    let others = bytes("coracle_session_bytes") + bytes("coracle_value_cache_bytes");
    bytes("coracle_data_memory_bytes") - others
}

#[test]
fn the_estimate_of_memory_is_near_what_a_node_counts() {
    let Some(source) = Server::start("the_estimate_of_memory", Kind::Redis7) else { return };
    let each = |calls: &str| {
        source.client().call(&["EVAL", &format!("for i = 1, 2000 do {calls} end"), "0"])
    };
    let cases = [
        ("string", "redis.call('SET', 'string:' .. i, 'value', 'EX', 9999)"),
        ("short", "redis.call('SET', 'short:' .. i, string.rep('x', 60))"),
        ("long", "redis.call('SET', 'long:' .. string.rep('k', 40) .. i, string.rep('x', 99))"),
        ("hash", "redis.call('HSET', 'hash:' .. i, 'name', 'value', 'other', i)"),
        ("list", "redis.call('RPUSH', 'list', 'element:' .. i)"),
        ("zset", "redis.call('ZADD', 'zset', i, 'member:' .. i)"),
        ("stream", "redis.call('XADD', 'stream', '*', 'field', 'value:' .. i)"),
    ];
    cases.iter().for_each(|(_, calls)| assert_eq!(words(&each(calls).unwrap()), "_"));
    source.run("XGROUP CREATE stream g 0\nXREADGROUP GROUP g c STREAMS stream >");
    let (dir, cluster) = (source.save(), one_node());
    let mut client = cluster.nodes[0].client();
    let (mut keys, mut before) = (0, data_memory(&mut client, 0));
    let ratios = cases.map(|(name, _)| {
        let line = format!("import dump.rdb --match {name}* -o json");
        let report = json(&coracle(dir, Some(&cluster), &line));
        keys += report["imported"]["keys"].as_u64().unwrap();
        let after = data_memory(&mut client, keys);
        let counted = after - std::mem::replace(&mut before, after);
        (name, report["memory_bytes"].as_f64().unwrap() / counted)
    });
    assert!(ratios.iter().all(|(_, ratio)| (0.8..1.2).contains(ratio)), "{ratios:.2?}");
}
