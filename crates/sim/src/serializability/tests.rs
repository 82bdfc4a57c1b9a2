use super::Command::{Del, Exists, Get, Incr, MGet, MSet, Mirror, Set};
use super::*;
use crate::rng::Rng;

const fn n(number: i64) -> Value {
    Value::Number(number)
}

fn open(call_ns: u64, commands: &[Command]) -> Transaction {
    let commands = commands.to_vec();
    Transaction { guards: Vec::new(), commands, call_ns, pipeline: None, result: None }
}

fn done((call_ns, return_ns): (u64, u64), command: Command, answer: Answer) -> Transaction {
    Transaction { result: Some((return_ns, vec![answer])), ..open(call_ns, &[command]) }
}

fn write(times: (u64, u64), a: i64, b: i64) -> Transaction {
    done(times, MSet(vec![(0, n(a)), (1, n(b))]), Answer::Ok)
}

fn read(times: (u64, u64), a: i64, b: i64) -> Transaction {
    done(times, MGet(vec![0, 1]), Answer::Values(vec![Some(n(a)), Some(n(b))]))
}

fn get(times: (u64, u64), key: Key, value: Option<i64>) -> Transaction {
    done(times, Get(key), Answer::Value(value.map(n)))
}

fn is_accepted(history: &[Transaction]) -> bool {
    let verdict = check(history, 100_000);
    assert_ne!(verdict, Err(Rejection::Undecided));
    verdict.is_ok()
}

#[test]
fn anomalies_are_rejected_and_their_neighbours_accepted() {
    let mirror = |from, to, seen| done((2, 9), Mirror { from, to }, Answer::Value(Some(n(seen))));
    let transfer = || open(2, &[Incr(0, -1), Incr(1, 1)]);
    let guards = || vec![(Get(0), Answer::Value(Some(n(1))))];
    let guarded = |value| Transaction { guards: guards(), ..write((2, 9), value, 0) };
    let piped = |transaction| Transaction { pipeline: Some(Pipeline::Bucket(1)), ..transaction };
    let expiring = |ttl| done((2, 3), Set(0, n(5), ttl), Answer::Ok);
    let (new, short) = (|| write((2, 9), 3, 4), Ttl::Short(1));
    // Each begins with the keys at 1 and 2.
    let cases = [
        ("overlapping reads", true, vec![new(), read((3, 4), 1, 2), read((5, 6), 3, 4)]),
        ("half a write", false, vec![new(), read((3, 4), 3, 2)]),
        ("half, by keys", false, vec![new(), get((3, 4), 0, Some(3)), get((5, 6), 1, Some(2))]),
        ("a stale read", false, vec![new(), read((10, 11), 1, 2)]),
        ("one after the other", true, vec![mirror(0, 1, 1), mirror(1, 0, 1)]),
        ("write skew", false, vec![mirror(0, 1, 1), mirror(1, 0, 2)]),
        ("never executed", true, vec![transfer(), read((5, 6), 1, 2)]),
        ("executed late", true, vec![transfer(), read((5, 6), 1, 2), read((7, 8), 0, 3)]),
        ("taken back", false, vec![transfer(), read((5, 6), 0, 3), read((7, 8), 1, 2)]),
        ("executed twice", false, vec![transfer(), read((5, 6), -1, 4)]),
        ("sent twice", true, vec![transfer(), transfer(), read((5, 6), -1, 4)]),
        ("before its call", false, vec![open(7, &[Incr(0, 1)]), read((5, 6), 2, 2)]),
        ("a guard holds", true, vec![guarded(7), write((2, 9), 8, 0)]),
        ("a lost update", false, vec![guarded(7), guarded(8)]),
        ("two clients", true, vec![new(), get((3, 9), 0, Some(1))]),
        ("a pipeline overtakes", false, vec![piped(new()), piped(get((3, 9), 0, Some(1)))]),
        ("expired", true, vec![expiring(short), get((4, 5), 0, None)]),
        ("expired early", false, vec![expiring(Ttl::Long), get((4, 5), 0, None)]),
        ("back again", false, vec![expiring(short), get((4, 5), 0, None), read((6, 7), 5, 2)]),
    ];
    for (name, is_good, mut history) in cases {
        history.push(write((0, 1), 1, 2));
        assert_eq!(is_accepted(&history), is_good, "{name}");
    }
}

fn on_connection(transaction: Transaction) -> Transaction {
    Transaction { pipeline: Some(Pipeline::of(1)), ..transaction }
}

#[test]
fn a_connection_keeps_its_order_and_loses_only_a_suffix() {
    let set = |key: Key| Set(key, n(key as i64 + 3), Ttl::None);
    let sent = |key| on_connection(open(2 + 2 * key as u64, &[set(key)]));
    let ok = |key| Transaction { result: Some((20, vec![Answer::Ok])), ..sent(key) };
    let first = |ended_ns, may_fail| Transaction {
        pipeline: Some(Pipeline::Connection { number: 1, ended_ns, may_fail }),
        ..sent(0)
    };
    let look = |call_ns, key, seen| on_connection(get((call_ns, 20), key, Some(seen)));
    let (during, last) = (|a, b| read((5, 6), a, b), |a, b| read((30, 31), a, b));
    let elsewhere = Transaction { pipeline: Some(Pipeline::of(2)), ..sent(1) };
    // Each begins with the keys at 1 and 2. The pipeline sets them to 3 and 4.
    let cases = [
        ("not atomic", true, vec![ok(0), ok(1), during(3, 2)]),
        ("overtaken", false, vec![ok(0), ok(1), during(1, 4)]),
        ("old, then new", true, vec![write((2, 9), 3, 4), look(3, 0, 1), look(4, 1, 4)]),
        ("new, then old", false, vec![write((2, 9), 3, 4), look(3, 0, 3), look(4, 1, 2)]),
        ("all lost", true, vec![sent(0), sent(1), last(1, 2)]),
        ("a prefix", true, vec![sent(0), sent(1), last(3, 2)]),
        ("all kept", true, vec![sent(0), sent(1), last(3, 4)]),
        ("a suffix", false, vec![sent(0), sent(1), last(1, 4)]),
        ("two connections", true, vec![sent(0), elsewhere, last(1, 4)]),
        ("a lost write overtakes", false, vec![ok(0), sent(1), during(1, 4)]),
        ("answered behind a lost write", false, vec![first(5, false), ok(1), last(1, 4)]),
        ("a read passes a lost write", false, vec![first(5, false), look(4, 1, 2), last(1, 2)]),
        ("sent after the error", true, vec![first(3, false), ok(1), during(1, 4), last(3, 4)]),
        ("an error of its own", true, vec![first(5, true), ok(1), last(1, 4)]),
        ("no error after all", false, vec![first(5, true), ok(1), during(1, 4), last(3, 4)]),
    ];
    for (name, is_good, mut history) in cases {
        history.push(write((0, 1), 1, 2));
        assert_eq!(is_accepted(&history), is_good, "{name}");
    }
}

#[test]
fn a_deep_pipeline_without_answers_is_cheap_to_check() {
    let verdict = |is_kept: fn(Key) -> bool| {
        let sent = |key| on_connection(open(key as u64, &[Set(key, n(1), Ttl::None)]));
        let values = Answer::Values((0..100).map(|key| is_kept(key).then_some(n(1))).collect());
        let last = done((100, 101), MGet((0..100).collect()), values);
        check(&(0..100).map(sent).chain([last]).collect::<Vec<_>>(), 200)
    };
    assert_eq!(verdict(|key| key < 70), Ok(()));
    assert!(matches!(verdict(|key| key != 70), Err(Rejection::NotSerializable(_))));
}

#[test]
fn a_search_ends_at_its_limit_and_a_rejection_names_what_does_not_fit() {
    let mut history: Vec<_> = (0..12).map(|bit| open(0, &[Incr(0, 2 << bit)])).collect();
    history.push(get((1, 2), 0, Some(1)));
    assert_eq!(check(&history, 100), Err(Rejection::Undecided));
    let Err(Rejection::NotSerializable(text)) = check(&history, 100_000) else { panic!("odd") };
    assert!(text.contains("does not fit: 1 [Get(0)]"), "{text}");
}

/// Tries every order, without any shortcut.
fn has_order(left: &[&Transaction], state: &State) -> bool {
    let may_be_next = |next: &Transaction| {
        let is_before = |other: &&Transaction| {
            let are_answered = other.result.is_some() && next.result.is_some();
            other.return_ns() < next.call_ns
                || (other.is_needed_by(next) && (other.result.is_some() || other.writes()))
                || (are_answered && other.is_ahead_of(next))
        };
        !left.iter().any(is_before)
    };
    left.iter().all(|transaction| transaction.result.is_none())
        || state.expirations().any(|state| has_order(left, &state))
        || (0..left.len()).filter(|&at| may_be_next(left[at])).any(|at| {
            let rest = [&left[..at], &left[at + 1..]].concat();
            left[at].after(state).iter().any(|state| has_order(&rest, state))
                || (left[at].may_fail() && has_order(&rest, state))
        })
}

fn any_command(rng: &mut Rng) -> Command {
    let (key, value) = (rng.below(2) as Key, n(rng.below(3) as i64));
    match rng.below(8) {
        0 => Get(key),
        1 => MGet(vec![0, 1]),
        2 => Set(key, value, *rng.pick(&[Ttl::None, Ttl::Short(1)])),
        3 => MSet(vec![(0, value), (1, value)]),
        4 => Incr(key, 1),
        5 => Del(vec![0, 1]),
        6 => Exists(vec![0, 1]),
        _ => Mirror { from: key, to: 1 - key },
    }
}

/// The answers are those of some order, which the times may or may not allow.
#[test]
fn the_search_agrees_with_trying_every_order() {
    let mut rng = Rng::new(1, "histories");
    let mut verdicts = [0; 2];
    for has_connections in [false, true].repeat(5000) {
        let (mut state, mut history) = (State::empty(2), Vec::new());
        for at in 0..6 {
            let commands: Vec<_> = (0..rng.between(1, 2)).map(|_| any_command(&mut rng)).collect();
            let answers = commands.iter().map(|command| state.execute(command)).collect();
            // The calls of a connection never have the same time.
            let call_ns = 10 * (at + rng.below(6)) + if has_connections { at } else { 0 };
            let result = rng.chance(0.7).then(|| (call_ns + 10 * rng.below(4), answers));
            let pipeline = match (has_connections, rng.below(3)) {
                (false, 0) => Some(Pipeline::Bucket(0)),
                (false, _) | (true, 0) => None,
                (true, number) if result.is_some() => Some(Pipeline::of(number)),
                (true, number) => {
                    let ended_ns = call_ns + rng.below(80);
                    Some(Pipeline::Connection { number, ended_ns, may_fail: rng.chance(0.3) })
                }
            };
            history.push(Transaction { pipeline, result, ..open(call_ns, &commands) });
        }
        let expected = has_order(&history.iter().collect::<Vec<_>>(), &State::empty(2));
        assert_eq!(is_accepted(&history), expected, "{history:#?}");
        verdicts[usize::from(expected)] += 1;
    }
    assert!(verdicts.iter().all(|&count| count > 500), "{verdicts:?}");
}
