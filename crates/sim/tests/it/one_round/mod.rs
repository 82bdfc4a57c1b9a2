//! Models of the commit in one round (`docs/internals/one-round.md`), with all their states
//! visited.

mod commit;
mod waits;

use std::collections::HashMap;
use std::hash::Hash;

/// All states that can be reached, and the steps between them by their positions.
struct Graph<S> {
    states: Vec<S>,
    steps: Vec<(usize, usize)>,
}

impl<S: Copy + Eq + Hash> Graph<S> {
    fn of(first: impl Iterator<Item = S>, next: impl Fn(S) -> Vec<S>) -> Self {
        let (mut states, mut steps) = (Vec::from_iter(first), Vec::new());
        let mut positions: HashMap<_, _> = states.iter().copied().zip(0..).collect();
        for from in 0.. {
            let Some(&state) = states.get(from) else { break };
            for after in next(state).into_iter().filter(|&it| it != state) {
                let to = *positions.entry(after).or_insert_with(|| {
                    states.push(after);
                    states.len() - 1
                });
                steps.push((from, to));
            }
        }
        Self { states, steps }
    }

    /// Whether each state leads to one that `is_end`, by steps that are `allowed`.
    fn always_ends(&self, is_end: impl Fn(&S) -> bool, allowed: impl Fn(&S, &S) -> bool) -> bool {
        let mut ends: Vec<_> = self.states.iter().map(is_end).collect();
        let mut has_grown = true;
        while std::mem::take(&mut has_grown) {
            for &(from, to) in self.steps.iter().rev() {
                if ends[to] && !ends[from] && allowed(&self.states[from], &self.states[to]) {
                    (ends[from], has_grown) = (true, true);
                }
            }
        }
        ends.into_iter().all(|it| it)
    }
}
