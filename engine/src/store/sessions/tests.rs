use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::testing::show;

const LIMITS: SessionLimits = SessionLimits { idle_ms: 160, sessions: 4, bytes: 10_000 };

fn attempt(client: u64, number: u64, acknowledged: u64, reply_bytes: u32) -> Attempt {
    let tag = SessionTag { client, number, acknowledged, limits: LIMITS };
    Attempt { tag, fingerprint: 9, reply_bytes }
}

/// The first word of the answer, or "executed".
fn send(table: &mut Sessions, attempt: Attempt) -> String {
    let Some(reply) = table.answer(&attempt) else {
        table.save(&attempt, &Reply::OK, 0);
        return "executed".to_owned();
    };
    show(&reply).split(' ').next().unwrap().to_owned()
}

#[test]
fn a_full_table_evicts_the_oldest_session_and_refuses_ids_up_to_it() {
    let table = &mut Sessions::default();
    for client in [30, 20, 40, 50, 60] {
        assert_eq!(send(table, attempt(client, 1, 0, 10)), "executed");
    }
    let answers = [10, 20, 30, 25].map(|client| send(table, attempt(client, 1, 0, 10)));
    assert_eq!(answers, ["-SESSIONEXPIRED", "-SESSIONEXPIRED", "+OK", "executed"]);
    assert_eq!(send(table, attempt(25, 1, 0, 10)), "+OK", "it has an entry");
}

#[test]
fn too_many_bytes_evict_the_largest_other_session() {
    let table = &mut Sessions::default();
    for (client, bytes) in [(1, 10), (2, 4000), (3, 7000)] {
        assert_eq!(send(table, attempt(client, 1, 0, bytes)), "executed");
    }
    let answers = [1, 2, 3].map(|client| send(table, attempt(client, 1, 0, 10)));
    assert_eq!(answers, ["+OK", "-SESSIONEXPIRED", "+OK"]);
}

#[test]
fn a_full_session_takes_the_command_that_holds_up_its_acknowledgements() {
    let table = &mut Sessions::default();
    let answers = [2, 3, 4, 1, 2].map(|number| send(table, attempt(1, number, 0, 10)));
    assert_eq!(answers, ["executed", "executed", "-SESSIONFULL", "executed", "+OK"]);
    assert_eq!(send(table, attempt(1, 4, 2, 10)), "executed");
    assert_eq!(send(table, attempt(1, 2, 0, 10)), "-SESSIONACKED");
}

#[test]
fn a_write_renews_its_session() {
    let mut table = Sessions::default();
    table.save(&attempt(1, 1, 0, 10), &Reply::OK, 0);
    table.save(&attempt(1, 2, 0, 10), &Reply::OK, 100);
    table.expire(260);
    assert!(table.len() == 1 && !table.are_due(260));
    table.expire(261);
    assert_eq!((table.len(), table.bytes(), table.evicted), (0, 0, 1));
}

#[test]
fn the_bytes_of_a_table_stay_and_damage_does_not_panic() {
    let values = Reply::Array(vec![Reply::Bulk(b"v".to_vec()), Reply::Null]);
    let reply =
        Reply::Array(vec![values, Reply::Status("none"), Reply::error("E"), Reply::Integer(6)]);
    let mut table = Sessions::default();
    table.save(&attempt(7, 3, 2, 50), &reply, 0);
    let head = [0, 7, 2, 160, 1, 3, 9 | 50 << 32].map(u64::to_le_bytes);
    let tail = b"\x05\x04\0\0\0\x05\x02\0\0\0\x04\x01\0\0\0v\0\x02\x02\x03\x01\0\0\0E\x01\x06";
    let bytes = [head.as_flattened(), tail, &[0; 7]].concat();
    assert_eq!(table.encode(), bytes);
    let again = Sessions::decode(&bytes).unwrap().answer(&attempt(7, 3, 2, 50)).unwrap();
    assert_eq!(show(&again), show(&reply));
    for at in 9..bytes.len() {
        assert!(Sessions::decode(&bytes[..at]).is_none(), "cut at {at}");
        let mut damaged = bytes.clone();
        damaged[at] ^= 0xff;
        assert!(Sessions::decode(&damaged).is_none_or(|table| table.encode() == damaged));
    }
}

proptest! {
    /// `restarted` goes through its bytes after every step, and must stay like `table`.
    #[test]
    fn nothing_is_executed_twice_whatever_is_evicted(
        steps in prop::collection::vec((0..6u64, 0..5u64, 1..5u64, 0..2500u32), 0..200),
    ) {
        let (mut table, mut restarted) = (Sessions::default(), Sessions::default());
        let mut executed = BTreeMap::new();
        for (step, (client, acknowledged, ahead, bytes)) in (0..).zip(steps) {
            let (client, number, now) = (1 + client + step / 10, acknowledged + ahead, step * 20);
            let attempt = attempt(client, number, acknowledged, bytes);
            match table.answer(&attempt) {
                Some(Reply::Error(_)) => {}
                Some(reply) => prop_assert_eq!(Some(&reply), executed.get(&(client, number))),
                None => {
                    let reply = Reply::Integer(step.cast_signed());
                    table.save(&attempt, &reply, now);
                    restarted.save(&attempt, &reply, now);
                    prop_assert!(executed.insert((client, number), reply).is_none());
                }
            }
            table.expire(now);
            restarted.expire(now);
            restarted = Sessions::decode(&restarted.encode()).unwrap();
            let sums = |it: &Sessions| (it.digest(), it.bytes, it.replies);
            prop_assert_eq!(sums(&table), sums(&restarted));
            prop_assert!(table.len() <= 4 && table.replies <= 16 && table.bytes <= 10_000);
        }
    }
}
