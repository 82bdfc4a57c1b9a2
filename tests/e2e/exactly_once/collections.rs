//! Commands on collections take effect once, and their replies keep their shapes.

use std::collections::{BTreeMap, BTreeSet};

use coracle_client::redis::{Value, from_redis_value};
use coracle_client::{Client, Error};

use super::proxy::Fault::{Delay, LoseReply};
use super::{command, patient, proxied};
use crate::common::{Cluster, Options};

/// The strings and numbers of a reply, with spaces between them.
fn words(reply: Value) -> String {
    match reply {
        Value::Array(items) => items.into_iter().map(words).collect::<Vec<_>>().join(" "),
        Value::Nil => "nil".to_owned(),
        value => from_redis_value(value).expect("a string or a number"),
    }
}

/// A write, its reply, a read, and what that finds. A second execution would change one of them.
/// The keys are in several shards, and some commands have other words before their first key.
const STEPS: [[&str; 4]; 16] = [
    ["HINCRBY h f 2", "2", "HGETALL h", "f 2"],
    ["RPUSH a 1 2 3 4 5", "5", "LLEN a", "5"],
    ["LPOP a", "1", "LRANGE a 0 -1", "2 3 4 5"],
    ["LMOVE a b LEFT RIGHT", "2", "LRANGE b 0 -1", "2"],
    ["LMPOP 2 none a RIGHT COUNT 2", "a 5 4", "LRANGE a 0 -1", "3"],
    ["SORT a STORE a", "1", "LRANGE a 0 -1", "3"],
    ["SADD s m", "1", "SINTERCARD 1 s", "1"],
    ["SPOP s", "m", "EXISTS s", "0"],
    ["ZINCRBY z 1.5 m", "1.5", "ZUNION 1 z WITHSCORES", "m 1.5"],
    ["ZUNIONSTORE z 1 z WEIGHTS 2", "1", "ZSCORE z m", "3"],
    ["ZMPOP 2 none z MIN", "z m 3", "ZCARD z", "0"],
    ["GEOADD g 0 0 here", "1", "GEORADIUS g 0 0 1 km", "here"],
    ["GEORADIUS g 0 0 1 km STORE near", "1", "ZCARD near", "1"],
    ["XADD x 1-* f v", "1-0", "XREAD COUNT 9 STREAMS x 0", "x 1-0 f v"],
    ["XGROUP CREATE x streams 0", "OK", "XLEN x", "1"],
    ["XREADGROUP GROUP streams c STREAMS x >", "x 1-0 f v", "XPENDING x streams", "1 1-0 1-0 c 1"],
];

#[tokio::test]
async fn a_write_whose_reply_is_lost_takes_effect_once() -> Result<(), Error> {
    let (cluster, proxy, client) = proxied(patient()).await;
    for is_transaction in [false, true] {
        cluster.nodes[0].client().run("FLUSHALL");
        for [write, reply, read, found] in STEPS {
            proxy.plan("KV.ONCE", &[LoseReply, LoseReply]);
            let got = match is_transaction {
                true => client.transaction(&[command(write)]).await,
                false => client.query(&command(write)).await,
            };
            assert_eq!(got.map(words).as_deref(), Ok(reply), "{write}");
            assert!(proxy.numbers().len() >= 3, "{write}");
            assert_eq!(words(client.query(&command(read)).await?), found, "{write}");
        }
    }

    proxy.plan("KV.ONCE", &[Delay]);
    let id: String = client.query(&command("XADD late * f v")).await?;
    assert_eq!(crate::common::client::text(&proxy.deliver()), id);
    assert_eq!(client.query(&command("XLEN late")).await, Ok(1));
    Ok(())
}

#[tokio::test]
async fn a_saved_error_ends_the_doubt() -> Result<(), Error> {
    let (_cluster, proxy, client) = proxied(patient()).await;
    let () = client.query(&command("XGROUP CREATE x g $ MKSTREAM")).await?;
    for (line, code) in [
        ("LPUSH x v", "WRONGTYPE "),
        ("XREADGROUP GROUP none c STREAMS x >", "NOGROUP "),
        ("XGROUP CREATE x g $", "BUSYGROUP "),
    ] {
        proxy.plan("KV.ONCE", &[LoseReply]);
        let result = client.query::<Value>(&command(line)).await;
        let is_rejected = matches!(&result, Err(Error::Rejected(it)) if it.starts_with(code));
        assert!(is_rejected, "{line}: {result:?}");
        assert_eq!(proxy.numbers().len(), 2, "{line}");
    }
    Ok(())
}

/// With both protocols, and through the ports of the leaders.
#[tokio::test]
async fn replies_convert_to_collections() -> Result<(), Error> {
    let cluster = Cluster::start(&Options::single());
    for protocol in ["resp2", "resp3"] {
        let url = format!("redis://{}/?protocol={protocol}", cluster.nodes[0].endpoint());
        let client = Client::connect_with([url], patient()).await?;
        for line in ["HSET h f 1", "SADD s 1 2", "ZADD z 1.5 m", "XGROUP CREATE x g $ MKSTREAM"] {
            client.query::<Value>(&command(line)).await?;
        }
        let m = || "m".to_owned();
        let fields = BTreeMap::from([("f".to_owned(), 1)]);
        assert_eq!(client.query(&command("HGETALL h")).await, Ok(fields));
        assert_eq!(client.query(&command("SMEMBERS s")).await, Ok(BTreeSet::from([1, 2])));
        assert_eq!(client.query(&command("ZINCRBY z 1 m")).await, Ok(2.5));
        assert_eq!(client.query(&command("ZPOPMIN z 2")).await, Ok(vec![(m(), 2.5)]));
        assert_eq!(client.query(&command("LPOP none 2")).await, Ok(None::<Vec<String>>));
        assert_eq!(
            client.query(&command("XREADGROUP GROUP g c STREAMS x >")).await,
            Ok(Value::Nil)
        );
        client.query::<Value>(&command("XINFO GROUPS x")).await?;
        assert_eq!(client.del(&["h", "s", "x"]).await?, 3);
    }
    Ok(())
}
