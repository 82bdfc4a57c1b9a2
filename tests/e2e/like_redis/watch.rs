//! Writes that leave a key as it is. Redis counts some of them as a change for `WATCH`, and random
//! commands rarely meet one.

use coracle_engine::Reply;

use super::servers;
use crate::common::client::Client;

/// What creates the key, and the writes.
const CASES: &[(&str, &str)] = &[
    ("PING", "DEL k,LTRIM k 0 -1,GETEX k PXAT 9000000000000,SUNIONSTORE k none"),
    ("SET k 1", "SET k 1,SET k 1 NX,INCRBY k 0,PERSIST k,GETEX k PERSIST,RENAME k k"),
    ("SET k 1 PXAT 9000000000000", "PEXPIREAT k 9000000000000,GETEX k PXAT 9000000000000"),
    ("RPUSH k a", "LTRIM k 0 -1,LSET k 0 a,LREM k 0 z,LPOP k 0,LMOVE k k LEFT LEFT"),
    ("HSET k a 1", "HSET k a 1,HSETNX k a 1,HINCRBY k a 0,HDEL k z"),
    ("SADD k a", "SADD k a,SREM k z,SPOP k 0,SMOVE k k a"),
    ("ZADD k 1 a", "ZADD k 1 a,ZINCRBY k 0 a,ZREM k z,ZREMRANGEBYRANK k 5 6"),
    ("XADD k 1 a b", "XTRIM k MAXLEN 5,XDEL k 7"),
];

fn is_noticed(client: &mut Client, create: &str, write: &str) -> bool {
    for line in ["DEL k", create, "WATCH k", write, "MULTI", "SET other 1"] {
        let reply = client.run(line);
        assert!(!matches!(reply, Reply::Error(_)), "{line}: {reply:?}");
    }
    client.run("EXEC") != Reply::Array(vec![Reply::OK])
}

/// `LTRIM` and `GETEX` left the version of such a key.
#[test]
fn writes_without_a_change_are_watched_as_in_redis() {
    let Some((cluster, redis)) = servers("writes_without_a_change") else { return };
    let mut clients = [cluster.nodes[0].client(), Client::connect(redis.port).expect("it serves")];
    for select in ["SELECT 0", "SELECT 100"] {
        assert_eq!(clients[0].run(select), Reply::OK);
        for (create, writes) in CASES {
            for write in writes.split(',') {
                let script = format!("EVAL redis.call(unpack(ARGV)) 2 k none {write}");
                for line in [write, &script] {
                    let [ours, theirs] = clients.each_mut().map(|it| is_noticed(it, create, line));
                    assert_eq!(ours, theirs, "{select}, {create}, {line}");
                }
            }
        }
    }
}
