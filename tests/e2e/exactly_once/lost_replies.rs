//! Requests and replies get lost at chosen moments.

use std::time::Duration;

use coracle_client::{Client, Error, Options};
use coracle_engine::Reply;

use super::proxy::Fault::{Delay, Garble, Late, LoseReply, Refuse, Silence};
use super::{command, patient, proxied, until};

#[tokio::test]
async fn a_lost_reply_is_repeated() -> Result<(), Error> {
    let (_cluster, proxy, client) = proxied(Options::default()).await;
    let mut refusals = vec![LoseReply];
    let lines = ["TRYAGAIN x", "CLUSTERDOWN x", "OOM x", "SESSIONFULL x", "UNCERTAIN x", "NEW x"];
    refusals.extend(lines.map(Refuse));
    for faults in [&[LoseReply, LoseReply][..], &[Silence], &refusals] {
        client.set("job", "only copy").await?;
        proxy.plan("KV.ONCE", faults);
        assert_eq!(client.get_del("job").await?, Some("only copy".to_owned()), "{faults:?}");
        let sent = proxy.numbers();
        assert!(sent.len() > faults.len() && sent.iter().all(|it| *it == sent[0]), "{sent:?}");
        assert!(!client.exists("job").await?);
    }

    proxy.plan("KV.ONCE", &[LoseReply]);
    let commands = ["INCR {t}a", "GETSET {t}a 7", "APPEND {t}b xy"].map(command);
    assert_eq!(client.transaction(&commands).await, Ok((1, 1, 2)));
    proxy.plan("GET", &[LoseReply]);
    assert_eq!(client.get("{t}b").await?, Some("xy".to_owned()));

    // The moment of expiry differs between the attempts; they are still the same command.
    proxy.plan("KV.ONCE", &[LoseReply; 4]);
    assert_eq!(client.query(&command("SET lock me NX PX 90000")).await, Ok(true));

    proxy.plan("KV.ONCE", &[Delay]);
    assert_eq!(client.incr("late").await?, 1);
    assert_eq!(proxy.deliver(), Reply::Integer(1));
    assert_eq!(client.get("late").await?, Some(1));
    Ok(())
}

/// Calls share connections, both to plain ports and to leaders.
#[tokio::test]
async fn a_reply_that_its_call_has_missed_reaches_no_other() -> Result<(), Error> {
    let (_cluster, proxy, _) = proxied(patient()).await;
    for (discover, garbage) in [(false, "?\r\n"), (true, "*2\r\n:x\r\n")] {
        proxy.plan("GET", &[]);
        let client = Client::connect_with([proxy.endpoint()], Options { discover, ..patient() });
        let client = client.await?;
        until("it can reach leaders", || !discover || proxy.seen("KV.CONFIG").len() > 1).await;
        client.set("a", 1).await?;
        client.set("b", 2).await?;
        let both = || async { tokio::join!(client.get("a"), client.get("b")) };
        let right = (Ok(Some(1)), Ok(Some(2)));

        proxy.plan("KV.ONCE", &[Late]);
        let commands = [command("INCRBY n 100")];
        tokio::select! {
            result = client.transaction::<()>(&commands) => panic!("{result:?} without a reply"),
            () = until("it is sent", || !proxy.numbers().is_empty()) => {}
        }
        assert_eq!(both().await, right, "after a dropped future");

        proxy.plan("GET", &[Garble(garbage)]);
        assert_eq!(both().await, right, "beside a malformed reply");

        proxy.plan("STRLEN", &[Late]);
        let hasty = client.with_timeout(Duration::from_millis(50));
        let length = hasty.query::<i64>(&command("STRLEN none")).await;
        // The reply comes in time if a request of the discovery follows on the same connection.
        assert!(matches!(length, Ok(0) | Err(Error::Unavailable(_))), "{length:?}");
        assert_eq!(both().await, right, "after a timeout");
    }
    Ok(())
}

#[tokio::test]
async fn a_watched_transaction_never_runs_without_its_watch() -> Result<(), Error> {
    let (_cluster, proxy, client) = proxied(patient()).await;
    let cases = [
        (LoseReply, false, Some((1,))),
        (LoseReply, true, None),
        (Delay, false, None),
        (Delay, true, None),
        (Refuse("TRYAGAIN x"), true, None),
        (Refuse("SESSIONEXPIRED x"), true, None),
    ];
    for (fault, is_changed, want) in cases {
        client.set("n", 0).await?;
        proxy.plan("WATCH", &[LoseReply]);
        let watch = client.watch("n").await?;
        if is_changed {
            client.set("n", 0).await?;
        }
        proxy.plan("KV.ONCE", &[fault]);
        assert_eq!(watch.commit(&[command("INCR n")]).await?, want, "{fault:?} {is_changed}");
        if matches!(fault, Delay) {
            assert!(!matches!(proxy.deliver(), Reply::Array(_)), "the first attempt came too late");
        }
        assert_eq!(client.get("n").await?, Some(want.map_or(0, |(n,)| n)), "{fault:?}");
    }

    proxy.plan("KV.ONCE", &[Delay, LoseReply, LoseReply]);
    let add = || async { Ok::<_, Error>(vec![command("INCR n")]) };
    assert_eq!(client.update("n", add).await, Ok((1,)));
    assert_eq!(proxy.seen("WATCH").len(), 2);
    Ok(())
}

#[tokio::test]
async fn only_a_write_that_was_always_refused_gets_a_new_session() -> Result<(), Error> {
    let (_cluster, proxy, client) = proxied(patient()).await;
    for gone in ["SESSIONEXPIRED x", "SESSIONUNKNOWN x"] {
        client.del("n").await?;
        proxy.plan("KV.ONCE", &[Refuse("TRYAGAIN x"), Refuse(gone)]);
        assert_eq!(client.incr("n").await?, 1);
        let sent = proxy.numbers();
        assert!(sent[0] == sent[1] && sent[1][0] < sent[2][0], "{sent:?}");

        for unknown in [LoseReply, Refuse("UNCERTAIN x")] {
            proxy.plan("KV.ONCE", &[unknown, Refuse("TRYAGAIN x"), Refuse(gone)]);
            assert_eq!(client.incr("n").await, Err(Error::SessionLost(gone.to_owned())));
            assert_eq!(proxy.numbers().len(), 3);
        }
        assert_eq!(client.incr("n").await?, 3);
    }
    Ok(())
}

#[tokio::test]
async fn the_cluster_connection_hides_no_attempt() -> Result<(), Error> {
    let (_cluster, proxy, _) = proxied(patient()).await;
    let client = Client::connect_with([proxy.endpoint()], patient()).await?;
    // The next question for the nodes follows the building of that connection.
    until("it asks again", || proxy.seen("KV.CONFIG").len() > 1).await;
    assert!(!proxy.seen("CLUSTER").is_empty());
    let gone = Refuse("SESSIONEXPIRED x");
    proxy.plan("KV.ONCE", &[Refuse("TRYAGAIN x"), gone]);
    assert_eq!(client.transaction(&[command("INCR n")]).await, Ok((1,)));
    let aborted = client.transaction::<()>(&["INCR n", "SET n"].map(command)).await;
    assert!(matches!(aborted, Err(Error::Rejected(_))), "{aborted:?}");
    let retries = client.stats().retries;
    proxy.plan("KV.ONCE", &[LoseReply, gone]);
    assert_eq!(client.incr("n").await, Err(Error::SessionLost("SESSIONEXPIRED x".to_owned())));
    assert_eq!((retries, client.get("n").await?), (2, Some(2)));
    Ok(())
}

#[tokio::test]
async fn a_call_holds_its_place_and_its_number_until_it_is_dropped() -> Result<(), Error> {
    let (_cluster, proxy, client) = proxied(Options { call_count_max: 1, ..patient() }).await;
    // A watch has its own connection, so the silence concerns no other call.
    let (watch, commands) = (client.watch("n").await?, [command("INCR n")]);
    proxy.plan("KV.ONCE", &[Silence]);
    let second = async {
        until("the first call is sent", || !proxy.numbers().is_empty()).await;
        client.with_timeout(Duration::from_millis(100)).incr("m").await
    };
    tokio::select! {
        first = watch.commit::<()>(&commands) => panic!("{first:?} without a reply"),
        second = second => assert!(matches!(second, Err(Error::Unavailable(_))), "{second:?}"),
    }
    assert_eq!(client.incr("m").await?, 1);
    let [[id, dropped, _], next] = proxy.numbers()[..] else { panic!("{:?}", proxy.numbers()) };
    assert_eq!(next, [id, dropped + 1, dropped]);
    Ok(())
}

#[tokio::test]
async fn the_old_session_serves_until_the_controller_gives_a_new_one() -> Result<(), Error> {
    let session_renewal = Duration::from_millis(20);
    let (_cluster, proxy, client) = proxied(Options { session_renewal, ..patient() }).await;
    proxy.plan("KV.SESSION", &[Refuse("CLUSTERDOWN x"); 1000]);
    until("a renewal has failed", || proxy.seen("KV.SESSION").len() > 1).await;
    assert_eq!(client.incr("n").await?, 1);
    let (old, opened) = (proxy.numbers()[0][0], client.stats().sessions);

    // Renewals happen between these attempts.
    proxy.plan("KV.ONCE", &[LoseReply; 10]);
    assert_eq!(client.incr("n").await?, 2);
    until("it is renewed", || client.stats().sessions > opened).await;
    assert_eq!(client.incr("n").await?, 3);
    let ids: Vec<_> = proxy.numbers().iter().map(|numbers| numbers[0]).collect();
    assert!(ids[..11] == [old; 11] && ids[11] > old, "{ids:?}");
    Ok(())
}
