//! Each committed event reaches a subscriber once, or the subscriber is closed.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use coracle_engine::Reply;

use super::{check, messages, next, set_classes};
use crate::common::client::{Client, words};
use crate::common::{Cluster, Options, wait_until};

#[test]
fn events_have_the_channels_and_classes_of_redis() {
    let cluster = Cluster::start(&Options { cores: 2, ..Options::default() });
    let (mut writer, mut early) = (cluster.nodes[0].client(), cluster.nodes[1].client());
    set_classes(&cluster.nodes[0], "K");
    check(&mut early, "PSUBSCRIBE __key*", "psubscribe");
    set_classes(&cluster.nodes[2], "KEsx");
    check(&mut writer, "SELECT 100;SADD s a;SPOP s;SET s v PX 1;SELECT 0", "OK;1;a;OK;OK");
    for name in ["sadd", "spop", "expired"] {
        assert_eq!(next(&mut early), format!("pmessage __key* __keyspace@100__:s {name}"));
        assert_eq!(next(&mut early), format!("pmessage __key* __keyevent@100__:{name} s"));
    }
    drop(early);

    // A cluster client subscribes at every core, and must get each event from one of them.
    set_classes(&cluster.nodes[0], "E$");
    check(&mut writer, "MSET before 1 earlier 2", "OK");
    let ports = cluster.nodes.iter().flat_map(|node| [node.ports.core, node.ports.core + 1]);
    let mut cores: Vec<_> = ports.map(|port| Client::connect(port).expect("it serves")).collect();
    cores.iter_mut().for_each(|it| check(it, "SUBSCRIBE __keyevent@0__:set", "subscribe"));
    let mut plain = cluster.nodes[2].client();
    check(&mut plain, "MULTI;SUBSCRIBE __keyevent@0__:set;EXEC", "OK;QUEUED;subscribe");
    // So many keys are committed in pieces.
    let keys = Cluster::keys("k", 10_000);
    assert_eq!(writer.run(&format!("MSET {} v", keys.join(" v "))), Reply::OK);
    let mut want: Vec<_> =
        keys.iter().map(|it| format!("message __keyevent@0__:set {it}")).collect();
    want.sort();
    for mut got in [messages(&mut plain), cores.iter_mut().flat_map(messages).collect()] {
        got.sort();
        assert!(got == want, "{} messages", got.len());
    }
}

#[test]
fn a_subscriber_gets_each_event_once_while_other_nodes_fail() {
    let mut cluster = Cluster::start(&Options::default());
    set_classes(&cluster.nodes[0], "E$");
    let (mut subscriber, mut writer) = (cluster.nodes[0].client(), cluster.nodes[0].client());
    check(&mut subscriber, "SUBSCRIBE __keyevent@0__:incrby", "subscribe");
    let (keys, rounds, port) =
        (Cluster::keys("k", 16), AtomicU64::new(0), cluster.nodes[0].ports.plain);
    std::thread::scope(|scope| {
        let faults = scope.spawn(|| {
            let go_on = || {
                let wanted = rounds.load(Relaxed) + 3;
                wait_until("writes go on", || rounds.load(Relaxed) >= wanted);
            };
            go_on();
            cluster.nodes[1].kill();
            go_on();
            cluster.nodes[1].start();
            cluster.wait_until_ready();
            cluster.nodes[2].pause();
            go_on();
            cluster.nodes[2].resume();
        });
        let script = "redis.call('INCR',KEYS[1])redis.call('INCR',KEYS[2])";
        while !faults.is_finished() {
            for pair in keys.chunks(2) {
                // The values will tell which of them were executed.
                let mut client = Client::connect(port).expect("it serves");
                client.run(&format!("INCR {}", pair[0]));
                client.run(&format!("EVAL {script} 2 {}", pair.join(" ")));
            }
            rounds.fetch_add(1, Relaxed);
        }
    });
    let mut counts = BTreeMap::<_, u64>::new();
    wait_until("each counter has had as many events", || {
        messages(&mut subscriber).into_iter().for_each(|it| *counts.entry(it).or_default() += 1);
        keys.iter().all(|key| {
            let count = counts[&format!("message __keyevent@0__:incrby {key}")];
            words(&writer.run(&format!("GET {key}"))) == count.to_string()
        })
    });
}

#[test]
fn a_gap_closes_only_the_subscribers_of_events_and_empties_caches() {
    let flags = vec!["--maxmemory".into(), "128MiB".into()];
    let cluster = Cluster::start(&Options { flags, ..Options::default() });
    set_classes(&cluster.nodes[0], "E$");
    let [mut of_events, mut other, mut tracker] = [(); 3].map(|()| cluster.nodes[0].client());
    check(&mut of_events, "SUBSCRIBE __keyevent@0__:append", "subscribe");
    check(&mut other, "SUBSCRIBE news", "subscribe");
    check(&mut tracker, "HELLO 3;CLIENT TRACKING ON;GET {k}", "server;OK;_");
    cluster.nodes[0].pause();
    let (mut writer, line) = (cluster.nodes[1].client(), format!("SET {{k}}{:060000} v", 0));
    (0..80).for_each(|_| wait_until("it is written", || writer.run(&line) == Reply::OK));
    assert!((1..=4 << 20).contains(&writer.info::<u64>("coracle_journal_bytes")));
    cluster.nodes[0].resume();
    assert_eq!(of_events.read_to_close().expect("it is closed"), b"");
    assert_eq!(next(&mut tracker), "invalidate _");
    check(&mut other, "PING", "pong");
}
