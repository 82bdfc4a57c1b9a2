//! Three transactions want the same key in each of three shards, and ask all of them at once. A
//! lower number is older.

use super::Graph;

const COUNT: usize = 3;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Prepare {
    /// It is on its way, or waits at the leader.
    #[default]
    Open,
    Locks,
    Refused,
    Finished,
}

/// By transaction, and then by shard.
type State = [[Prepare; COUNT]; COUNT];

/// `waits` says whether the first transaction waits for a lock of the second.
fn graph(waits: fn(usize, usize) -> bool) -> Graph<State> {
    Graph::of([State::default()].into_iter(), |state| {
        let places = (0..COUNT).flat_map(|own| (0..COUNT).map(move |shard| (own, shard)));
        let step = |(own, shard): (usize, usize)| {
            let holder = state.iter().position(|it| it[shard] == Prepare::Locks);
            let mut next = state;
            next[own][shard] = match (state[own][shard], holder) {
                (Prepare::Open, None) => Prepare::Locks,
                (Prepare::Open, Some(holder)) if !waits(own, holder) => Prepare::Refused,
                // The coordinator waits for all votes, also after a refusal.
                (Prepare::Locks, _) if !state[own].contains(&Prepare::Open) => Prepare::Finished,
                (same, _) => same,
            };
            next
        };
        places.map(step).collect()
    })
}

fn is_over(state: &State) -> bool {
    state.as_flattened().iter().all(|it| matches!(it, Prepare::Refused | Prepare::Finished))
}

fn has_commit(state: &State) -> bool {
    state.contains(&[Prepare::Finished; COUNT])
}

#[test]
fn waiting_for_older_ones_neither_deadlocks_nor_aborts_all() {
    let by_age = graph(|own, holder| holder < own);
    assert!(by_age.always_ends(is_over, |_, _| true));
    assert!(by_age.states.iter().filter(|it| is_over(it)).all(has_commit));
}

#[test]
fn always_waiting_deadlocks_and_never_waiting_aborts_all() {
    assert!(!graph(|_, _| true).always_ends(is_over, |_, _| true));
    assert!(graph(|_, _| false).states.iter().any(|it| is_over(it) && !has_commit(it)));
}
