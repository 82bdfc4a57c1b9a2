//! What a pass asks of its coordinator, and when a script guesses the answer instead of waiting for
//! it (`docs/internals/scripts.md`).

use std::collections::BTreeMap;
use std::panic::UnwindSafe;
use std::sync::Arc;

use crate::Reply;
use crate::command::Command;
use crate::execute::copies::KeyMap;
use crate::execute::fetch::{Found, Need};
use crate::execute::setting::{Setting, Waiting};

/// What the waits of an attempt must have cost before it guesses, and the cost of one with a round.
const WAIT_COST_MIN: u64 = 16;
const ROUND_COST: u64 = 4;
/// Guesses at that price. Each later one needs eight times as many waits as the one before, so the
/// repeated runs of a script cost no more than a multiple of its waits.
const CHEAP_GUESSES: u32 = 3;
/// A guess with fewer questions ends the cheap ones, and counts twice.
const QUESTIONS_MIN: usize = 4;

/// A call that the driver answers: its name in lower case, and its arguments.
pub(crate) type NodeCall = Vec<Box<[u8]>>;
/// What the node has answered to an attempt.
pub(crate) type NodeAnswers = BTreeMap<NodeCall, Reply>;
/// Keys that a script will probably use.
pub(crate) type Expected = Vec<(Box<[u8]>, Need)>;

/// Gives the coordinator a wait and the fetched keys, and returns once it has added to them. `None`
/// if the driver has stopped waiting: the next pass is then another job's.
pub(crate) type Source = Box<dyn FnMut(Wait, KeyMap<Found>) -> Option<Answer> + Send + UnwindSafe>;

/// Something that a pass needs, and has not got.
#[derive(Debug)]
pub(crate) enum Question {
    /// A key, or more of it.
    Key(Box<[u8]>, Need),
    /// The results of these commands on a remote collection.
    Probe(Box<[u8]>, Vec<Command>),
    /// The reply to a command on the whole keyspace.
    Listing(Command),
    /// The reply to a call that the driver answers.
    Node(NodeCall),
}

/// What a script waits for. Without questions, its pass is only to begin again.
#[derive(Debug, Default)]
pub(crate) struct Wait {
    /// That of its command in the batch.
    pub(crate) position: usize,
    pub(crate) questions: Vec<Question>,
    pub(crate) ahead: Expected,
}

/// What the next pass would begin with.
pub(crate) struct Answer {
    pub(crate) setting: Setting,
    pub(crate) known: KeyMap<Found>,
    pub(crate) node_answers: Option<Arc<NodeAnswers>>,
    pub(crate) is_same_batch: bool,
}

/// The waits and guesses of an attempt so far.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Effort {
    guesses: u32,
    wait_cost: u64,
}

impl Effort {
    /// Counts a wait that has read nothing ahead.
    pub(crate) const fn count_wait(&mut self, has_round: bool) {
        self.wait_cost += if has_round { ROUND_COST } else { 1 };
    }

    /// Counts a guess that has raised so many questions.
    pub(crate) fn count_guess(&mut self, questions: usize) {
        self.guesses += 1;
        if questions < QUESTIONS_MIN {
            self.guesses = self.guesses.max(CHEAP_GUESSES) + 1;
        }
    }

    /// The rules for the next pass. One guess asks for all commands of a batch, so that begins
    /// with its cheap ones.
    pub(crate) fn waiting(self, is_batch: bool, runs_long: bool) -> Waiting {
        let dear = (self.guesses + 1).saturating_sub(CHEAP_GUESSES);
        let price = WAIT_COST_MIN.saturating_mul(8u64.saturating_pow(dear));
        Waiting { may_guess: self.wait_cost >= price || (is_batch && dear == 0), runs_long }
    }
}

/// The keys that an attempt has fetched, for the next one to fetch at once.
pub(crate) fn expected_of(known: &KeyMap<Found>) -> Expected {
    known.iter().map(|(key, found)| (key.clone(), found.need.min(Need::Rows))).collect()
}
