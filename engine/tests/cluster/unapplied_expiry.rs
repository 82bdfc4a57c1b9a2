//! A time passes while the write that has set it is not applied yet. Later writes must know it.

use coracle_driver::testing::Cluster;
use coracle_engine::command::{Command, decode, transaction};
use coracle_engine::testing::show;
use coracle_rdb::{Value, payload};

use crate::cross_shard::{
    A, B, assert_nothing_is_left, call, cluster_of, command, eval, multi, shard_of, submit,
};

const LIFE_MS: u64 = 60_000;

/// Sends `first` while all disks stand still, and `second` once [`LIFE_MS`] have passed. Returns
/// the reply of that one.
fn overtake(cluster: &mut Cluster, first: Command, second: &str) -> String {
    let node = cluster.leader(shard_of(cluster, A)).expect("a leader").node.get();
    (1..=3).for_each(|node| cluster.freeze_disk(node, true));
    let first = submit(cluster, node, first);
    cluster.run(20);
    cluster.advance_wall(LIFE_MS + 1);
    let second = command(cluster, second);
    let second = submit(cluster, node, second);
    cluster.run(20);
    assert!(cluster.answer(first).is_none());
    (1..=3).for_each(|node| cluster.freeze_disk(node, false));
    show(&cluster.wait(second))
}

#[test]
pub(super) fn a_write_sees_no_field_that_expired_before_its_time_was_applied() {
    let mut cluster = cluster_of(3, 1);
    let source = format!("{{{A}}}source");
    for way in 0..8 {
        call(&mut cluster, 1, &format!("HSET {A} kept 1 old 5"));
        call(&mut cluster, 1, &format!("HSETEX {source} PX {LIFE_MS} FIELDS 1 old 5"));
        let expire = format!("HPEXPIRE {A} {LIFE_MS} FIELDS 1 old");
        let end = cluster.wall().0 + LIFE_MS;
        let first = match way {
            0 => command(&cluster, &expire),
            1 => command(&cluster, &format!("HSETEX {A} PXAT {end} FIELDS 1 old 5")),
            2 => command(&cluster, &format!("HGETEX {A} PX {LIFE_MS} FIELDS 1 old")),
            3 => multi(&cluster, &[], &[format!("HLEN {A}"), expire]),
            4 => multi(&cluster, &[], &[format!("INCR {B}"), expire]),
            5 => eval(&cluster, &expire, &[A], false),
            6 => command(&cluster, &format!("RENAME {source} {A}")),
            _ => command(&cluster, &format!("COPY {source} {A} REPLACE")),
        };
        let reply = overtake(&mut cluster, first, &format!("HINCRBY {A} old 1"));
        assert_eq!(reply, ":1", "way {way}");
        assert_eq!(call(&mut cluster, 1, &format!("HGET {A} old")), "$1", "way {way}");
    }
    assert_nothing_is_left(&mut cluster);
}

#[test]
pub(super) fn a_write_sees_no_field_that_expired_before_its_payload_was_applied() {
    let mut cluster = cluster_of(3, 1);
    let source = format!("{{{A}}}source");
    let fields = vec![("added".into(), "1".into()), ("old".into(), "5".into())];
    for way in 0..4 {
        call(&mut cluster, 1, &format!("DEL {A}"));
        call(&mut cluster, 1, &format!("HSET {A} kept 1"));
        let payload =
            payload::encode(&Value::Hash(fields.clone(), vec![0, cluster.wall().0 + LIFE_MS]));
        let write = |op: &str, key: &str, end: &[&[u8]]| {
            let start: [&[u8]; 4] = [op.as_bytes(), key.as_bytes(), b"0", &payload];
            decode(&[&start, end].concat(), cluster.wall()).unwrap()
        };
        let before = |first, line: String| {
            transaction(&[], &[first, command(&cluster, &line)], cluster.wall())
        };
        let first = match way {
            0 => write("RESTORE", A, &[b"REPLACE"]),
            1 => write("KV.APPEND", A, &[]),
            2 => before(write("RESTORE", A, &[b"REPLACE"]), format!("INCR {B}")),
            _ => before(write("RESTORE", &source, &[]), format!("KV.RENAME {source} {A}")),
        };
        let reply = overtake(&mut cluster, first, &format!("HINCRBY {A} old 1"));
        assert_eq!(reply, ":1", "way {way}");
        let fields = call(&mut cluster, 1, &format!("HMGET {A} added old"));
        assert_eq!(fields, "[$1 $1]", "way {way}");
    }
    assert_nothing_is_left(&mut cluster);
}

#[test]
pub(super) fn a_write_sees_no_key_that_expired_before_its_unix_time_was_applied() {
    let mut cluster = cluster_of(3, 1);
    for way in 0..5 {
        call(&mut cluster, 1, &format!("SET {A} 5"));
        let end = cluster.wall().0 + LIFE_MS;
        let expire = format!("PEXPIREAT {A} {end}");
        let first = match way {
            0 => command(&cluster, &expire),
            1 => command(&cluster, &format!("SET {A} 5 PXAT {end}")),
            2 => command(&cluster, &format!("GETEX {A} PXAT {end}")),
            3 => multi(&cluster, &[], &[format!("GET {A}"), expire]),
            _ => eval(&cluster, &expire, &[A], false),
        };
        assert_eq!(overtake(&mut cluster, first, &format!("INCR {A}")), ":1", "way {way}");
        assert_eq!(call(&mut cluster, 1, &format!("GET {A}")), "$1", "way {way}");
    }
    assert_nothing_is_left(&mut cluster);
}
