//! Calls on a healthy cluster.

use std::time::Duration;

use coracle_client::redis::Value;
use coracle_client::{Client, Cmd, Error, cmd};
use coracle_engine::command::lookup;
use tokio::task::JoinSet;

use super::{bank, command, patient, proxied};
use crate::common::{Cluster, Options};

#[tokio::test]
async fn typed_methods_and_the_example_work() -> Result<(), Error> {
    let (_cluster, _proxy, client) = proxied(patient()).await;
    assert_eq!(bank::payday(&client).await?, (50, 50));
    assert_eq!(bank::payday(&client).await?, (75, 125));

    client.mset(&[("a", 1), ("{a}b", 2)]).await?;
    assert_eq!(client.mget(&["a", "{a}b", "{a}c"]).await?, [Some(1), Some(2), None]);
    assert_eq!((client.set_nx("a", 5).await?, client.set_nx("{a}c", 5).await?), (false, true));
    assert_eq!(client.get_set("a", 4).await?, Some(1));
    assert_eq!((client.append("a", "2").await?, client.incr_by("a", -2).await?), (2, 40));
    assert_eq!(client.transaction(&["GET a", "STRLEN a"].map(command)).await, Ok((40, 2)));
    assert_eq!(client.watch("a").await?.commit(&[command("GET a")]).await?, Some((40,)));
    let hour = Duration::from_secs(3600);
    assert!(client.expire("a", hour).await?);
    client.set_ex("{a}b", 1, hour).await?;
    for key in ["a", "{a}b"] {
        assert!((Some(hour / 2)..Some(hour * 2)).contains(&client.ttl(key).await?));
        assert!(client.persist(key).await?);
        assert_eq!(client.ttl(key).await?, None);
    }
    assert_eq!(client.del(&["a", "{a}b", "{a}none"]).await?, 2);
    Ok(())
}

/// Leaders refuse these, so the client turns to a plain port.
#[tokio::test]
async fn keys_may_be_in_any_shards() -> Result<(), Error> {
    let cluster = Cluster::start(&Options::default());
    let client = Client::connect_with([cluster.nodes[0].endpoint()], patient()).await?;
    for round in 1..=20 {
        client.mset(&[("a", round), ("b", 0)]).await?;
        assert_eq!(
            client.transaction(&["DECR a", "INCR b"].map(command)).await,
            Ok((round - 1, 1))
        );
        assert_eq!(client.mget(&["a", "b", "c"]).await?, [Some(round - 1), Some(1), None]);
        assert_eq!(client.del(&["a", "b", "c"]).await?, 2);
    }
    Ok(())
}

/// The client's list of reads agrees with the server's table.
#[tokio::test]
async fn every_command_on_keys_can_be_sent() -> Result<(), Error> {
    let (_cluster, proxy, client) = proxied(patient()).await;
    let mut count = 0;
    let names = client.query::<Vec<String>>(&command("COMMAND LIST")).await?;
    for name in names.into_iter().filter(|name| !name.contains('|')) {
        let spec = lookup(name.as_bytes()).expect("it is listed");
        if spec.scope != coracle_engine::command::Scope::Data || name == "kv.once" {
            continue;
        }
        let words = (2..10).find(|&words| spec.accepts(words)).expect("at most nine words");
        client.set("1", 1).await?;
        proxy.plan("", &[]);
        let call = match name.as_str() {
            "bitop" => command("bitop NOT 2 1"),
            "copy" => command("copy 1 2"),
            "memory" => command("memory USAGE 1"),
            "object" => command("object ENCODING 1"),
            "xread" => command("xread STREAMS 1 0"),
            "xreadgroup" => command("xreadgroup GROUP g c STREAMS 1 0"),
            "xgroup" => command("xgroup DESTROY 1 g"),
            _ => cmd(&name).arg(vec!["1"; words - 1]).take(),
        };
        let result = client.query::<Value>(&call).await;
        if spec.has_flag("blocking") && spec.group != "stream" {
            assert!(matches!(result, Err(Error::Invalid(_))), "{name}: {result:?}");
            continue;
        }
        // The proxy passes only text, which no payload of `DUMP` is.
        // Commands of other types meet a string, or want other arguments.
        let may_fail = ["restore", "kv.append", "kv.rename", "sort", "sort_ro"]
            .contains(&name.as_str())
            || !["string", "bitmap", "generic", "server"].contains(&spec.group);
        let is_refused =
            may_fail && matches!(&result, Err(Error::Rejected(text)) if !text.contains("KV.ONCE"));
        assert!(result.is_ok() || is_refused, "{name}: {result:?}");
        let is_write = spec.has_flag("write") && name != "getex";
        assert_eq!(proxy.seen(&name).is_empty(), is_write, "{name}");
        count += 1;
    }
    assert!(count > 30, "{count}");
    Ok(())
}

#[tokio::test]
async fn clones_share_a_session_and_reach_every_core() -> Result<(), Error> {
    let cluster = Cluster::start(&Options { cores: 2, ..Options::single() });
    let core_port = format!("127.0.0.1:{}", cluster.nodes[0].ports.core);
    let client = Client::connect_with([core_port], patient()).await?;
    let long = vec![0xff_u8; 8 << 20];
    client.set("large", &long).await?;
    assert!(client.get_del("large").await? == Some(long));

    let (before, mut tasks) = (client.stats(), JoinSet::new());
    for (index, key) in Cluster::keys("key", 500).into_iter().enumerate() {
        let client = client.clone();
        tasks.spawn(async move {
            let add = || async {
                let sum: i64 = client.get("sum").await?.unwrap_or(0);
                Ok::<_, Error>(vec![Cmd::set("sum", sum + 1)])
            };
            if index < 10 {
                let () = client.update("sum", add).await?;
            }
            client.incr(key).await
        });
    }
    assert_eq!(tasks.join_all().await, vec![Ok(1); 500]);
    assert_eq!(client.get("sum").await?, Some(10));
    assert_eq!(client.query(&cmd("DBSIZE")).await, Ok(501));
    assert_eq!(client.stats(), before, "no redirection, and no other session");
    let listed = crate::common::client::text(&cluster.nodes[0].client().run("CLIENT LIST"));
    let second_core = format!("laddr=127.0.0.1:{} ", cluster.nodes[0].ports.core + 1);
    let has_written = |line: &str| line.contains(&second_core) && line.contains("cmd=kv.once");
    assert!(listed.lines().any(has_written), "{listed}");
    Ok(())
}
