//! Fields of hashes that expire on real nodes: no command waits for many, or hangs behind one.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};
use std::{env, thread};

use coracle_engine::{FeatureLevel, Reply};

use crate::common::client::words;
use crate::common::{Cluster, Options, alone, is_too_slow, wait_until};

/// Gives the fields from `ARGV[1]` on, 1,000 of them, the time `ARGV[2]`.
const FILL: &str = "for i = ARGV[1], ARGV[1] + 999 do \
                    redis.call('HSETEX', KEYS[1], 'PXAT', ARGV[2], 'FIELDS', 1, 'f' .. i, 5) end";
const COUNT: &str = "local n = 0 for _, key in ipairs(redis.call('KEYS', 'session:*')) do \
                     n = n + redis.call('HLEN', key) end return n";

fn start(options: &Options) -> Cluster {
    let cluster = Cluster::start(options);
    for node in &cluster.nodes {
        wait_until("all features work", || node.configuration().level == FeatureLevel::NEWEST);
    }
    cluster
}

fn unix_ms() -> u128 {
    SystemTime::UNIX_EPOCH.elapsed().expect("a clock").as_millis()
}

#[test]
fn no_command_waits_for_many_fields_that_expire_together() {
    let _alone = alone();
    let (count, fill_ms) =
        if env::var_os("SOAK_SEED").is_some() { (1_000_000, 60_000) } else { (20_000, 3000) };
    let cluster = start(&Options::single());
    let (mut client, at) = (cluster.nodes[0].client(), unix_ms() + fill_ms);
    assert_eq!(client.run("HSET tokens owner ada"), Reply::Integer(1));
    for first in (0..count).step_by(1000) {
        let fill = ["EVAL", FILL, "1", "tokens", &first.to_string(), &at.to_string()];
        assert_eq!(client.call(&fill).expect("a reply"), Reply::Null);
    }
    while unix_ms() < at + 100 {
        thread::sleep(Duration::from_millis(10));
    }
    let cases = [
        ("HLEN tokens", "1"),
        ("HEXISTS tokens f19999", "0"),
        ("HINCRBY tokens f19999 1", "1"),
        ("HGET tokens f19999", "1"),
        ("HDEL tokens f19998 f19999", "1"),
    ];
    for (line, want) in cases.repeat(10) {
        let began = Instant::now();
        assert_eq!(words(&client.run(line)), want, "{line}");
        let took = began.elapsed();
        assert!(!is_too_slow(took, Duration::from_millis(100)), "{line} has waited {took:?}");
    }
    assert_eq!(words(&client.run("HKEYS tokens")), "owner");
}

/// The keys that come and go make the script hold its keys, whose fields then expire.
#[test]
fn a_script_lists_hashes_while_their_fields_expire() {
    let cluster = start(&Options::default());
    let (mut client, first) = (cluster.nodes[0].client(), unix_ms() + 500);
    for number in 0..10 {
        assert_eq!(client.run(&format!("HSET session:{number} user ada")), Reply::Integer(1));
        for field in 0..100 {
            let at = (first + 40 * field + 4 * number).to_string();
            let (key, field) = (format!("session:{number}"), field.to_string());
            client.send(&["HSETEX", &key, "PXAT", &at, "FIELDS", "1", &field, "1"]).expect("send");
        }
        (0..100).for_each(|_| assert_eq!(client.reply().expect("a reply"), Reply::Integer(1)));
    }
    let (mut guest, is_over) = (cluster.nodes[1].client(), AtomicBool::new(false));
    thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                assert_eq!(guest.run("HSET session:guest user 0"), Reply::Integer(1));
                assert_eq!(guest.run("DEL session:guest"), Reply::Integer(1));
            }
        });
        let mut counts = std::iter::repeat_with(|| client.call(&["EVAL", COUNT, "0"]).ok());
        let last = counts.find(|it| !matches!(it, Some(Reply::Integer(12..)))).flatten();
        is_over.store(true, Ordering::Relaxed);
        assert!(matches!(last, Some(Reply::Integer(10 | 11))), "{last:?}");
    });
}
