//! The strict serializability checker for histories of transactions on a few keys.
//!
//! A history is strictly serializable if it is linearizable with all its keys as one object
//! (Herlihy and Wing, "Linearizability", 1990, section 3.3). So this searches for an order of the
//! transactions that respects real time and gives every answer. A transaction without an answer may
//! come anywhere after its call, or nowhere. One that was refused is not in the history, so any
//! effect of it shows.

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
    /// Those of one pipeline that share a key take effect in the order of their calls. So do a
    /// write of another kind and a push behind it.
    pub(crate) pipeline: Option<u64>,
    /// Return time and answers; `None` if the outcome is unknown.
    pub(crate) result: Option<(u64, Vec<Answer>)>,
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

    fn is_ahead_of(&self, other: &Self) -> bool {
        self.pipeline.is_some()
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
    let is_twin =
        |a: &Transaction, b: &Transaction| (&a.guards, &a.commands) == (&b.guards, &b.commands);
    let twins = (0..open.len()).map(|at| open[..at].iter().rposition(|it| is_twin(it, open[at])));
    let twins = twins.collect();
    let seen = HashMap::with_hasher(ahash::RandomState::with_seeds(1, 2, 3, 4));
    let (points, queue) = (Vec::new(), BinaryHeap::new());
    Search { answered, open, twins, points, queue, seen }.run(points_max)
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

    const fn count(&self) -> usize {
        self.first_missing + self.beyond.len()
    }
}

/// The end of an order that explains a part of the history.
#[derive(Clone, Debug, Default)]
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
    points: Vec<Point>,
    /// Scores and positions in `points`.
    queue: BinaryHeap<(i64, usize)>,
    /// [`Point::used`] of all points.
    seen: HashMap<(Placed, State), Vec<u128>, ahash::RandomState>,
}

impl Search<'_> {
    fn run(mut self, points_max: usize) -> Result<(), Rejection> {
        self.reach(Point::default());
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
        if others.iter().all(|other| other & !point.used != 0) {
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
            if placed.beyond.binary_search(&at).is_err() {
                due.push(at);
                until_ns = until_ns.min(transaction.return_ns());
            }
        }
        (due, until_ns)
    }

    fn go_on(&mut self, point: &Point) {
        let (due, until_ns) = self.due(&point.placed);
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
        let guess = |state, used| {
            let (placed, score) = (point.placed.clone(), point.score - GUESS_COST);
            Point { placed, state, used, score }
        };
        steps.extend(point.state.expirations().map(|state| guess(state, point.used)));
        let is_used = |at: usize| point.used >> at & 1 == 1;
        for (at, transaction) in self.open.iter().enumerate() {
            if transaction.call_ns <= until_ns && !is_used(at) && self.twins[at].is_none_or(is_used)
            {
                let states = transaction.after(&point.state).into_iter();
                steps.extend(states.map(|state| guess(state, point.used | 1 << at)));
            }
        }
        for next in steps {
            self.reach(next);
        }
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
        }
        text
    }
}

#[cfg(test)]
mod tests;
