use coracle_rdb::{Value, payload};

use super::*;
use crate::command::decode;
use crate::execute::collections::pieces::piece;
use crate::execute::collections::tests::{Shard, show};
use crate::execute::copies::Copies;
use crate::execute::executor::Executor;
use crate::execute::fetch::Found;
use crate::execute::work_budget::{Allowance, WorkBudget};
use crate::{Reply, WallMillis};

const NOW: u64 = 1_000_000;
const LEN: usize = VALUE_BYTES_MAX + 10_000;
const LARGE: Allowance = Allowance::Large(1 << 30);

/// A coordinator's copies of the keys `k` and `d`.
struct Pass {
    copies: Copies,
    allowance: Allowance,
}

impl Pass {
    fn new(allowance: Allowance, value: Option<&[u8]>) -> Self {
        let collection = value.map(rows_of);
        let (version, mut copies) = (value.is_some().into(), Copies::new(0));
        copies.add(b"k", &Found { version, collection, ..Found::default() });
        copies.add(b"d", &Found::default());
        Self { copies, allowance }
    }

    fn call(&mut self, args: &[&[u8]]) -> Reply {
        let mut command = match decode(args, WallMillis(NOW)) {
            Ok(command) => command,
            Err(reply) => return reply,
        };
        command.use_newest_forms();
        let budget = WorkBudget::of(self.allowance, 0);
        Executor::new(NOW).execute(&mut self.copies, &command.view(), &budget)
    }

    /// An error need only contain what is expected after its `-`.
    #[track_caller]
    fn check(&mut self, script: &[(&str, &str)]) {
        for &(line, expected) in script {
            let found = show(&self.call(&Vec::from_iter(line.split(' ').map(str::as_bytes))));
            let is_error = expected.strip_prefix('-').is_some_and(|it| found.contains(it));
            assert!(found == expected || is_error, "{line}: {found:.200}, not {expected}");
        }
    }

    /// The value of a key, whose rows must be as the format says.
    #[track_caller]
    fn value(&mut self, key: &[u8]) -> Vec<u8> {
        let rows = self.copies.get(key).and_then(|it| it.value().long_string()).expect("long");
        assert!(rows.range(0..rows.len() - 1).all(|row| row.len() == ROW_BYTES));
        assert!((1..=ROW_BYTES).contains(&rows.row(rows.len() - 1).len()));
        let Reply::Bulk(bytes) = self.call(&[b"GET", key]) else { panic!("no value") };
        bytes
    }
}

fn letters(len: usize) -> Vec<u8> {
    b"abcdefghijklmnopqrstuvw".repeat(len / 23 + 1)[..len].to_vec()
}

#[test]
fn a_long_string_is_a_string_for_clients() {
    let (mut pass, value) = (Pass::new(LARGE, None), letters(LEN));
    assert_eq!(pass.call(&[b"SET", b"k", &value, b"PX", b"500"]), Reply::OK);
    assert!(pass.value(b"k") == value);
    let both = Reply::Array(vec![Reply::Null, Reply::Bulk(value.clone())]);
    assert!(pass.call(&[b"MGET", b"d", b"k"]) == both);
    let dumped = payload::encode_string(&value);
    assert!(pass.call(&[b"DUMP", b"k"]) == Reply::Bulk(dumped.clone()));
    assert_eq!(pass.call(&[b"RESTORE", b"d", b"70", &dumped]), Reply::OK);
    assert!(pass.value(b"d") == value);
    pass.check(&[
        ("PTTL d", "70"),
        ("TYPE k", "string"),
        ("OBJECT ENCODING k", "raw"),
        ("STRLEN k", &LEN.to_string()),
        ("PTTL k", "500"),
        ("GETRANGE k 4094 4097", "abcd"),
        ("GETRANGE k 5 4", ""),
        ("INCR k", "-not an integer"),
        ("INCRBYFLOAT k 1", "-not a valid float"),
        ("PFADD k a", "-not a valid HyperLogLog"),
        ("PFCOUNT k", "-not a valid HyperLogLog"),
        ("LPUSH k a", "-WRONGTYPE"),
        ("SORT k", "-WRONGTYPE"),
        ("LCS k d", "-too long for LCS"),
        ("SET d wa", "OK"),
        ("LCS d k", "wa"),
        ("RENAME k d", "OK"),
    ]);
    assert!(pass.call(&[b"GETSET", b"d", b"short"]) == Reply::Bulk(value));
    pass.check(&[("GET d", "short")]);
}

#[test]
fn a_string_grows_into_a_long_one_and_keeps_its_expiry() {
    let (mut pass, mut value) = (Pass::new(LARGE, None), letters(VALUE_BYTES_MAX));
    pass.call(&[b"SET", b"k", &value, b"PX", b"500"]);
    assert_eq!(pass.copies.get(b"k").unwrap().value().len(), VALUE_BYTES_MAX);
    let end = VALUE_BYTES_MAX + 3 * ROW_BYTES;
    for (start, len) in [(VALUE_BYTES_MAX, 1), (5, 3 * ROW_BYTES), (end - 1, 1), (end + 9, 5000)] {
        let part = vec![b'0' + (len % 10) as u8; len];
        value.resize(value.len().max(start + len), 0);
        value[start..][..len].copy_from_slice(&part);
        let reply = pass.call(&[b"SETRANGE", b"k", start.to_string().as_bytes(), &part]);
        assert_eq!(reply, Reply::count(value.len()));
        assert!(pass.value(b"k") == value, "{len} bytes at {start}");
    }
    pass.check(&[("APPEND k end", &(value.len() + 3).to_string()), ("GETRANGE k -4 -1", "0end")]);
    pass.check(&[("PTTL k", "500")]);
}

#[test]
fn bits_are_found_and_changed_across_rows() {
    let (mut pass, border) = (Pass::new(LARGE, None), 8 * ROW_BYTES);
    let (field, last) = (border - 3, 8 * LEN - 1);
    pass.check(&[
        (&format!("SETBIT k {last} 1"), "0"),
        ("BITPOS k 1", &last.to_string()),
        (
            &format!("BITFIELD k SET i64 {field} -2 INCRBY i64 {field} 1 GET u4 {}", field - 1),
            "[0 -1 7]",
        ),
        (&format!("BITFIELD_RO k GET i64 {field} GET u8 {last}"), "[-1 128]"),
        (&format!("GETBIT k {}", last + 9), "0"),
        ("BITCOUNT k", "65"),
        (&format!("BITCOUNT k {} {} BIT", border - 1, border + 17), "19"),
        ("BITPOS k 1", &field.to_string()),
        (&format!("BITPOS k 0 {field} -1 BIT"), &(field + 64).to_string()),
        ("BITOP NOT d k", &LEN.to_string()),
        ("BITCOUNT d", &(8 * LEN - 65).to_string()),
        ("BITOP OR d d k", &LEN.to_string()),
        ("BITPOS d 0", &(8 * LEN).to_string()),
        ("SET k a", "OK"),
        ("BITOP AND d d k", &LEN.to_string()),
        ("BITCOUNT d", "3"),
    ]);
}

#[test]
fn a_step_touches_and_records_only_the_rows_that_it_needs() {
    let value = vec![0; 16 << 20];
    let mut pass = Pass::new(Allowance::Step, Some(&value));
    for (line, reply, rows) in [
        ("SETBIT k 100000 1", "0", 1),
        ("BITFIELD k SET u8 0 1 SET u8 800 1 GET u8 900000", "[0 0 0]", 1),
        ("SETRANGE k 4095 ab", "16777216", 2),
        ("GETRANGE k 4095 4096", "ab", 0),
        ("GET k", "-too large for one turn", 0),
        ("SETBIT k 2000000000 1", "-too large for one turn", 0),
    ] {
        pass.check(&[(line, reply)]);
        assert_eq!(pass.copies.take_edits(b"k").0.len() / ROW_BYTES, rows, "{line}");
    }
}

#[test]
fn each_limit_is_named() {
    let (mut pass, long) = (Pass::new(LARGE, Some(&letters(LEN))), letters(LEN));
    pass.check(&[
        ("SETRANGE k 268435456 a", "-a string may have 268435456 bytes"),
        ("SETBIT k 2147483648 1", "-a string may have 268435456 bytes"),
    ]);
    let half = &long[..5 << 20];
    let rows: [&[&[u8]]; 3] = [
        &[b"RPUSH", b"d", &long],
        &[b"HSET", b"d", half, half],
        &[b"XADD", b"d", b"*", b"f", half, b"g", half],
    ];
    for args in rows {
        assert!(show(&pass.call(args)).ends_with("a stream entry may have 8388608 bytes"));
    }
    assert_eq!(pass.call(&[b"HSET", b"d", b"f", half, b"g", half]), Reply::Integer(2));
    pass.allowance = Allowance::Large(1 << 20);
    pass.check(&[("GET k", "-OOM"), ("SETRANGE k 20000000 a", "-OOM")]);
}

#[test]
fn a_large_command_dumps_and_restores_more_than_an_entry_holds() {
    let mut pass = Pass::new(LARGE, None);
    let dumped = payload::encode(&Value::List(vec![letters(1 << 20); 10]));
    assert_eq!(pass.call(&[b"RESTORE", b"k", b"0", &dumped]), Reply::OK);
    assert!(pass.call(&[b"DUMP", b"k"]) == Reply::Bulk(dumped.clone()));
    assert!(show(&pass.call(&[b"RESTORE", b"k", b"0", &dumped])).starts_with("-BUSYKEY"));
    for (allowance, error) in [
        (Allowance::Large(20 << 20), "-OOM"),
        (Allowance::Step, "too large for one turn"),
        (Allowance::Log, "a payload may hold 9437184 bytes"),
    ] {
        pass.allowance = allowance;
        assert!(show(&pass.call(&[b"RESTORE", b"d", b"0", &dumped])).contains(error));
        pass.check(&[("EXISTS d", "0")]);
    }
}

/// This is a part of the log format.
#[test]
fn an_entry_neither_makes_a_long_string_nor_uses_its_bytes() {
    const REFUSAL: &str = "-ERR string exceeds maximum allowed size (proto-max-bulk-len)";
    let mut shard = Shard::new();
    shard.put(b"{t}k", rows_of(&letters(LEN)));
    let lines = "SETRANGE n 8388608 a,SETBIT n 67108864 1,APPEND {t}k a,SETBIT {t}k 0 1,\
                 GETDEL {t}k,GETEX {t}k PERSIST,SET {t}k a GET,PFADD {t}k a";
    for line in lines.split(',') {
        assert_eq!(shard.run(line), REFUSAL, "{line}");
    }
    shard.check(&[
        ("EXISTS n", "0"),
        ("GETRANGE {t}k 0 2", "abc"),
        ("PEXPIRE {t}k 50", "1"),
        ("KV.RENAME {t}k {t}d", "1"),
        ("STRLEN {t}d", &LEN.to_string()),
        ("SET {t}d a", "OK"),
        ("GET {t}d", "a"),
    ]);
}

#[test]
fn the_pieces_of_a_long_string_add_up_to_it() {
    let (value, mut joined, mut next) = (letters(100_000), Vec::new(), Some(0));
    while let Some(from) = next {
        let (part, after) = piece(&rows_of(&value), from, 10_000);
        let Value::String(bytes) = part else { panic!() };
        assert!(bytes.len() <= 10_000);
        joined.extend(bytes);
        next = after;
    }
    assert!(joined == value);
}
