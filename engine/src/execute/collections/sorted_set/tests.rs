//! Edge cases of sorted sets.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::execute::collections::tests::Shard;

/// These bytes are stored in checkpoints.
#[test]
fn rows_keep_their_format() {
    let set = build([(&b"m"[..], 1.0)].into_iter(), &WorkBudget::new(0)).unwrap();
    assert_eq!((set.row(0)[0], &set.row(0)[5..]), (0, &b"\x01m\xbf\xf0\0\0\0\0\0\0"[..]));
    assert_eq!(set.row(1), b"\x01\xbf\xf0\0\0\0\0\0\0m");
}

#[test]
fn scores_are_never_nan_or_negative_zero() {
    Shard::new().check(&[
        ("zadd z 0 a -0 b inf c", "3"),
        ("zadd z ch -0 a", "0"),
        ("zrank z b", "1"),
        ("zcount z (-0 inf", "1"),
        ("zincrby z -inf c", "-ERR resulting score is not a number"),
        ("zadd z 1 d nan e", "-ERR value is not a valid float"),
        ("zunionstore u 2 z z weights 1 -1", "3"),
        ("zcount u 0 0", "3"),
        ("zinterstore u 2 z z weights 0 0 aggregate max", "3"),
        ("zcount u 0 0", "3"),
        ("zcard z", "3"),
    ]);
}

#[test]
fn ranges_and_counts_may_be_extreme() {
    let mut shard = Shard::new();
    shard.run("zadd z -inf a 2 b inf c");
    let cases = [
        ("zrangestore d z MIN MAX rev", "3"),
        ("zrangestore d z MAX MIN", "0"),
        ("zrangestore d z -inf inf byscore limit 1 MAX", "2"),
        ("zrangestore d z + - bylex rev limit MAX MAX", "0"),
        ("zrangestore d z - + bylex limit MIN 1", "0"),
        ("zrangestore d z (inf (-inf byscore rev limit 0 MIN", "1"),
        ("zcount z (inf inf", "0"),
        ("zlexcount z + -", "0"),
        ("zrandmember z -MAX", "-ERR not executed"),
        ("zunion MAX z", "-ERR syntax error"),
        ("zremrangebyrank z MIN -3", "1"),
    ];
    for (line, want) in cases {
        let line = line.replace("MIN", &i64::MIN.to_string()).replace("MAX", &i64::MAX.to_string());
        shard.check(&[(&line, want)]);
    }
}

#[test]
fn pop_with_too_long_a_reply_changes_nothing() {
    let mut shard = Shard::new();
    for letter in ["a", "b", "c"] {
        shard.call(&["zadd", "z", "1", &letter.repeat(6 << 20)]);
    }
    shard.check(&[
        ("zpopmin z 3", "-ERR not executed: the reply"),
        ("zmpop 1 z max count 3", "-ERR not executed: the reply"),
        ("zcard z", "3"),
    ]);
}

#[test]
fn only_the_whole_set_is_removed_beyond_the_budget() {
    let budget = WorkBudget::new(0);
    let set = build([(&b"a"[..], 1.0), (b"b", 2.0)].into_iter(), &budget).unwrap();
    while budget.change(1).is_ok() {}
    let (mut set, mut garbage) = (set, Default::default());
    let rows = &mut Editor::new(&mut set, &mut garbage, None);
    assert!(rows::remove_ranks(rows, 0..1, &budget).is_err() && rows.len() == 4);
    assert!(rows::remove_ranks(rows, 0..2, &budget).is_ok() && rows.is_empty());
}

proptest! {
    /// Both kinds of rows stay in step.
    #[test]
    fn edits_match_a_map(steps in prop::collection::vec((0..8u8, 0..12u8, -3..3i8), 0..60)) {
        let (mut shard, mut model) = (Shard::new(), BTreeMap::new());
        for (action, member, score) in steps {
            let member = member.to_string();
            let line = match action {
                0 => format!("zrem z {member}"),
                1 => format!("zremrangebyscore z {score} {score}"),
                _ => format!("zadd z {score} {member}"),
            };
            match action {
                0 => drop(model.remove(&member)),
                1 => model.retain(|_, it| *it != score),
                _ => drop(model.insert(member, score)),
            }
            shard.run(&line);
        }
        let mut sorted = Vec::from_iter(model.into_iter().map(|(member, score)| (score, member)));
        sorted.sort();
        for (rank, (score, member)) in sorted.iter().enumerate() {
            let want = Reply::Array(vec![Reply::count(rank), Reply::Double((*score).into())]);
            prop_assert_eq!(shard.call(&["zrank", "z", member, "withscore"]), want);
        }
        let members = sorted.into_iter().map(|(_, member)| Reply::Bulk(member.into())).collect();
        prop_assert_eq!(shard.call(&["zrange", "z", "0", "-1"]), Reply::Array(members));
    }
}
