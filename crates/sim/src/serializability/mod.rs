//! The strict serializability checker for histories of transactions on a few keys.
//!
//! A history is strictly serializable if it is linearizable with all its keys as one object
//! (Herlihy and Wing, "Linearizability", 1990, section 3.3). So this searches for an order of the
//! transactions that respects real time and gives every answer. A transaction without an answer may
//! come anywhere after its call, or nowhere. One that was refused is not in the history, so any
//! effect of it shows. [`Pipeline`] restricts the order further.

mod collections;
mod model;

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap};
use std::fmt::Write as _;

pub(crate) use self::collections::{Call, NIL, is_id, key_of};
pub(crate) use self::model::{Answer, Command, KEYS_MAX, Key, State, Ttl, Value};

/// The penalty of a guess in the best-first search, in transactions placed. A guess is that a key
/// has expired, or that a transaction without an answer took effect.
const GUESS_COST: i64 = 3;

/// Commands that took effect atomically.
#[derive(Clone, Debug)]
pub(crate) struct Transaction {
    /// Reads, and the answers that they must have for the transaction to be executed.
    pub(crate) guards: Vec<(Command, Answer)>,
    pub(crate) commands: Vec<Command>,
    pub(crate) call_ns: u64,
    pub(crate) pipeline: Option<Pipeline>,
    /// Return time and answers; `None` if the outcome is unknown.
    pub(crate) result: Option<(u64, Vec<Answer>)>,
}

/// How a transaction is ordered among those that its client has sent without waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pipeline {
    /// Answered ones with this number that share a key take effect in the order of their calls. So
    /// do a write of another kind and a push behind it.
    Bucket(u64),
    /// All with this number take effect in the order of their calls. One with an unknown outcome
    /// has taken effect if a later one has, so that a prefix remains.
    Connection {
        number: u64,
        /// When the node reported the outcome as unknown. Later calls do not depend on it.
        ended_ns: u64,
        /// The unknown outcome may be an error of its own, which stops nothing.
        may_fail: bool,
    },
}

impl Pipeline {
    /// For a transaction that is under way on the connection of this number.
    pub(crate) const fn of(number: u64) -> Self {
        Self::Connection { number, ended_ns: u64::MAX, may_fail: false }
    }
}

impl Transaction {
    pub(crate) fn writes(&self) -> bool {
        self.commands.iter().any(Command::writes)
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = Key> {
        self.commands.iter().flat_map(Command::keys)
    }

    fn return_ns(&self) -> u64 {
        self.result.as_ref().map_or(u64::MAX, |(return_ns, _)| *return_ns)
    }

    /// The states that it can leave, if it is executed in this one.
    fn after(&self, state: &State) -> Vec<State> {
        let guards = self.guards.iter().map(|(read, answer)| (read, Some(answer)));
        let answer = |at: usize| self.result.as_ref().map(|(_, answers)| &answers[at]);
        let commands = self.commands.iter().enumerate().map(|(at, command)| (command, answer(at)));
        guards.chain(commands).fold(vec![state.clone()], |states, (command, seen)| {
            let outcomes = states.into_iter().flat_map(|state| state.outcomes(command));
            let fitting = outcomes.filter(|(answer, _)| seen.is_none_or(|seen| seen == answer));
            fitting.map(|(_, state)| state).collect()
        })
    }

    const fn connection(&self) -> Option<u64> {
        match self.pipeline {
            Some(Pipeline::Connection { number, .. }) => Some(number),
            _ => None,
        }
    }

    const fn may_fail(&self) -> bool {
        matches!(self.pipeline, Some(Pipeline::Connection { may_fail: true, .. }))
    }

    /// Whether connection order lets the other one take effect only after this one.
    fn is_needed_by(&self, other: &Self) -> bool {
        let Some(Pipeline::Connection { number, ended_ns, .. }) = self.pipeline else {
            return false;
        };
        other.connection() == Some(number) && (self.call_ns + 1..ended_ns).contains(&other.call_ns)
    }

    /// Whether bucket order puts this one first.
    fn is_ahead_of(&self, other: &Self) -> bool {
        matches!(self.pipeline, Some(Pipeline::Bucket(_)))
            && self.pipeline == other.pipeline
            && self.call_ns < other.call_ns
            && (self.keys().any(|key| other.keys().any(|it| it == key))
                || (self.commands.iter().any(|it| it.writes() && !it.pushes())
                    && other.commands.iter().any(Command::pushes)))
    }
}

/// Why a history is not accepted.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Rejection {
    /// No order explains it; the text shows where the longest one ends.
    NotSerializable(String),
    /// The search has reached its limit.
    Undecided,
}

/// Checks a history whose keys are missing at first, and visits at most `points_max` points.
pub(crate) fn check(history: &[Transaction], points_max: usize) -> Result<(), Rejection> {
    let history = with_known_ids(history);
    let mut sorted: Vec<&Transaction> = history.iter().collect();
    sorted.sort_by_key(|transaction| transaction.call_ns);
    let (answered, mut open): (Vec<_>, Vec<_>) =
        sorted.into_iter().partition(|transaction| transaction.result.is_some());
    open.retain(|transaction| transaction.writes());
    if open.len() > u128::BITS as usize {
        return Err(Rejection::Undecided);
    }
    let is_twin = |a: &Transaction, b: &Transaction| {
        (&a.guards, &a.commands) == (&b.guards, &b.commands)
            && a.connection().or(b.connection()).is_none()
    };
    let twins = (0..open.len()).map(|at| open[..at].iter().rposition(|it| is_twin(it, open[at])));
    let twins = twins.collect();
    let seen = HashMap::with_hasher(ahash::RandomState::with_seeds(1, 2, 3, 4));
    let (points, queue) = (Vec::new(), BinaryHeap::new());
    let needs = answered.iter().chain(&open).map(|it| Needs::of(it, &answered, &open));
    let needs: Vec<_> = needs.collect();
    let needed = needs.iter().fold(0, |all, it| all | it.open);
    let guarded = history.iter().flat_map(|it| &it.guards).flat_map(|(read, _)| read.keys());
    let last_key = history.iter().flat_map(Transaction::keys).chain(guarded).max();
    let has_connections = history.iter().any(|it| it.connection().is_some());
    let search =
        Search { answered, open, twins, needs, needed, has_connections, points, queue, seen };
    search.run(State::empty(last_key.map_or(0, |key| key + 1)), points_max)
}

/// The history with the ids that `XADD *` has chosen, as far as any answer shows them.
fn with_known_ids(history: &[Transaction]) -> Vec<Transaction> {
    let results = history.iter().filter_map(|transaction| transaction.result.as_ref());
    let all: Vec<_> = results.flat_map(|(_, answers)| answers).filter_map(Answer::words).collect();
    let mut history = history.to_vec();
    for Transaction { commands, result, .. } in &mut history {
        for (at, command) in commands.iter_mut().enumerate() {
            if let Command::Call(call) = command {
                call.learn_id(result.as_ref().map(|(_, answers)| &answers[at]), &all);
            }
        }
    }
    history
}

/// Which of the answered transactions an order has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Placed {
    /// All before this one.
    first_missing: usize,
    /// And these, ascending.
    beyond: Vec<usize>,
}

impl Placed {
    fn with(&self, at: usize) -> Self {
        let mut next = self.clone();
        next.beyond.insert(next.beyond.partition_point(|&it| it < at), at);
        while next.beyond.first() == Some(&next.first_missing) {
            next.beyond.remove(0);
            next.first_missing += 1;
        }
        next
    }

    fn has(&self, at: usize) -> bool {
        at < self.first_missing || self.beyond.binary_search(&at).is_ok()
    }

    const fn count(&self) -> usize {
        self.first_missing + self.beyond.len()
    }
}

/// The transactions that connection order puts before one.
struct Needs {
    /// The last answered one, which needs the others in turn.
    answered: Option<usize>,
    /// A bit for each one without an answer.
    open: u128,
}

impl Needs {
    fn of(next: &Transaction, answered: &[&Transaction], open: &[&Transaction]) -> Self {
        let earlier = &answered[..answered.partition_point(|it| it.call_ns < next.call_ns)];
        let needed = (0..open.len()).filter(|&at| open[at].is_needed_by(next));
        Self {
            answered: next
                .connection()
                .and_then(|_| earlier.iter().rposition(|it| it.is_needed_by(next))),
            open: needed.fold(0, |bits, at| bits | 1 << at),
        }
    }

    fn are_met(&self, point: &Point) -> bool {
        self.open & !point.used == 0 && self.answered.is_none_or(|at| point.placed.has(at))
    }
}

/// The end of an order that explains a part of the history.
#[derive(Clone, Debug)]
struct Point {
    placed: Placed,
    state: State,
    /// A bit for each transaction without an answer that the order has.
    used: u128,
    /// The highest is looked at first.
    score: i64,
}

struct Search<'a> {
    /// Both by the time of their calls.
    answered: Vec<&'a Transaction>,
    open: Vec<&'a Transaction>,
    /// For each open one the last equal one before it. Only the first unused of those is tried.
    twins: Vec<Option<usize>>,
    /// For each answered one, and then for each open one.
    needs: Vec<Needs>,
    /// A bit for each open one that another needs. To have used it is no disadvantage.
    needed: u128,
    has_connections: bool,
    points: Vec<Point>,
    /// Scores and positions in `points`.
    queue: BinaryHeap<(i64, usize)>,
    /// [`Point::used`] of all points.
    seen: HashMap<(Placed, State), Vec<u128>, ahash::RandomState>,
}

impl Search<'_> {
    fn run(mut self, state: State, points_max: usize) -> Result<(), Rejection> {
        self.reach(Point { placed: Placed::default(), state, used: 0, score: 0 });
        while let Some((_, at)) = self.queue.pop() {
            let point = self.points[at].clone();
            if point.placed.count() == self.answered.len() {
                return Ok(());
            }
            if self.points.len() > points_max {
                return Err(Rejection::Undecided);
            }
            self.go_on(&point);
        }
        Err(Rejection::NotSerializable(self.explain()))
    }

    /// Queues a point, unless an equal one has used only a subset of its unanswered transactions.
    fn reach(&mut self, point: Point) {
        let others = self.seen.entry((point.placed.clone(), point.state.clone())).or_default();
        if others
            .iter()
            .all(|other| other & !point.used != 0 || (other ^ point.used) & self.needed != 0)
        {
            others.push(point.used);
            self.queue.push((point.score, self.points.len()));
            self.points.push(point);
        }
    }

    /// The missing transactions that were called before any missing one returned, and that time.
    fn due(&self, placed: &Placed) -> (Vec<usize>, u64) {
        let (mut due, mut until_ns) = (Vec::new(), u64::MAX);
        for (at, transaction) in self.answered.iter().enumerate().skip(placed.first_missing) {
            if transaction.call_ns > until_ns {
                break;
            }
            if !placed.has(at) {
                due.push(at);
                until_ns = until_ns.min(transaction.return_ns());
            }
        }
        (due, until_ns)
    }

    fn go_on(&mut self, point: &Point) {
        let (mut due, until_ns) = self.due(&point.placed);
        if self.has_connections {
            due.retain(|&at| self.needs[at].are_met(point));
            // In a deep pipeline, the time of a call says little about that of its effect.
            due.sort_by_key(|&at| self.answered[at].return_ns());
        }
        let mut steps = Vec::new();
        for &at in due.iter().rev() {
            let transaction = self.answered[at];
            if due.iter().any(|&other| self.answered[other].is_ahead_of(transaction)) {
                continue;
            }
            // Its answers tell which choices it has made.
            let Some(state) = transaction.after(&point.state).pop() else { continue };
            let (placed, score) = (point.placed.with(at), point.score + 1);
            let next = Point { placed, state, used: point.used, score };
            // A read that fits here is in nobody's way, so no other order needs a try.
            if !transaction.writes() {
                return self.reach(next);
            }
            steps.push(next);
        }
        steps.extend(self.guesses(point, until_ns));
        for next in steps {
            self.reach(next);
        }
    }

    /// The points after a key has expired, or after an open transaction that was called in time.
    fn guesses(&self, point: &Point, until_ns: u64) -> Vec<Point> {
        let guess = |state, used, cost: i64| Point {
            placed: point.placed.clone(),
            state,
            used,
            score: point.score - cost,
        };
        let expired = point.state.expirations();
        let mut steps: Vec<_> = expired.map(|state| guess(state, point.used, GUESS_COST)).collect();
        let is_used = |at: usize| point.used >> at & 1 == 1;
        for (at, transaction) in self.open.iter().enumerate() {
            let (needs, used) = (&self.needs[self.answered.len() + at], point.used | 1 << at);
            let is_next =
                !is_used(at) && self.twins[at].is_none_or(is_used) && needs.are_met(point);
            if !is_next || transaction.call_ns > until_ns {
                continue;
            }
            // A prefix of a pipeline is one guess, however long it is.
            let cost = if needs.open == 0 { GUESS_COST } else { 0 };
            steps.extend(
                transaction.after(&point.state).into_iter().map(|it| guess(it, used, cost)),
            );
            if transaction.may_fail() {
                steps.push(guess(point.state.clone(), used, cost + GUESS_COST));
            }
        }
        steps
    }

    fn explain(&self) -> String {
        /// Answered transactions that are shown before the first one that has no place.
        const CONTEXT: usize = 8;
        let longest = self.points.iter().min_by_key(|point| Reverse(point.placed.count()));
        let Point { placed, state, .. } = longest.expect("the empty order is one");
        let (due, until_ns) = self.due(placed);
        let (count, all) = (placed.count(), self.answered.len());
        let mut text = format!("no order explains more than {count} of {all} answers\n  {state:?}");
        let shown = placed.first_missing.saturating_sub(CONTEXT)..self.answered.len();
        let answered = shown
            .map(|at| (if due.contains(&at) { "does not fit" } else { "fits" }, self.answered[at]));
        let open = self.open.iter().map(|&transaction| ("not answered", transaction));
        for (label, it) in answered.chain(open).filter(|(_, it)| it.call_ns <= until_ns) {
            let Transaction { guards, commands, call_ns, result, .. } = it;
            let _ = write!(text, "\n  {label}: {call_ns} {commands:?} if {guards:?}: {result:?}");
            text.extend(it.connection().map(|number| format!(" on connection {number}")));
        }
        text
    }
}

#[cfg(test)]
mod tests;
