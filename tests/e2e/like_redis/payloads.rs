//! Collections go from one server to the other with `DUMP` and `RESTORE`.

use coracle_engine::Reply;

use super::servers;
use crate::common::client::{Client, text};

/// Writes that make the key `k`, in which `#` stands for each of some numbers, and reads of it.
const CASES: &[(&str, &str)] = &[
    ("RPUSH k # -#00000 e#,LPUSH k 0#", "LRANGE k 0 -1"),
    ("SADD k #", "SORT k"),
    ("SADD k # m#", "SORT k ALPHA"),
    ("HSET k f# # # v", "HLEN k,HMGET k f1 f2 f600 1 2 600"),
    ("ZADD k # m# -#.5 # inf top", "ZRANGE k 0 -1 WITHSCORES"),
    ("XADD k #-1 f #,XADD k #-2 f v g #,XDEL k 1-1", STREAM_READS),
    ("XGROUP CREATE k g# 0 MKSTREAM", STREAM_READS),
    (
        "XADD k #-1 f v,XADD k #-2 f v,XGROUP CREATE k g 0,XGROUP CREATECONSUMER k g idle,\
         XREADGROUP GROUP g c# STREAMS k >,XCLAIM k g c1 0 #-2 RETRYCOUNT #,XDEL k 2-1",
        STREAM_READS,
    ),
];
const STREAM_READS: &str = "XINFO STREAM k FULL COUNT 0";

/// Redis packs the short collections, and not the long ones.
#[test]
fn each_server_restores_the_collections_of_the_other() {
    let Some((cluster, redis)) = servers("each_server_restores_the_collections_of_the_other")
    else {
        return;
    };
    let has_active_time = redis.version >= (7, 2);
    let mut servers = [cluster.nodes[0].client(), Client::connect(redis.port).expect("it serves")];
    for ((writes, reads), count) in CASES.iter().flat_map(|case| [(case, 2), (case, 600)]) {
        let is_stream = *reads == STREAM_READS;
        let read = |server: &mut Client| {
            let replies = reads.split(',').map(|line| server.run(line));
            Vec::from_iter(replies.map(|reply| comparable(reply, has_active_time)))
        };
        fill(&mut servers[1], writes, count);
        let want = read(&mut servers[1]);
        let [coracle, redis] = &mut servers;
        transfer(redis, coracle);
        assert!(read(coracle) == want, "{writes} × {count} from Redis");
        // Streams have RDB version 11, that of Redis 7.2.
        if has_active_time || !is_stream {
            transfer(coracle, redis);
            assert!(read(redis) == want, "{writes} × {count} back in Redis");
        }
    }

    let [coracle, _] = &mut servers;
    let script = "redis.call('RESTORE', KEYS[2], 0, redis.call('DUMP', KEYS[1])) \
                  return redis.call('XLEN', KEYS[2])";
    let reply = coracle.call(&["EVAL", script, "2", "k", "copy"]).expect("a reply");
    assert_eq!(reply, Reply::Integer(1199));
}

fn fill(server: &mut Client, writes: &str, count: usize) {
    server.run("DEL k");
    for (number, write) in (1..=count).flat_map(|n| writes.split(',').map(move |it| (n, it))) {
        let reply = server.run(&write.replace('#', &number.to_string()));
        assert!(!matches!(&reply, Reply::Error(text) if !text.starts_with("BUSY")), "{reply:?}");
    }
}

fn transfer(from: &mut Client, to: &mut Client) {
    let Reply::Bulk(payload) = from.run("DUMP k") else { panic!("no payload") };
    to.run("DEL k");
    assert_eq!(to.call(&[&b"RESTORE"[..], b"k", b"0", &payload]).expect("a reply"), Reply::OK);
}

/// Removes the fields of `XINFO` that describe the server, or that only some versions have.
fn comparable(reply: Reply, has_active_time: bool) -> Reply {
    const OWN: [&str; 6] = ["radix-", "idmp-", "pids-", "iids-", "nacked-", "lag"];
    let Reply::Array(items) = reply else { return reply };
    let (mut items, mut kept) = (items.into_iter(), Vec::new());
    while let Some(item) = items.next() {
        let name = if matches!(item, Reply::Bulk(_)) { text(&item) } else { String::new() };
        if OWN.iter().any(|it| name.starts_with(it)) || (name == "active-time" && !has_active_time)
        {
            items.next();
        } else {
            kept.push(comparable(item, has_active_time));
        }
    }
    Reply::Array(kept)
}
