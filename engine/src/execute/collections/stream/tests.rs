//! Edge cases of streams: time, the borders of ids, failures and the format of rows.

use super::rows::{Consumer, Delivery, Entry, Group, Head, Pending, Serial};
use crate::Reply;
use crate::WallMillis;
use crate::command::stream_id::StreamId;
use crate::command::{Command, decode};
use crate::execute::collections::tests::{Shard, show};

const TOP: u64 = u64::MAX;

/// A shard whose stream `s` has the entries `1-0` to `count-0`, and the group `g` before them.
fn with_entries(count: usize) -> Shard {
    let mut shard = Shard::new();
    shard.check(&[("XGROUP CREATE s g 0 MKSTREAM", "OK")]);
    for n in 1..=count {
        assert_eq!(shard.run(&format!("XADD s {n} f {n}")), format!("{n}-0"));
    }
    shard
}

#[test]
fn ids_only_go_forward() {
    let mut shard = Shard::new();
    shard.check(&[
        ("XADD s 0-* f v", "0-1"),
        ("XADD s * f v", "1000000-0"),
        ("XADD s * f v", "1000000-1"),
        ("XADD s 999999-* f v", "-ERR The ID specified in XADD is equal or smaller"),
        (&format!("XADD s 2000000-{TOP} f v"), &format!("2000000-{TOP}")),
        ("XADD s 2000000-* f v", "-ERR The ID specified in XADD is equal or smaller"),
        ("XADD s * f v", "2000001-0"),
        (&format!("XADD s {TOP}-{TOP} f v"), &format!("{TOP}-{TOP}")),
        ("XADD s * f v", "-ERR The stream has exhausted"),
        ("XRANGE s + +", &format!("[[{TOP}-{TOP} [f v]]]")),
        (&format!("XREAD STREAMS s {TOP}-{TOP}"), "nil"),
        (&format!("XRANGE s ({TOP}-{TOP} +"), "-ERR invalid start ID"),
        ("XRANGE s - (0-0", "-ERR invalid end ID"),
        ("XRANGE s + -", "[]"),
    ]);
}

/// Redis 7.0 lacks this check, so the comparison with it cannot show it.
#[test]
fn the_last_id_is_not_set_below_a_deleted_one() {
    with_entries(3).check(&[
        ("XDEL s 3", "1"),
        ("XSETID s 2", "-ERR The ID specified in XSETID is smaller than current max_deleted"),
        ("XADD s 3 f v", "-ERR The ID specified in XADD is equal or smaller"),
        ("XSETID s 3", "OK"),
    ]);
}

#[test]
fn trimming_is_exact_and_leaves_the_key() {
    with_entries(9).check(&[
        ("XTRIM s MAXLEN ~ 8", "1"),
        ("XTRIM s MINID ~ 7 LIMIT 2", "2"),
        ("XTRIM s MINID ~ 7 LIMIT 0", "3"),
        ("XADD s MAXLEN 0 10 f v", "10-0"),
        ("XLEN s", "0"),
        ("TYPE s", "stream"),
        ("XADD s 10 f v", "-ERR The ID specified in XADD is equal or smaller"),
        ("XTRIM other MAXLEN 0", "0"),
        ("XDEL other 1", "0"),
        ("XADD other NOMKSTREAM * f v", "nil"),
        ("XGROUP CREATE other g bad MKSTREAM", "-ERR Invalid stream ID"),
        ("EXISTS other", "0"),
    ]);
}

#[test]
fn a_failed_group_read_changes_nothing() {
    let mut shard = with_entries(2);
    let long = "x".repeat(8 << 20);
    for id in ["3", "4"] {
        shard.call(&["XADD", "s", id, "f", &long]);
    }
    let before = shard.run("XINFO STREAM s FULL COUNT 1");
    shard.check(&[
        ("XREADGROUP GROUP g c COUNT 1 STREAMS s other > >", "-NOGROUP No such key 'other'"),
        ("XREADGROUP GROUP g c COUNT 1 STREAMS s s > $", "-ERR The $ ID is meaningless"),
        ("XREADGROUP GROUP g c STREAMS s >", "-ERR not executed: the reply would be longer"),
        ("XCLAIM s g c 0 3 4 FORCE LASTID 9", "-ERR not executed: the reply would be longer"),
        ("XINFO STREAM s FULL COUNT 1", &before),
    ]);
}

#[test]
fn a_stream_that_is_named_twice_is_read_twice() {
    with_entries(3).check(&[
        (
            "XREADGROUP GROUP g c COUNT 1 STREAMS s s s > > 1",
            "{s [[1-0 [f 1]]] s [[2-0 [f 2]]] s [[2-0 [f 2]]]}",
        ),
        ("XPENDING s g - + 9", "[[1-0 c 0 1] [2-0 c 0 2]]"),
    ]);
}

#[test]
fn a_handler_never_blocks() {
    with_entries(1).check(&[
        ("XREAD BLOCK 0 STREAMS s 0", "{s [[1-0 [f 1]]]}"),
        ("XREAD BLOCK 0 STREAMS s $", "nil"),
        ("XREADGROUP GROUP g c BLOCK 9 STREAMS s 0", "{s []}"),
        ("XREADGROUP GROUP g c BLOCK 9 STREAMS s >", "{s [[1-0 [f 1]]]}"),
        ("XREADGROUP GROUP g c BLOCK 9 STREAMS s >", "nil"),
    ]);
}

#[test]
fn idle_times_follow_the_clock_of_the_log() {
    let mut shard = with_entries(4);
    shard.run("XREADGROUP GROUP g a STREAMS s >");
    shard.now_ms += 50;
    shard.check(&[
        ("XREADGROUP GROUP g a STREAMS s >", "nil"),
        ("XDEL s 2", "1"),
        ("XCLAIM s g b 51 1", "[]"),
        (
            "XINFO CONSUMERS s g",
            "[{name a pending 4 idle 0 inactive 50} {name b pending 0 idle 0 inactive -1}]",
        ),
        ("XCLAIM s g b 50 1 1 IDLE 7", "[[1-0 [f 1]]]"),
        ("XAUTOCLAIM s g b 50 - COUNT 2 JUSTID", "[4-0 [3-0] [2-0]]"),
        ("XPENDING s g IDLE 7 - + 9", "[[1-0 b 7 2] [4-0 a 50 1]]"),
        (
            "XCLAIM s g b 0 4 JUSTID IDLE -9223372036854775808 RETRYCOUNT 9223372036854775807",
            "[4-0]",
        ),
        ("XCLAIM s g b 0 4", "[[4-0 [f 4]]]"),
        ("XPENDING s g 4 4 9 b", "[[4-0 b 0 9223372036854775807]]"),
        ("XPENDING s g", "[3 1-0 4-0 [[b 3]]]"),
    ]);
}

#[test]
fn lag_leaves_out_trimmed_entries_and_is_unknown_before_a_gap() {
    let mut shard = with_entries(6);
    let steps = [
        ("XLEN s", "entries-read nil lag 6"),
        ("XREADGROUP GROUP g c COUNT 1 STREAMS s >", "entries-read 1 lag 5"),
        ("XTRIM s MINID 3", "entries-read 1 lag 4"),
        ("XREADGROUP GROUP g c COUNT 1 STREAMS s >", "entries-read 3 lag 3"),
        ("XDEL s 5", "entries-read 3 lag nil"),
        ("XREADGROUP GROUP g c STREAMS s >", "entries-read 6 lag 0"),
    ];
    for (line, want) in steps {
        shard.run(line);
        let found = shard.run("XINFO GROUPS s");
        assert!(found.contains(want), "{line}: {found}");
    }
}

/// An entry of the log stores any count, as in earlier releases.
#[test]
fn a_group_that_counts_too_many_entries_shows_those_that_wait() {
    for lines in [
        "XGROUP SETID s g 2 ENTRIESREAD 500",
        "XGROUP SETID s g 1 ENTRIESREAD 3,XREADGROUP GROUP g c COUNT 1 STREAMS s >",
        "XSETID s 3 ENTRIESADDED 9,XGROUP SETID s g 2 ENTRIESREAD 8,XSETID s 3 ENTRIESADDED 3",
    ] {
        let mut shard = with_entries(3);
        lines.split(',').for_each(|line| drop(shard.run(line)));
        for read in ["XINFO GROUPS s", "XINFO STREAM s FULL"] {
            let found = shard.run(read);
            assert!(found.contains("entries-read 2 lag 1"), "{lines}: {found}");
        }
        let crate::Reply::Bulk(payload) = shard.call(&["DUMP", "s"]) else { panic!("no payload") };
        shard.call(&[&b"RESTORE"[..], b"copy", b"0", &payload]);
        assert_eq!(shard.run("XINFO GROUPS copy"), shard.run("XINFO GROUPS s"), "{lines}");
    }
}

#[test]
fn deleting_a_group_or_consumer_leaves_no_rows() {
    let mut shard = with_entries(3);
    shard.check(&[("XGROUP DESTROY s g", "1")]);
    let empty = shard.run("MEMORY USAGE s");
    shard.check(&[("XGROUP CREATE s g 0", "OK")]);
    let with_group = shard.run("MEMORY USAGE s");
    shard.run("XREADGROUP GROUP g a STREAMS s >");
    shard.check(&[
        ("XCLAIM s g b 0 2 JUSTID", "[2-0]"),
        ("XGROUP DELCONSUMER s g a", "2"),
        ("XGROUP DELCONSUMER s g b", "1"),
        ("MEMORY USAGE s", &with_group),
        ("XCLAIM s g b 0 2 JUSTID FORCE", "[2-0]"),
        ("XGROUP DESTROY s g", "1"),
        ("MEMORY USAGE s", &empty),
    ]);
}

#[test]
fn names_of_any_bytes_keep_their_order() {
    let names: [&[u8]; 7] = [b"", b"\0", b"\0\0", b"\0\xff", b"a", b"a\0", b"\xff"];
    let mut shard = with_entries(1);
    for name in names.into_iter().rev() {
        let reply = shard.call(&[&b"XGROUP"[..], b"CREATECONSUMER", b"s", b"g", name]);
        assert_eq!(show(&reply), "1");
    }
    let Reply::Array(consumers) = shard.call(&["XINFO", "CONSUMERS", "s", "g"]) else { panic!() };
    assert_eq!(consumers.len(), names.len());
    for (consumer, name) in consumers.iter().zip(names) {
        let Reply::Map(fields) = consumer else { panic!() };
        assert_eq!(fields[0].1, Reply::Bulk(name.to_vec()));
    }
}

#[test]
fn a_full_node_serves_and_deletes_consumers() {
    let command = |line: &str| -> Command {
        decode(&Vec::from_iter(line.split(' ').map(str::as_bytes)), WallMillis(1)).expect(line)
    };
    let cases = [
        ("XGROUP CREATE s g 0", true),
        ("XGROUP CREATECONSUMER s g c", true),
        ("XGROUP DESTROY s g", false),
        ("XGROUP DELCONSUMER s g c", false),
        ("XREADGROUP GROUP g c STREAMS s >", false),
    ];
    for (line, want) in cases {
        assert_eq!(command(line).view().adds_memory(), want, "{line}");
    }
}

/// These bytes are stored in checkpoints and in the log.
#[test]
fn rows_keep_their_format() {
    let (id, one) = (StreamId::new(3, 4), Serial::default().next());
    let head = Head { last_id: id, entries_added: 5, last_serial: one, ..Head::default() };
    let group = Group { serial: one, last_delivered_id: id, entries_read: None };
    let consumer = Consumer { serial: one.next(), seen_ms: 6, active_ms: Some(7) };
    let pending = Pending { id, consumer: one.next(), delivery: Delivery::first(8) };
    let words = |numbers: &[i64]| Vec::from_iter(numbers.iter().flat_map(|n| n.to_be_bytes()));
    let cases: [(_, &[&[u8]]); 6] = [
        (head.encode(), &[&[0], &words(&[3, 4, 0, 0, 5, 1])]),
        (group.encode(Group::prefix(b"g\0")), &[b"\x01g\0\xff\0\0", &words(&[1, 3, 4, -1])]),
        (
            consumer.encode(Consumer::prefix(one, b"c")),
            &[&[2], &words(&[1]), b"c\0\0", &words(&[2, 6, 7])],
        ),
        (pending.encode(Pending::prefix(one, id)), &[&[4], &words(&[1, 3, 4, 2, 8, 1])]),
        (pending.owner_row(one), &[&[5], &words(&[1, 2, 3, 4])]),
        (
            Entry::encode(id, [&b""[..], &[9; 130]].into_iter()),
            &[&[6], &words(&[3, 4]), &[0, 0x82, 1], &[9; 130]],
        ),
    ];
    for (row, parts) in cases {
        assert_eq!(row.as_bytes(), parts.concat());
    }
}
