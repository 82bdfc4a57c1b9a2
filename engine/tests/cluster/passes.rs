//! Scripts that use keys which they do not declare, and collections on other nodes.

use std::collections::BTreeSet;

use coracle_driver::testing::Cluster;
use coracle_engine::testing::{TreeLimits, set_tree_limits, show};
use coracle_engine::{Reply, Token};

use crate::cross_shard::{
    A, A2, B, C, assert_nothing_is_left, call, cluster_of, command, eval, run, submit, total,
};

pub(super) fn begin(cluster: &mut Cluster, node: u32, body: &str, keys: &[&str]) -> Token {
    let script = eval(cluster, body, keys, false);
    submit(cluster, node, script)
}

pub(super) fn script(cluster: &mut Cluster, node: u32, body: &str, keys: &[&str]) -> String {
    let token = begin(cluster, node, body, keys);
    show(&cluster.wait(token))
}

/// Node 4 has no replica, and is sent no collection that it can do without.
fn cluster_with_remote_collections() -> Cluster {
    set_tree_limits(Some(TreeLimits { leaf_bytes: 64, children: 3, fetch_bytes: 0 }));
    let mut cluster = cluster_of(3, 1);
    cluster.add_spare(1);
    cluster
}

#[test]
pub(super) fn scripts_use_keys_that_they_do_not_declare() {
    let mut cluster = cluster_of(3, 1);
    cluster.decline_scripts();
    // On its core, a node without replicas has to guess.
    cluster.add_spare(1);
    call(&mut cluster, 1, &format!("MSET {A} {B} {B} {C} {C} 5"));
    for (body, keys, want) in [
        (format!("GET {A};GET $;INCR $"), &[A][..], format!("[${B} ${C} :6]")),
        (format!("INCR {C};SET {A2} new"), &["unused"], "[:7 +OK]".to_owned()),
        (format!("GET {A2};DEL {A2} {C};EXISTS {A} {C}"), &[], "[$new :2 :1]".to_owned()),
        (format!("SELECT 0;RENAME {A} {C};GET {C}"), &[], format!("[+OK +OK ${B}]")),
    ] {
        assert_eq!(script(&mut cluster, 4, &body, keys), want, "wrong: {body}");
    }
    assert_eq!(call(&mut cluster, 3, &format!("MGET {A} {A2} {C}")), format!("[_ _ ${B}]"));
    assert_nothing_is_left(&mut cluster);
}

#[test]
fn a_driver_that_cannot_wait_runs_a_script_again_for_each_link() {
    let mut cluster = cluster_of(1, 1);
    let chain: String = (0..120).map(|link| format!(" k{link} k{}", link + 1)).collect();
    call(&mut cluster, 1, &format!("MSET{chain}"));
    let walk = |links| format!("INCR {A};GET k0{}", ";GET $".repeat(links));
    let (long, short) = (walk(110), walk(20));
    let tokens = [&short, &long, &short].map(|body| begin(&mut cluster, 1, body, &[A]));
    let [first, long, last] = tokens.map(|token| show(&cluster.wait(token)));
    assert!(first.starts_with("[:1 ") && first.ends_with(" $k21]"), "{first}");
    assert!(long.starts_with("[:2 ") && long.ends_with(" $k111]"), "{long}");
    assert!(last.starts_with("[:3 "), "{last}");
}

#[test]
fn scripts_list_keys_and_tell_the_time() {
    let mut cluster = cluster_of(3, 1);
    call(&mut cluster, 1, "MSET job:1 a job:2 b other c");
    let body = "DEL job:1;SET job:3 c;SET more d;KEYS job:*;DBSIZE;PING;ECHO hi;PUBLISH news x";
    let want = "[:1 +OK +OK [$job:2 $job:3] :4 +PONG $hi :0]";
    assert_eq!(script(&mut cluster, 2, body, &[A]), want);
    // The time names a key, so it must be the same in all passes.
    let tokens = [0; 3].map(|_| begin(&mut cluster, 2, "TIME;GET other;TIME", &[A]));
    let mut replies = tokens.map(|token| show(&cluster.wait(token))).to_vec();
    for reply in &replies {
        let (before, after) = reply[1..reply.len() - 1].split_once(" $c ").unwrap();
        assert_eq!(before, after);
        assert!(before.starts_with(&format!("[${} ", cluster.wall().0 / 1000)), "{before}");
    }
    replies.dedup();
    assert_eq!(replies.len(), 3, "each script has its own microsecond");
}

#[test]
fn sort_reads_the_keys_of_its_patterns_in_any_shard() {
    let mut cluster = cluster_with_remote_collections();
    let fill = "RPUSH l a b c d;MSET w:a 3 w:b 1 w:c 2;HSET o:a f A;HSET o:b f B;SET o:c text";
    script(&mut cluster, 1, fill, &[]);
    for node in [1, 4] {
        for (line, want) in [
            ("SORT_RO l BY w:* GET o:*->f", "[_ $B _ $A]"),
            ("SORT l BY w:* DESC LIMIT 0 2 GET # GET o:*", "[$a _ $c $text]"),
            ("SORT l BY o:* ALPHA GET o:*->f STORE out", ":4"),
            ("LRANGE out 0 -1", "[$A $B $ $]"),
            ("SORT l BY none:* DESC LIMIT 0 2 GET w:*", "[_ $2]"),
        ] {
            assert_eq!(call(&mut cluster, node, line), want, "node {node}: {line}");
        }
    }
    assert_nothing_is_left(&mut cluster);
}

/// The seed of the first command of a batch once came out the same in all attempts.
#[test]
fn random_choices_differ_between_scripts() {
    let mut cluster = cluster_of(1, 1);
    let members: String = (0..100).map(|member| format!(" {member}")).collect();
    call(&mut cluster, 1, &format!("SADD {A}{members}"));
    let draw = |_| script(&mut cluster, 1, &format!("SRANDMEMBER {A}"), &[A]);
    assert!((0..20).map(draw).collect::<BTreeSet<_>>().len() > 10);
}

#[test]
fn a_blocked_read_of_remote_streams_gets_the_next_entry() {
    let mut cluster = cluster_with_remote_collections();
    script(&mut cluster, 4, &format!("XADD {A} 1 a 1;XADD {B} 1 b 1"), &[]);
    let read = command(&cluster, &format!("XREAD BLOCK 0 STREAMS {A} {B} $ $"));
    let token = submit(&mut cluster, 4, read);
    cluster.run(100);
    call(&mut cluster, 1, &format!("XADD {B} 2 b 2"));
    let Reply::Map(streams) = cluster.wait(token) else { panic!("it has found nothing") };
    let streams: Vec<_> = streams.iter().map(|(key, entries)| show(key) + &show(entries)).collect();
    assert_eq!(streams, [format!("${B}[[$2-0 [$b $2]]]")]);
}

/// The second pass fetches another key of the first one's shard.
#[test]
pub(super) fn a_write_between_two_passes_is_seen_whole_or_not_at_all() {
    [false, true].into_iter().for_each(write_between_two_passes);
}

fn write_between_two_passes(leaders_decline: bool) {
    let mut cluster = cluster_of(3, 1);
    if leaders_decline {
        cluster.decline_scripts();
    }
    cluster.add_spare(1);
    let (pair, other) = (format!("{{{A}}}pair"), format!("{{{A}}}other"));
    for delay in 0..12 {
        call(&mut cluster, 1, &format!("MSET {A} 0 {pair} 0 {other} 0"));
        let read = begin(&mut cluster, 4, &format!("GET {A};GET {pair}"), &[A]);
        let copy = begin(&mut cluster, 4, &format!("GET {other};SET {B} $"), &[B]);
        cluster.run(delay);
        cluster.pause(4, true);
        call(&mut cluster, 1, &format!("MSET {A} 1 {pair} 1"));
        call(&mut cluster, 1, &format!("SET {other} 1"));
        let is_early = call(&mut cluster, 1, &format!("GET {B}")) == "$0";
        cluster.pause(4, false);
        let reply = show(&cluster.wait(read));
        assert!(reply == "[$0 $0]" || reply == "[$1 $1]", "half: {reply}");
        let reply = show(&cluster.wait(copy));
        assert_eq!(reply, if is_early { "[$0 +OK]" } else { "[$1 +OK]" }, "stale after {delay}");
        call(&mut cluster, 1, &format!("DEL {B}"));
    }
}

/// Node 1 has all rows, so its replies are the right ones.
#[test]
fn commands_on_remote_collections_do_what_they_do_on_local_ones() {
    let fill = "RPUSH l1 a b c;RPUSH l2 x;SADD s1 a b;SADD s2 c;ZADD z 1 a 2 b;HSET h a 1;SET t 1;\
        XADD x1 1 a 1;XADD x2 1 b 2;XGROUP CREATE x1 g 0;XGROUP CREATE x2 g 0;EXPIRE l1 500";
    let look = "LRANGE l1 0 -1;LRANGE l2 0 -1;SMEMBERS s1;SMEMBERS s2;ZRANGE z 0 -1;HGETALL h;\
        XPENDING x1 g;XPENDING x2 g;PERSIST l1;TYPE new";
    let mut cluster = cluster_with_remote_collections();
    for body in [
        "LPOP l1;HSET h $ 2;HINCRBY h a 5;HGET h a;ZADD z 0 $;LLEN l1",
        "RPOPLPUSH l1 l2;LMOVE l2 l1 RIGHT LEFT;LMOVE l1 l1 LEFT RIGHT;LMOVE l1 new LEFT LEFT",
        "LMOVE l1 t LEFT LEFT;LMOVE h l1 LEFT LEFT;LMOVE new l1 LEFT LEFT;LPUSH h a;GET l1",
        "LPOP l2;EXISTS l2;RPUSH l2 y;DEL l1;RPUSH l1 z;EXPIRE h 9;HDEL h a;TTL h",
        "SMOVE s1 s2 a;SMOVE s1 s2 nothing;SMOVE s2 new c;SMOVE s1 z b",
        "LMPOP 3 new l2 l1 LEFT COUNT 2;LMPOP 2 l2 l1 RIGHT;ZMPOP 2 new z MAX",
        "XREAD STREAMS x1 new x2 0 0 0;XREADGROUP GROUP g c STREAMS x1 x2 > >",
        "XREADGROUP GROUP g c STREAMS x1 new > >",
        "HSET h z 2 b 3 y 4;HDEL h a;HSET h a 5;HSCAN h 0 NOVALUES;XREAD STREAMS x1 new x2 + + +",
        "RPUSH l1 h t;HSET h a -1;SORT l1 BY *->a GET * GET *->a STORE l2;SORT l1 BY * DESC",
        "SADD s1 c;SINTERSTORE new s1 s2;RENAME l1 l2;ZUNIONSTORE z 2 z s1",
    ] {
        let [local, remote] = [1, 4].map(|node| {
            call(&mut cluster, 1, "FLUSHALL");
            script(&mut cluster, 1, fill, &[]);
            [(node, body, &["l1"][..]), (1, look, &[])].map(|(node, body, keys)| {
                // An outcome that is still on its way could cause a conflict.
                cluster.run(30);
                script(&mut cluster, node, body, keys)
            })
        });
        assert_eq!(remote, local, "{body}");
    }
    let moved = command(&cluster, "LMOVE l2 other LEFT LEFT");
    assert_eq!(run(&mut cluster, 4, moved), "$a");
    assert_eq!(total(&cluster, |it| it.transaction_conflicts), 0);
    assert_nothing_is_left(&mut cluster);
}

#[test]
pub(super) fn a_probe_reads_the_version_that_was_fetched() {
    let mut cluster = cluster_with_remote_collections();
    cluster.decline_scripts();
    let (list, length) = (format!("{{{A}}}list"), format!("{{{A}}}length"));
    let grow = format!("RPUSH {list} x;INCR {length}");
    script(&mut cluster, 1, &grow, &[&list, &length]);
    for delay in 0..8 {
        let read = begin(&mut cluster, 4, &format!("LLEN {list};GET {length}"), &[&list, &length]);
        cluster.run(delay);
        cluster.pause(4, true);
        script(&mut cluster, 1, &grow, &[&list, &length]);
        cluster.pause(4, false);
        let reply = show(&cluster.wait(read));
        assert!([1, 2].iter().any(|n| reply == format!("[:{0} ${0}]", delay + n)), "half: {reply}");
    }
}
