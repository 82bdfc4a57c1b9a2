//! What cannot work is refused with its cause, and opens no cluster.

use super::super::{assert_refused, files_in, json, printed};
use super::{KINDS, Kind, Move, assert_stops};
use crate::common::clock::Clock;
use crate::common::relay::{Relay, has_word, tap};

#[test]
fn a_cut_over_needs_a_follower_and_a_pause_that_lasts() {
    for kind in KINDS {
        let Some(mut it) = Move::new("a_cut_over_needs", kind) else { continue };
        assert_refused(&it.run("--cutover"), "no import into this cluster follows");
        let mut follower = it.follow("");
        assert_refused(&it.run("--follow"), "another import is using the spool");
        assert_refused(&it.run("--follow --spool other"), "another loader is running");
        assert_refused(&it.run("--cutover"), "CLIENT PAUSE 600000 WRITE");

        it.source.run("SET key 1");
        it.pause();
        let relay = Relay::start(it.cluster.nodes[0].ports.plain, "PEXPIRETIME");
        let direct = std::mem::replace(&mut it.endpoints, relay.endpoint.clone());
        let mut cut_over = it.start("--cutover");
        relay
            .release_after(|| it.source.run("CLIENT UNPAUSE\nSET key 2\nCLIENT PAUSE 60000 WRITE"));
        assert_stops(&mut cut_over, "has ended");
        follower.assert_running();
        it.endpoints = direct;
        it.cut_over("");
        assert_eq!(it.ask("GET key"), "2");
    }
}

/// No write names these keys, so only the sample can find them.
#[test]
fn data_that_differs_keeps_the_cluster_closed() {
    let Some(it) = Move::new("data_that_differs", Kind::Redis8) else { return };
    it.source
        .run(&format!("SET key 1 PXAT 9999999999999\nRPUSH large {}", "element ".repeat(60_000)));
    let _follower = it.follow("");
    let cases = [
        ("'SET', 'key', 2, 'KEEPTTL'", "key 'key' of database 0: the values differ"),
        ("'EXPIRE', 'key', 6000", "the expiry times differ"),
        ("'RENAME', 'key', 'other'", "key 'other' of database 0: the cluster lacks it"),
        ("'RPUSH', 'large', 'x'", "key 'large' of database 0: the values differ"),
    ];
    for (call, want) in cases {
        it.write_secretly(call);
        it.pause();
        assert_refused(&it.run("--cutover"), want);
        assert!(it.ask("GET key").starts_with("LOADING"));
        it.source.run("CLIENT UNPAUSE");
        it.write_secretly("'DEL', 'other'");
        it.write_secretly("'SET', 'key', 1, 'PXAT', '9999999999999'");
    }
    it.write_secretly("'DEL', 'large'");
    it.pause();
    assert_refused(
        &it.run("--cutover"),
        "the server has 1 keys, of which 1 expire; the cluster has 2",
    );
}

#[test]
fn a_write_that_cannot_be_replayed_stops_the_follower_until_a_restart() {
    let Some(it) = Move::new("a_write_that_cannot_be_replayed", Kind::Redis8) else { return };
    let long_key = format!("SET before 1\nSET {0} 1\nDEL {0}", "k".repeat(70_000));
    let cases = [
        ("FLUSHDB", "FLUSHDB: a flush"),
        ("SWAPDB 0 1", "Coracle cannot swap"),
        ("SET a x\nBITOP DIFF b a a", "'DIFF' is not supported"),
        (&long_key, "SET kkk"),
    ];
    for (lines, want) in cases {
        let mut follower = it.follow("--restart");
        it.source.run(lines);
        assert_stops(&mut follower, want);
        assert_refused(&it.run("--follow"), want);
        it.pause();
        assert_refused(&it.run("--cutover"), want);
        it.source.run("CLIENT UNPAUSE");
    }
    let _follower = it.follow("--restart");
    it.cut_over("--compare-all");
    assert_eq!(it.ask("GET before"), "1");
}

#[test]
fn nothing_is_changed_for_a_source_that_cannot_be_followed() {
    let test = "nothing_is_changed_for_a_source";
    let cases = [
        (Kind::Redis8, "--cluster-enabled yes", "", "a Redis Cluster, which cannot be followed"),
        (Kind::Redis6, "--lua-replicate-commands no", "", "lua-replicate-commands yes"),
        (Kind::Redis8, "", "ACL SETUSER default -psync", "import the dump file of a backup"),
        (Kind::Redis8, "--databases 20", "SELECT 19\nSET key 1", "leaves out no keys"),
    ];
    for (kind, settings, lines, want) in cases {
        let Some(it) = Move::with(test, kind, settings) else { continue };
        it.source.run(lines);
        assert_refused(&it.run("--follow --skip-unsupported --dry-run"), want);
        assert_refused(&it.run("--follow --skip-unsupported"), want);
        assert_eq!(it.ask("DBSIZE"), "0");
        assert_eq!(files_in(it.dir.path()), [""; 0]);
    }
    let Some(it) = Move::new(test, Kind::Redis8) else { return };
    for flags in ["--follow --match a*", "--follow a.rdb", "--cutover --dry-run", "--restart"] {
        assert_eq!(it.run(flags).status.code(), Some(2), "{flags}");
    }
    assert_refused(&it.run(&format!("--follow --from {}", it.from)), "only one server");
    it.ask("SET key 1");
    assert_refused(&it.run("--follow"), "the cluster is not empty");
}

/// Services that rename the command have changed Redis for it. Another spelling stands in for that.
#[test]
fn psync_may_have_another_name() {
    let test = "psync_may_have_another_name";
    let Some(mut it) = Move::new(test, Kind::Redis8) else { return };
    let relay = tap(it.source.ports.plain, |requests| !has_word(requests, "PSYNC"));
    it.from = format!("redis://{relay}");
    let _follower = it.follow("--psync-command pSync");

    let Some(it) = Move::with(test, Kind::Redis8, "--rename-command PSYNC XPSYNC") else { return };
    assert_refused(&it.run("--follow"), "--psync-command");
    assert_refused(&it.run("--follow --psync-command XPSYNC"), "rename-command");
}

#[test]
fn clocks_that_are_apart_stop_the_move_unless_that_is_accepted() {
    let Some(mut it) = Move::new("clocks_that_are_apart", Kind::Redis8) else { return };
    let clock = Clock::new(it.dir.path(), 600);
    it.cluster.nodes[0].kill();
    it.cluster.nodes[0].start_with(&clock.environment());
    it.cluster.wait_until_ready();
    assert_refused(&it.run("--follow --dry-run"), "the cluster are 600 s apart");
    assert_refused(&it.run("--follow"), "the cluster are 600 s apart");
    let _follower = it.follow("--accept-clocks");
    it.pause();
    assert_refused(&it.run("--cutover"), "the cluster are 600 s apart");
    it.cut_over("--accept-clocks");
}

#[test]
fn each_missing_right_is_named_before_the_pause() {
    let Some(mut it) = Move::new("each_missing_right_is_named", Kind::Redis8) else { return };
    it.from = it.source.url("mover:secret@");
    let cases = [
        ("-client|list -hscan", "needs: CLIENT LIST, HSCAN"),
        ("-pfcount", "needs: PFCOUNT"),
        ("-exec", "needs: EXEC"),
        ("-memory -function|dump", "needs: FUNCTION DUMP, MEMORY USAGE"),
        ("resetkeys ~shop:*", "DUMP, GET, STRLEN"),
    ];
    for (rules, want) in cases {
        it.source.run(&format!("ACL SETUSER mover on >secret allkeys +@all {rules}"));
        assert_refused(&it.run("--follow --dry-run"), want);
        assert_refused(&it.run("--follow"), want);
    }
    assert_eq!(it.source.client().info::<u32>("sync_full"), 0, "the server was spared the fork");
}

#[test]
fn a_partial_move_says_how_the_server_goes_on() {
    let policy = "--maxmemory-policy allkeys-lru";
    let Some(it) = Move::with("a_partial_move", Kind::Redis8, policy) else { return };
    it.source.run("SET page 1 EX 900\nSELECT 1\nSET login 1");
    let text = printed(&it.run("--follow --dry-run"));
    assert!(text.contains("nearly all keys expire: 0; keep a cache in Redis"), "{text}");
    let _follower = it.follow("--db 1,2");
    it.pause();
    for _ in 0..2 {
        let text = printed(&it.run("--cutover"));
        assert!(
            text.contains("clients of databases 1") && text.contains("CLIENT UNPAUSE"),
            "{text}"
        );
    }
}

#[test]
fn a_dry_run_names_what_will_not_work() {
    let settings = "--maxmemory-policy allkeys-lru --repl-backlog-size 1mb";
    for kind in KINDS {
        let Some(it) = Move::with("a_dry_run_names", kind, settings) else { continue };
        it.source.run("SET key 1\nSWAPDB 1 2\nLOLWUT\nCONFIG SET notify-keyspace-events Ex");
        let changes: u64 = it.source.client().info("rdb_changes_since_last_save");
        let text = printed(&it.run("--dry-run"));
        for want in
            ["on keys that were used: SWAPDB (1)", "LOLWUT (1)", "allkeys-lru", "maxmemory of"]
        {
            assert!(text.contains(want), "{want}: {text}");
        }
        let report = json(&it.run("--follow --dry-run -o json"));
        let topics = report["findings"].as_array().unwrap().iter().map(|it| &it["topic"]);
        let want = ["commands", "commands", "eviction", "notifications", "replay", "backlog"];
        assert_eq!(Vec::from_iter(topics), want, "{kind:?}");
        assert!(it.source.client().info::<u64>("rdb_changes_since_last_save") <= changes);
    }
}
