use super::Call;
use crate::serializability::{Command, Rejection, Transaction, check};

/// Checks calls that follow each other, each as `command = reply`, or `command` if unanswered.
fn is_accepted(steps: &str) -> bool {
    let transaction = |(at, step): (u64, &str)| {
        let (text, reply) = step.split_once('=').map_or((step, None), |it| (it.0, Some(it.1)));
        let call = Call::new(text);
        let answer = |reply: &str| call.answer(reply.split_whitespace().map(Into::into).collect());
        let result = reply.map(|reply| (2 * at + 1, vec![answer(reply)]));
        let commands = vec![Command::Call(call)];
        Transaction { guards: Vec::new(), commands, call_ns: 2 * at, pipeline: None, result }
    };
    let verdict = check(&(0..).zip(steps.split(';')).map(transaction).collect::<Vec<_>>(), 10_000);
    assert_ne!(verdict, Err(Rejection::Undecided));
    verdict.is_ok()
}

#[test]
fn blocking_commands_keep_the_priority_of_keys_and_deliver_once() {
    let (lists, streams) = ("RPUSH @1 x = 1; RPUSH @2 y = 1", "XADD @1 1-1 f x = 1-1");
    let cases = [
        (true, lists, "BLPOP @0 @1 @2 1 = @1 x; BRPOP @1 @2 1 = @2 y; BLPOP @1 @2 1 = nil"),
        (false, lists, "BLPOP @0 @1 @2 1 = @2 y"),
        (false, lists, "BLPOP @0 @1 1 = nil"),
        (false, lists, "BLPOP @1 1 = @1 x; BLPOP @1 1 = @1 x"),
        (true, lists, "BLMOVE @1 @2 LEFT LEFT 1; BLMPOP 1 1 @2 LEFT COUNT 3 = @2 x y"),
        (true, streams, "XREAD COUNT 1 BLOCK 5 STREAMS @0 @1 0-0 0-0 = @1 1-1 f x"),
        (false, streams, "XREAD COUNT 1 BLOCK 5 STREAMS @1 1-1 = @1 1-1 f x"),
    ];
    for (is_good, start, steps) in cases {
        assert_eq!(is_accepted(&format!("{start}; {steps}")), is_good, "{steps}");
    }
}

#[test]
fn any_legal_choice_is_accepted_and_no_other() {
    let (set, stream) = ("SADD @0 a b c = 3", "XADD @0 * f x = 7-0");
    let cases = [
        (true, set, "SPOP @0 = b; SMEMBERS @0 = c a"),
        (true, set, "SPOP @0 2 = c a; SRANDMEMBER @0 = b; SPOP @0 9 = b; TYPE @0 = none"),
        (false, set, "SPOP @0 = d"),
        (false, set, "SPOP @0 2 = a a"),
        (false, set, "SPOP @0 = b; SMEMBERS @0 = a b"),
        (true, set, "SPOP @0 2; SMEMBERS @0 = b"),
        (false, set, "SPOP @0; SMEMBERS @0 = b"),
        (true, stream, "XADD @0 * f y = 9-0; XRANGE @0 - + = 7-0 f x 9-0 f y"),
        (false, stream, "XADD @0 * f y = 7-0"),
        (false, stream, "XRANGE @0 - + = 8-0 f x"),
        (true, stream, "XADD @0 * f y; XLEN @0 = 2; XADD @0 * f z = 7-2"),
        (true, stream, "XADD @0 * f y; XRANGE @0 - + = 7-0 f x 9-0 f y"),
        (false, stream, "XADD @0 * f y; XRANGE @0 - + = 7-0 f x 9-0 f y; XADD @0 * f z = 8-0"),
    ];
    for (is_good, first, rest) in cases {
        assert_eq!(is_accepted(&format!("{first}; {rest}")), is_good, "{first}; {rest}");
    }
}

#[test]
fn an_element_is_neither_lost_nor_delivered_twice() {
    let list = "RPUSH @0 a b = 2";
    let group = "XGROUP CREATE @0 g 0 MKSTREAM = OK; XADD @0 1-* f x = 1-0; READ = @0 1-0 f x";
    let cases = [
        (true, list, "LMOVE @0 @1 LEFT RIGHT; LPOP @0 = b; LPOP @1 = a"),
        (false, list, "LMOVE @0 @1 LEFT RIGHT; LPOP @0 = b; LPOP @1 = nil"),
        (false, list, "LMOVE @0 @1 LEFT RIGHT; LPOP @1 = a; LPOP @0 = a"),
        (true, list, "HLEN @0 = -WRONGTYPE; RENAME @0 @1 = OK; HLEN @0 = 0; LLEN @1 = 2"),
        (true, group, "READ = nil; XPENDING @0 g = 1 1-0 1-0 c 1; XACK @0 g 1-0 = 1"),
        (false, group, "READ = @0 1-0 f x"),
        (false, group, "XACK @0 g 1-0 = 0"),
    ];
    for (is_good, first, rest) in cases {
        let read = "XREADGROUP GROUP g c COUNT 1 STREAMS @0 >";
        let steps = format!("{first}; {rest}").replace("READ ", &format!("{read} "));
        assert_eq!(is_accepted(&steps), is_good, "{steps}");
    }
}
