//! Every key that is written while a server is followed is compared, and copied if it differs.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};

use super::super::data::{assert_same, contents};
use super::{KINDS, Kind, Move, wait_for_text};
use crate::common::client::words;
use crate::common::relay::Relay;
use crate::common::wait_until;

/// One key of each type, too large to be read at once.
const FILL_LARGE: &str = "
    local pad = string.rep('.', 100)
    for i = 1, 7000 do
        call('HSET', 'hash', i, pad) call('SADD', 'set', i .. pad) call('RPUSH', 'list', i .. pad)
        call('ZADD', 'zset', i / 7, i .. pad) call('XADD', 'stream', i .. '-1', 'f', pad)
    end
    call('SETRANGE', 'text', 1500000, 'end')";

#[track_caller]
fn assert_equal(it: &Move) {
    assert_same(&contents(it.cluster.nodes[0].client(), 9), &contents(it.source.client(), 9));
}

#[test]
fn writes_that_have_another_result_in_the_cluster_are_copied() {
    for kind in KINDS {
        let Some(it) = Move::new("writes_that_have_another_result", kind) else { continue };
        it.script(
            "for i = 0, 299 do
                 call('SET', 'city:' .. i, i % 3) call('RPUSH', 'users', i * 7 % 300)
                 call('PFADD', 'seen', i)
             end
             call('SET', 'wrong', 1) call('SET', 'timed', 1) call('SET', 'lasting', 1, 'EX', 9000)",
        );
        let follower = it.follow("--map-db 1:100");
        it.script(
            "call('SORT', 'users', 'BY', 'city:*', 'ALPHA', 'LIMIT', 0, 10, 'STORE', 'page')
             call('LMOVE', 'page', 'derived', 'LEFT', 'LEFT')
             call('PFCOUNT', 'seen') call('BITOP', 'NOT', 'bits', 'seen')
             secretly('DEL', 'wrong') call('RPUSH', 'wrong', 'x')
             call('INCR', 'timed') secretly('EXPIRE', 'timed', 9000)
             call('INCR', 'lasting') secretly('PERSIST', 'lasting')
             call('SET', 'gone', 1) secretly('DEL', 'gone')
             call('SELECT', 1) call('SET', 'mapped', 1) secretly('SET', 'mapped', 2)",
        );
        let copied = it.cut_over("--compare-all")["copied"].as_u64().unwrap();
        assert!(copied >= 5, "{kind:?}: {}", follower.output());
        assert!(follower.output().contains("key 'wrong' of database 0: the values differ"));
        for line in ["LRANGE page 0 -1", "LRANGE derived 0 -1", "GET bits", "LRANGE wrong 0 -1"] {
            let [theirs, ours] = [it.source.client(), it.cluster.nodes[0].client()];
            assert_eq!({ ours }.run(line), { theirs }.run(line), "{kind:?}: {line}");
        }
        assert_eq!([it.ask("TTL lasting"), it.ask("EXISTS gone")], ["-1", "0"]);
        assert!(it.ask("TTL timed").starts_with(['8', '9']));
        assert_eq!(it.ask("SELECT 100; GET mapped"), "2");
    }
}

/// The first script differs where it writes. The second differs elsewhere, and keeps the lengths.
#[test]
fn large_keys_are_compared_where_they_were_written_and_then_whole() {
    let scripts = [
        "call('HSET', 'hash', 3500, 'a') secretly('HSET', 'hash', 3500, 'b')
         call('SADD', 'set', 'a') secretly('SREM', 'set', 'a') secretly('SADD', 'set', 'b')
         for i = 1, 6000 do call('LPUSH', 'list', i) end secretly('LSET', 'list', 5900, 'b')
         call('ZADD', 'zset', 1, 'a') secretly('ZADD', 'zset', 2, 'a')
         call('XADD', 'stream', '8000-1', 'f', 'a') secretly('XDEL', 'stream', '1-1')
         call('SETBIT', 'text', 6000000, 1) secretly('SETBIT', 'text', 6000001, 1)",
        "local pad = string.rep('.', 100)
         secretly('HSET', 'hash', 3000, 'c') secretly('LSET', 'list', 3000, 'c')
         secretly('SREM', 'set', 3000 .. pad) secretly('SADD', 'set', 'c')
         secretly('ZINCRBY', 'zset', 0.001, 3000 .. pad) secretly('SETRANGE', 'text', 99, 'c')
         call('XDEL', 'stream', '9-1')
         for _, key in ipairs(call('KEYS', '*')) do call('PEXPIREAT', key, '9999999999999') end",
    ];
    for (kind, script, count) in [(Kind::Valkey9, scripts[0], 6), (Kind::Redis6, scripts[1], 5)] {
        let Some(it) = Move::new("large_keys_are_compared", kind) else { continue };
        it.script(FILL_LARGE);
        let follower = it.follow("");
        it.script(script);
        let found = || follower.output().matches("differ; copying it").count();
        wait_until("the differences are found", || found() >= count);
        assert_eq!(it.cut_over("--compare-all")["copied"], count, "{}", follower.output());
        for line in ["HMGET hash 3000 3500", "LINDEX list 5900", "LINDEX list 3000", "XLEN stream"]
        {
            assert_eq!(it.ask(line), words(&it.source.client().run(line)), "{kind:?}: {line}");
        }
    }
}

/// The cut-over gave such keys half a second, and a new follower forgot them. So many long names do
/// not fit into the marker, and the sample reads one page of each key.
#[test]
fn no_cut_over_passes_a_written_key_that_was_never_compared_whole() {
    for is_killed in [false, true] {
        let Some(mut it) = Move::new("no_cut_over_passes_a_written", Kind::Redis8) else { return };
        let each = "for i = 1, 8 do local key = i .. string.rep('.', 40000)";
        it.script(&format!("{each} call('SETRANGE', key, 600000, 'a') end"));
        let relay = Relay::start(it.cluster.nodes[0].ports.plain, "GETRANGE");
        let direct = std::mem::replace(&mut it.endpoints, relay.endpoint.clone());
        let mut follower = Some(it.follow(""));
        it.endpoints = direct;
        it.script(&format!(
            "{each} call('SETBIT', key, 0, 1) secretly('SETBIT', key, 9999, 1) end"
        ));
        relay.release_after(|| drop(follower.take_if(|_| is_killed)));
        assert_eq!(it.cut_over("")["copied"], 8, "killed: {is_killed}");
        assert_equal(&it);
    }
}

/// The server is always ahead of the cluster, which must not look like a difference.
#[test]
fn keys_that_are_written_all_the_time_never_differ() {
    let Some(it) = Move::new("keys_that_are_written_all_the_time", Kind::Redis8) else { return };
    it.script(FILL_LARGE);
    let is_over = AtomicBool::new(false);
    let calls = |name: &str| {
        let stats = words(&it.source.client().run("INFO commandstats"));
        let count = stats.split_once(&format!("cmdstat_{name}:calls=")).map(|it| it.1);
        count.and_then(|it| it.split(',').next()?.parse::<u32>().ok()).unwrap_or(0)
    };
    let follower = std::thread::scope(|scope| {
        scope.spawn(|| {
            let (mut client, mut random) = (it.source.client(), fastrand::Rng::with_seed(1));
            while !is_over.load(Ordering::Relaxed) {
                let line = *random
                    .choice(&[
                        "HSET hash # #",
                        "HDEL hash #",
                        "HPEXPIRE hash 5 FIELDS 1 #",
                        "SADD set #",
                        "SPOP set",
                        "RPUSH list # #",
                        "LPUSH list #",
                        "LPOP list",
                        "LMOVE list list RIGHT LEFT",
                        "ZINCRBY zset 0.1 #",
                        "ZPOPMIN zset",
                        "XADD stream MAXLEN 7000 * f #",
                        "XDELEX stream IDS 1 #-1",
                        "SETBIT text #00 1",
                        "SET key:# # PX 20",
                    ])
                    .unwrap();
                client.run(&line.replace('#', &random.u32(1..9000).to_string()));
                std::thread::sleep(std::time::Duration::from_micros(500));
            }
        });
        let waited = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            let follower = it.follow("");
            wait_until("all were scanned", || {
                ["hscan", "sscan", "zscan"].iter().all(|it| calls(it) > 3)
            });
            follower
        }));
        is_over.store(true, Ordering::Relaxed);
        waited.unwrap()
    });
    assert_eq!(it.cut_over("--compare-all")["copied"], 0, "{}", follower.output());
}

/// The follower is killed between the replay and the comparison.
#[test]
fn the_next_follower_compares_what_the_last_has_left() {
    let cases = [(true, true), (false, true), (false, false)];
    for (has_spool, has_backlog) in cases {
        let backlog = if has_backlog { "" } else { "--repl-backlog-size 16kb" };
        let Some(mut it) = Move::with("the_next_follower", Kind::Redis8, backlog) else { return };
        let relay = Relay::start(it.cluster.nodes[0].ports.plain, "PEXPIRETIME");
        let direct = std::mem::replace(&mut it.endpoints, relay.endpoint.clone());
        let follower = it.follow("--spool spool");
        it.script(
            "call('SELECT', 3) call('SET', 'key', 1) secretly('SET', 'key', 2)
             for i = 1, 9 do call('SET', 'filler', string.rep('x', 20000)) end",
        );
        relay.release_after(|| drop(follower));
        it.endpoints = direct;
        if !has_spool {
            fs::remove_dir_all(it.dir.path().join("spool")).unwrap();
        }
        let mut follower = it.follow("--spool spool");
        wait_for_text(&mut follower, "key 'key' of database 3: the values differ");
        let output = follower.output();
        assert_eq!(output.contains("all keys are compared"), !has_backlog, "{output}");
        it.cut_over("--spool spool");
        assert_equal(&it);
    }
}

#[test]
fn a_field_keeps_the_time_that_the_writes_drop() {
    let Some(it) = Move::new("a_field_keeps_the_time", Kind::Redis740) else { return };
    it.script(
        "for i = 1, 5000 do call('HSET', 'large', i, 1.5) end call('HSET', 'small', 7, 1.5)
         call('HEXPIRE', 'large', 9000, 'FIELDS', 1, 7)
         call('HEXPIRE', 'small', 9000, 'FIELDS', 1, 7)",
    );
    let _follower = it.follow("");
    it.source.run("HINCRBYFLOAT large 7 0.25\nHINCRBYFLOAT small 7 0.25");
    assert_eq!(it.cut_over("")["copied"], 2);
    for line in ["HPEXPIRETIME large FIELDS 1 7", "HPEXPIRETIME small FIELDS 1 7", "HGET large 7"] {
        assert_eq!(it.ask(line), words(&it.source.client().run(line)), "{line}");
    }
}

/// An application has given milliseconds in place of seconds.
#[test]
fn far_times_of_fields_are_cut_down_as_in_a_dump() {
    let Some(it) = Move::new("far_times_of_fields", Kind::Valkey9) else { return };
    let far = "1800000000000";
    it.source.run(&format!("HSETEX old EXAT {far} FIELDS 1 f v"));
    let _follower = it.follow("--skip-unsupported");
    it.source.run(&format!(
        "HSETEX new EXAT {far} FIELDS 1 f v\nHSET later f v\nHEXPIREAT later {far} FIELDS 1 f"
    ));
    assert_eq!(it.cut_over("")["copied"], 0);
    for key in ["old", "new", "later"] {
        assert_eq!(it.ask(&format!("HPEXPIRETIME {key} FIELDS 1 f")), "70368744177663", "{key}");
    }
}
