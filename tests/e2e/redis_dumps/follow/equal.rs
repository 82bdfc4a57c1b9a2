//! After a cut-over the cluster has what the server has.

use std::time::SystemTime;

use coracle_engine::Reply;
use coracle_tls::issue::{Authority, Validity};

use super::super::data::{assert_same, contents, fill};
use super::super::{files_in, json, printed};
use super::{KINDS, Kind, Move};
use crate::common::client::{text, words};
use crate::common::relay::Relay;
use crate::common::wait_until;
use crate::like_redis::{Generator, NEWER_THEMES};

#[test]
fn all_types_arrive_by_the_dump_and_by_the_writes() {
    for (kind, is_in_dump) in KINDS.into_iter().flat_map(|kind| [(kind, true), (kind, false)]) {
        let diskless = format!("--repl-diskless-sync {}", if is_in_dump { "yes" } else { "no" });
        let Some(it) = Move::with("all_types_arrive", kind, &diskless) else { continue };
        if is_in_dump {
            fill(&it.source, kind);
        }
        let mut follower = it.follow("");
        assert!(it.ask("GET text").starts_with("LOADING"));
        if !is_in_dump {
            fill(&it.source, kind);
        }
        let result = it.cut_over("--compare-all");
        assert_eq!(result["keys"], result["compared"], "{kind:?}");
        assert_eq!(result["copied"], 0, "{kind:?}: {}", follower.output());
        let version = match kind {
            Kind::Redis6 => 9,
            Kind::Redis7 => 10,
            _ => 11,
        };
        let want = contents(it.source.client(), version);
        assert_same(&contents(it.cluster.nodes[0].client(), version), &want);
        assert!(follower.wait().success());
        assert_eq!(files_in(it.dir.path()), ["log"], "the spool is gone");
    }
}

/// Whatever a server makes of a command for its replicas can be replayed, and has the same effect.
#[test]
fn random_commands_leave_equal_data() {
    for (number, kind) in (0..).zip(KINDS) {
        let Some(it) = Move::new("random_commands_leave_equal_data", kind) else { continue };
        let (_follower, mut client) = (it.follow("--map-db 1:100"), it.source.client());
        it.source.run("SET dumped value");
        let Reply::Bulk(payload) = client.run("DUMP dumped") else { panic!("no payload") };
        let payloads = [payload];
        for seed in 17 * number..17 * (number + 1) {
            client.run(&format!("SELECT {}", seed % 16));
            let mut generators = vec![Generator::new(seed, &payloads)];
            generators
                .extend((number > 1).then(|| Generator::among(&NEWER_THEMES, seed, &payloads)));
            for mut generator in generators {
                let mut calls: Vec<_> = (0..6).flat_map(|_| generator.content(true)).collect();
                calls.extend((0..300).map(|_| generator.call()));
                calls.retain(|call| !is_abuse(call));
                calls.iter().for_each(|call| drop(client.call(call).unwrap()));
            }
        }
        it.pause();
        let output = it.run("--cutover --compare-all -o json");
        assert!(output.status.success(), "{kind:?}: {}", printed(&output));
        let result = json(&output);
        assert!(result["writes"].as_u64() > Some(500), "{kind:?}: {result}");
    }
}

/// Whether some server crashes at this call, or does not tell its replicas what it has done, or
/// accepts what Coracle refuses. The last two stop the move, with their cause.
fn is_abuse(call: &[Vec<u8>]) -> bool {
    let line = String::from_utf8_lossy(&call.join(&b' ')).to_lowercase();
    let count = |words: &[&str]| line.split(' ').filter(|it| words.contains(it)).count();
    let overflows = line.contains(" -922337203685477580") || line.contains(" 922337203685477580");
    let has = |start, word| line.starts_with(start) && line.contains(word);
    (overflows && !line.starts_with("bitfield"))
        || count(&["ex", "px", "exat", "pxat"]) > 1
        || count(&["limit"]) > 1
        || count(&["ifdeq", "ifdne"]) > 0
        || has("bitfield", " fail")
        || has("bitop", "")
        || has("hincrbyfloat", "inf")
        || has("georadius", " -1 ")
        || (has("hgetdel", "") && !line.contains(" fields "))
        || (has("hsetex", "") && call[1].len() > 1 && !call[1].starts_with(b"{"))
}

/// The renewal arrives long after the time that the cluster knows (RedisShake #981).
#[test]
fn a_lock_that_is_renewed_during_an_outage_survives() {
    for kind in KINDS {
        let Some(mut it) = Move::new("a_lock_that_is_renewed", kind) else { continue };
        let relay = Relay::start(it.cluster.nodes[0].ports.plain, "RENAME");
        let direct = std::mem::replace(&mut it.endpoints, relay.endpoint.clone());
        let (_follower, mut client) = (it.follow(""), it.source.client());
        it.endpoints = direct;
        // The filler puts the renewal into a later transaction.
        let script = "redis.call('SET', 'lock', 'me', 'PX', 1000)
                      redis.call('SET', 'brief', 'x', 'PX', 1300)
                      for i = 1, 2500 do redis.call('SET', 'filler', i) end
                      redis.call('SETEX', 'a', 6000, 'v')
                      redis.call('RENAME', 'a', 'b')
                      redis.call('EXPIRE', 'lock', 5000)
                      return redis.call('COPY', 'b', 'c', 'DB', 2)";
        assert_eq!(words(&client.call(&["EVAL", script, "0"]).unwrap()), "1");
        relay.release_after(|| {
            wait_until("the first time has passed", || words(&client.run("EXISTS brief")) == "0");
        });
        it.cut_over("");
        assert_eq!((it.ask("GET lock"), it.ask("EXISTS brief")), ("me".into(), "0".into()));
        for (database, key) in [(0, "lock"), (0, "b"), (2, "c")] {
            let now_ms = || SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64;
            client.run(&format!("SELECT {database}"));
            let before_ms = now_ms();
            let left_ms: i64 = words(&client.run(&format!("PTTL {key}"))).parse().unwrap();
            let want = before_ms + left_ms - 2..now_ms() + left_ms + 100;
            let got: i64 =
                it.ask(&format!("SELECT {database}; PEXPIRETIME {key}")).parse().unwrap();
            assert!(want.contains(&got), "{kind:?} {key}: {got} is not in {want:?}");
        }
    }
}

/// A replica of Redis lacks the second deliveries, and in old versions the lag.
#[test]
fn what_replication_leaves_out_of_consumer_groups_is_copied() {
    for kind in KINDS {
        let Some(it) = Move::new("what_replication_leaves_out", kind) else { continue };
        let script = "for i = 1, 5000 do redis.call('XADD', KEYS[1], i .. '-1', 'f', 'v') end";
        let mut client = it.source.client();
        let mut fill = |key: &str| {
            client.call(&["EVAL", script, "1", key]).unwrap();
            client.run(&format!("XGROUP CREATE {key} all 0"));
            client.run(&format!("XREADGROUP GROUP all ada COUNT 4500 STREAMS {key} >"));
        };
        fill("old");
        let _follower = it.follow("");
        fill("temporary");
        it.source.run(
            "RENAME temporary new
             XDEL new 7-1
             XCLAIM new all bob 0 7-1 8-1
             XREADGROUP GROUP all ada COUNT 2100 STREAMS old new 10-1 0
             XREADGROUP GROUP all idle STREAMS old 0
             GEOADD places 13.4 52.5 a 2.35 48.85 b 11.6 48.1 c
             GEOSEARCHSTORE near places FROMMEMBER a BYRADIUS 2000 km STOREDIST",
        );
        it.cut_over("--compare-all");
        for key in ["old", "new"] {
            let [theirs, ours] =
                [it.source.client(), it.cluster.nodes[0].client()].map(|mut it| {
                    let Reply::Array(all) = it.run(&format!("XPENDING {key} all - + 9999")) else {
                        panic!("no list");
                    };
                    let without_time = |entry| {
                        let entry = words(entry);
                        let [id, owner, idle_ms, count] = entry.split(' ').collect::<Vec<_>>()[..]
                        else {
                            panic!("{entry}");
                        };
                        assert!(idle_ms.parse::<u64>().unwrap() < 600_000, "{entry}");
                        format!("{id} {owner} {count}")
                    };
                    (
                        all.iter().map(without_time).collect::<Vec<_>>(),
                        words(&it.run(&format!("XINFO GROUPS {key}"))),
                    )
                });
            assert!(theirs.0 == ours.0 && theirs.0[20].ends_with("ada 2"), "{kind:?} {key}");
            assert!(ours.1.starts_with(&theirs.1), "{kind:?}: {} and {}", theirs.1, ours.1);
        }
    }
}

#[test]
fn functions_and_the_times_of_fields_follow() {
    let library = |name: &str, result: u8| {
        format!(
            "#!lua name={name}\nredis.register_function('{name}', function() return {result} end)"
        )
    };
    for kind in [Kind::Redis8, Kind::Valkey9] {
        let Some(it) = Move::new("functions_and_the_times_of_fields_follow", kind) else {
            continue;
        };
        let mut client = it.source.client();
        let mut load = |name, result| {
            let reply = client.call(&["FUNCTION", "LOAD", "REPLACE", &library(name, result)]);
            assert_eq!(text(&reply.unwrap()), name);
        };
        load("kept", 1);
        load("deleted", 1);
        it.source.run("HSETEX hash EX 5000 FIELDS 2 a 1 b 2");
        let _follower = it.follow("");
        load("kept", 2);
        load("added", 3);
        it.source.run(
            "FUNCTION DELETE deleted\nHEXPIRE hash 7000 FIELDS 1 b\nHSETEX hash PX 1 FIELDS 1 c 3",
        );
        it.cut_over("");
        assert_eq!([it.ask("FCALL kept 0"), it.ask("FCALL added 0")], ["2", "3"]);
        assert!(it.ask("FCALL deleted 0").contains("not found"));
        let times = "HPEXPIRETIME hash FIELDS 2 a b";
        assert_eq!(it.ask(times), words(&it.source.client().run(times)));
        assert_eq!(it.ask("HLEN hash"), "2");
    }
}

/// The user has the rights that the manual lists, so it could not change the source.
#[test]
fn a_server_with_tls_and_a_user_is_followed() {
    let Some(mut it) = Move::new("a_server_with_tls_and_a_user", Kind::Redis8) else { return };
    let (day, port) = (Validity::days(1), it.source.ports.core);
    let (ca, folder) = (Authority::new(day), it.source.dir.path());
    ca.own().write(it.dir.path(), "ca").unwrap();
    ca.node(&["127.0.0.1"], "redis", day).unwrap().write(folder, "redis").unwrap();
    let page = include_str!("../../../../docs/coming-from-redis.md");
    let rights = page.split('`').find(|it| it.starts_with("~* +psync")).unwrap();
    it.source.run(&format!(
        "ACL SETUSER mover on >secret {}
         CONFIG SET tls-auth-clients no tls-cert-file redis.crt tls-key-file redis.key
         CONFIG SET tls-port {port}
         SELECT 3
         SET left-out 1",
        rights.replace('\n', " ")
    ));
    it.from = format!("rediss://mover:secret@127.0.0.1:{port}");
    let flags = "--from-cacert ca.crt";
    let _follower = it.follow(&format!("{flags} --db 0,1 --map-db 0:100"));
    it.source.run(&format!(
        "SET long {}
         XGROUP CREATE jobs all $ MKSTREAM
         XADD jobs * f v
         XREADGROUP GROUP all ada STREAMS jobs >
         SET moved 1
         MOVE moved 1
         SELECT 3
         FLUSHDB",
        "x".repeat(1 << 20)
    ));
    assert_eq!(it.cut_over(flags)["keys"], 3);
    assert_eq!(
        [it.ask("SELECT 100; STRLEN long"), it.ask("SELECT 1; GET moved")],
        ["1048576", "1"]
    );
    assert_eq!(it.ask("DBSIZE"), "0");
}

#[test]
fn a_full_spool_holds_the_writes_up_and_loses_none() {
    let Some(it) = Move::new("a_full_spool", Kind::Redis8) else { return };
    let (follower, mut client) = (it.follow("--spool spool --spool-size 1MiB"), it.source.client());
    it.cluster.nodes[0].pause();
    for number in 0..40 {
        // One command is larger than the spool.
        let value = "x".repeat(if number == 30 { 10 << 20 } else { 200_000 });
        client.call(&["SET", &format!("key{number}"), &value]).unwrap();
    }
    wait_until("the spool is full", || follower.output().contains("the spool is full"));
    let files = it.dir.path().join("spool").read_dir().unwrap().flatten();
    let bytes: u64 = files.map(|file| file.metadata().unwrap().len()).sum();
    assert!(bytes < 3 << 19, "{bytes}");
    it.cluster.nodes[0].resume();
    assert_eq!(it.cut_over("--spool spool --compare-all")["compared"], 40);
}
