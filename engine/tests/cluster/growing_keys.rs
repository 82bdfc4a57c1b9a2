//! No entry meets a limit when it is applied, whatever the entries before it do to its keys.

use coracle_driver::testing::Cluster;
use coracle_engine::Token;
use coracle_engine::testing::{addr, show};

use crate::all_or_nothing::{SPARE, tiny_cluster};
use crate::cross_shard::{call, command, multi, shard_of, submit, total};
use crate::large_commands::words;

/// `@` is the hash tag of all keys, and `$N` a value of N bytes.
fn expand(line: &str) -> String {
    let word = |word: &str| match word.strip_prefix('$').and_then(|it| it.parse().ok()) {
        Some(bytes) => "x".repeat(bytes),
        None => word.replace('@', "{k}"),
    };
    Vec::from_iter(line.split(' ').map(word)).join(" ")
}

/// Sends a command, or a transaction of those that semicolons separate.
fn send(cluster: &mut Cluster, node: u32, body: &str) -> Token {
    let command = match &Vec::from_iter(body.split(';').map(expand))[..] {
        [line] => command(cluster, line),
        lines => multi(cluster, &[], lines),
    };
    submit(cluster, node, command)
}

fn leader(cluster: &Cluster) -> u32 {
    cluster.leader(shard_of(cluster, "{k}")).unwrap().node.get()
}

fn fill(cluster: &mut Cluster, setup: &[&str]) {
    for line in ["FLUSHALL"].iter().chain(setup) {
        assert!(!call(cluster, 1, &expand(line)).starts_with('-'), "{line}");
    }
}

/// Sends `last` at each step of the way of the `earlier` commands. All must be executed.
fn check(setup: &[&str], earlier: &[&str], last: &str) {
    let mut cluster = tiny_cluster();
    for (delay, is_forwarded) in (0..12).flat_map(|it| [(it, false), (it, true)]) {
        fill(&mut cluster, setup);
        let leader = leader(&cluster);
        let mut tokens = Vec::from_iter(earlier.iter().map(|it| send(&mut cluster, leader, it)));
        cluster.run(delay);
        tokens.push(send(&mut cluster, if is_forwarded { SPARE } else { leader }, last));
        for token in tokens {
            let reply = show(&cluster.wait(token));
            let met = cluster.core(addr(leader, 0)).entry_at_limit();
            assert_eq!(met, None, "{last:.60} meets a limit after {delay} steps: {reply:.200}");
            assert!(!reply.starts_with('-') && !reply.contains("ERR"), "{last:.60}: {reply:.200}");
        }
    }
}

#[test]
pub(super) fn a_transaction_follows_a_string_that_becomes_long() {
    for grows in ["SETBIT @s 132000 1", "SETBIT @s 132000 1;INCR other"] {
        check(&["SETBIT @s 1 1"], &[grows], "SETBIT @s 2 1;INCR @n");
    }
    // The long string is shorter than what it replaces.
    check(&["RPUSH @s $9000 $9000"], &["DEL @s;SETBIT @s 132000 1"], "INCR @n;GETDEL @s");
}

#[test]
fn an_append_follows_what_lengthens_its_string() {
    check(&[], &["SETRANGE @s 500 x"], "APPEND @s $16000");
    check(&[], &["APPEND @s $9000"], "APPEND @s $9000");
}

#[test]
fn the_strings_of_a_transaction_may_be_long_together() {
    let both = "SETBIT @a 1 1;SETBIT @b 1 1";
    check(&["SET @a $16000", "SET @b $16000"], &[], both);
    check(&["SET @a $16000"], &["SETRANGE @b 16000 x"], both);
}

#[test]
fn a_pop_finds_other_elements_than_the_store_has_first() {
    check(&["RPUSH @a $16000 $16000"], &["LMOVE @a @b LEFT LEFT"; 2], "LPOP @b 2");
    check(&["RPUSH @a 1 2 $16000 $16000"], &["LTRIM @a 2 -1"], "LPOP @a 2");
    check(&["ZADD @z 1 a 2 b 3 $16000 4 $16001"], &["ZREM @z a b"], "ZPOPMIN @z 2");
}

#[test]
fn a_removal_does_more_than_it_would_in_the_store() {
    let members = format!("ZADD @z {}", words(500, |it| format!("1 {it}")));
    check(&[&members], &["ZADD @z 2 last"], "ZREMRANGEBYSCORE @z 1 1");
    let elements = format!("RPUSH @l first {}", words(8000, |_| "1".into()));
    check(&[&elements], &["LPOP @l"], "LREM @l 1 first");
}

#[test]
fn a_consumer_gets_more_than_it_would_from_the_store() {
    let read = "XREADGROUP GROUP g c COUNT 2 STREAMS @x >";
    let long = ["XADD @x 1 f $16000", "XADD @x 2 f $16000", "XGROUP CREATE @x g $"];
    check(&long, &["XGROUP SETID @x g 0"], read);
    // Each of these strings takes one byte in the stream, and 16 in the reply.
    let wide = format!("XADD @x * {}", words(1000, |_| "$0".into()));
    check(&[&wide, &wide, "XGROUP CREATE @x g 0"], &[], read);
    let claim = format!("XCLAIM @x g c 0 {} FORCE", words(30, |_| "1".into()));
    check(&["XADD @x 1 f $1500", "XGROUP CREATE @x g 0"], &[], &claim);
}

#[test]
fn a_sum_beyond_the_range_of_decimals_is_refused_before_the_log() {
    let mut cluster = tiny_cluster();
    let (of_string, of_field) = ("INCRBYFLOAT @k 1", "HINCRBYFLOAT @k f 1");
    for (earlier, last) in [
        ("SET @k 1e300", of_string),
        ("APPEND @k 999999999999999999999", of_string),
        ("HSET @k f 0x10", of_field),
        ("HSET @k f 1e30;HGETALL @k", of_field),
        ("HSET @k f 1e30;INCR other", of_field),
        ("SET @k 9e19", "INCRBYFLOAT @k 9.5e20"),
    ] {
        for delay in 0..12 {
            fill(&mut cluster, &[]);
            let leader = leader(&cluster);
            let first = send(&mut cluster, leader, earlier);
            cluster.run(delay);
            let replies = [first, send(&mut cluster, leader, last)].map(|it| cluster.wait(it));
            let met = cluster.core(addr(leader, 0)).entry_at_limit();
            assert_eq!(met, None, "{earlier}, after {delay} steps: {replies:?}");
        }
        assert!(call(&mut cluster, 1, &expand(last)).starts_with("-ERR"), "{earlier}");
    }
}

/// A zero byte of a name takes two in its row, and no snapshot could carry a row of any length.
#[test]
fn a_name_whose_row_no_entry_holds_is_refused() {
    let mut cluster = tiny_cluster();
    let create = |byte: &str| format!("XGROUP CREATE x {} 0 MKSTREAM", byte.repeat(16_000));
    let reply = call(&mut cluster, 1, &create("\0"));
    assert!(reply.starts_with("-ERR not executed: the command needs a request"), "{reply}");
    assert_eq!(call(&mut cluster, 1, "EXISTS x"), ":0");
    assert_eq!(call(&mut cluster, 1, &create("a")), "+OK");
}

#[test]
fn workers_on_long_collections_need_no_coordinator() {
    let mut cluster = tiny_cluster();
    let list = format!("RPUSH @l {}", words(1000, |_| "$50".into()));
    let set = format!("ZADD @z {}", words(1000, |it| format!("{it} {it}")));
    let others = [&list, &set, "XGROUP CREATE @x g $", "SET @s $16000"];
    fill(&mut cluster, &[&["XADD @x * f $1000"; 40][..], &others].concat());
    let (before, leader) = (total(&cluster, |it| it.transactions_committed), leader(&cluster));
    let bodies = [
        "LMOVE @l @active LEFT LEFT",
        "LREM @active 1 $50",
        "LPOP @l 10",
        "ZADD @z 2000 new",
        "ZREMRANGEBYSCORE @z 0 5",
        "HSET @h f 1.5 name text",
        "HINCRBYFLOAT @h f 0.25",
        "APPEND @text 1",
        "INCRBYFLOAT @sum -1e9",
        "XADD @x * f v",
        "XREADGROUP GROUP g c STREAMS @x >",
        "XAUTOCLAIM @x g c 0 0 COUNT 10",
        "SETBIT @s 1 1;SETBIT @s 2 1;SETBIT @s 3 1",
    ];
    for token in bodies.map(|it| send(&mut cluster, leader, it)) {
        assert!(!show(&cluster.wait(token)).starts_with('-'));
    }
    assert_eq!(total(&cluster, |it| it.transactions_committed), before);
}
