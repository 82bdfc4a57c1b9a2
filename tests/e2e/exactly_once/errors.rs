//! Each error, and that it tells the truth about the data. `SessionLost` is in `lost_replies`.

use std::time::{Duration, Instant};

use coracle_client::redis::Value;
use coracle_client::{Client, Error, Options};

use super::proxy::Fault::{LoseReply, Refuse, Silence};
use super::{command, patient, proxied};
use crate::common::{self, Cluster};

/// Awaits a call that must fail in this way, and gives the error.
macro_rules! fails {
    ($call:expr, $want:pat $(if $guard:expr)?) => {{
        let error = $call.await.expect_err("it fails");
        assert!(matches!(&error, $want $(if $guard)?), "{error:?}");
        error
    }};
}

#[tokio::test]
async fn bad_input_changes_nothing() -> Result<(), Error> {
    let (_cluster, proxy, client) = proxied(patient()).await;
    fails!(Client::connect([""; 0]), Error::Invalid(_));
    let address = "redis://:canary@127.0.0.1:port";
    fails!(Client::connect([address]), Error::Invalid(why) if !why.contains("canary"));
    for options in [
        Options { call_count_max: 0, ..patient() },
        Options { call_count_max: 2049, ..patient() },
        Options { session_renewal: Duration::ZERO, ..patient() },
    ] {
        fails!(Client::connect_with([proxy.endpoint()], options), Error::Invalid(_));
    }
    let before_incr = |line| [command(line), command("INCR first")];
    for line in ["", "FLUSHALL", "MULTI", "exec now", "WATCH first", "GET"] {
        fails!(client.query::<()>(&command(line)), Error::Invalid(_));
        fails!(client.transaction::<()>(&before_incr(line)), Error::Invalid(_));
    }
    fails!(client.transaction::<()>(&[]), Error::Invalid(_));
    fails!(client.set("first", vec![0u8; (256 << 20) + 1]), Error::Invalid(_));
    for line in ["FLUSHALL SYNC", "HELLO 3", "NOSUCH first", "SET first"] {
        assert!(fails!(client.query::<()>(&command(line)), Error::Rejected(_)).changed_nothing());
        fails!(client.transaction::<()>(&before_incr(line)), Error::Rejected(_));
    }
    // As in Redis, this passes the check of its arity, and so fails only itself.
    let odd = command("MSET first 2 other");
    assert!(fails!(client.query::<()>(&odd), Error::Rejected(_)).changed_nothing());
    let commands = [odd, command("INCR other")];
    let call = client.transaction::<()>(&commands);
    fails!(call, Error::Partial { replies, .. } if replies[1] == Value::Int(1));
    fails!(client.watch(&[""; 0]), Error::Rejected(_));
    assert_eq!(client.get("first").await?, Some(1));
    Ok(())
}

#[tokio::test]
async fn errors_say_whether_the_write_was_executed() -> Result<(), Error> {
    let (_cluster, proxy, client) = proxied(patient()).await;
    client.set("{n}word", "tea").await?;
    proxy.plan("KV.ONCE", &[LoseReply]);
    fails!(client.incr("{n}word"), Error::Rejected(line) if line.contains("not an integer"));
    let commands = ["INCR n", "INCR {n}word"].map(command);
    let call = client.transaction::<()>(&commands);
    fails!(call, Error::Partial { replies, .. } if replies[0] == Value::Int(1));
    let tea = Value::BulkString(b"tea".to_vec());
    fails!(client.get_del::<i64>("{n}word"), Error::Conversion { reply, .. } if *reply == tea);
    proxy.plan("KV.ONCE", &[Refuse("OOM x")]);
    fails!(client.incr("n"), Error::Full(_));

    let timeout = Duration::from_secs(2);
    let hasty = client.with_timeout(timeout);
    let disturbed = || async { client.incr("{n}busy").await.map(|_| vec![command("INCR n")]) };
    fails!(hasty.update::<(), _, _>("{n}busy", disturbed), Error::Conflict);
    proxy.plan("GET", &[Silence]);
    fails!(hasty.get::<i64>("n"), Error::Unavailable(_));
    proxy.plan("PING", &[Refuse("ERR max number of clients reached"); 1000]);
    fails!(hasty.incr("n"), Error::Unavailable(why) if why.contains("max number"));

    let mut faults = [Refuse("TRYAGAIN x"); 1000];
    faults[0] = LoseReply;
    proxy.plan("KV.ONCE", &faults);
    let start = Instant::now();
    assert!(!fails!(hasty.incr("n"), Error::Uncertain(_)).changed_nothing());
    assert!(start.elapsed() >= timeout);
    assert_eq!(client.get("n").await?, Some(2), "the partial and the uncertain write");
    Ok(())
}

#[tokio::test]
async fn a_password_is_needed_and_never_shown() -> Result<(), Error> {
    let mut cluster = Cluster::prepare(&common::Options::single());
    cluster.nodes[0].start_with(&[("CORACLE_REQUIREPASS", "canary")]);
    let endpoint = cluster.nodes[0].endpoint();
    let client = Client::connect([format!("redis://:canary@{endpoint}")]).await?;
    assert_eq!(client.incr("n").await?, 1);
    for address in [format!("redis://:canary2@{endpoint}"), endpoint] {
        let error = fails!(Client::connect([address]), Error::Denied(_));
        assert!(!format!("{error} {client:?}").contains("canary"), "{error}");
    }
    Ok(())
}
