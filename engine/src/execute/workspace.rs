//! Executes commands on a coordinator's copies of their keys, with the handlers that buckets use.
//! What differs afterwards becomes the changes of a transaction. Time stands still meanwhile.
//!
//! Not here: the order of a batch (`passes`), and what only scripts can call (`script_calls`).

use std::fmt;

use crate::Reply;
use crate::command::Script;
use crate::command::encoding::{CommandView, Op};
use crate::command::holds::{PURGES, Policy, hold_part};
use crate::command::step::StepLimits;
use crate::command::tiny_limits::effective;
use crate::execute::copies::{Copies, KeyMap, StringEdits};
use crate::execute::executor::Executor;
use crate::execute::fetch::{Found, Need};
use crate::execute::long_string::is_worth_splitting;
use crate::execute::passes::Pass;
use crate::execute::questions::{Question, Source};
use crate::execute::script_calls::Running;
use crate::execute::setting::Setting;
use crate::execute::work_budget::{Allowance, WorkBudget};
use crate::planted::{Bug, planted};
use crate::store::Kind;

/// Bytes of keys, strings and edits of a command that is not large, and of the collections that it
/// writes whole.
pub(super) const BYTES_MAX: usize = 32 << 20;
/// Memory that a key takes in a pass: its copy, its question and its change.
const KEY_BYTES: usize = 512;
/// How often its name is held beside that: in its copy, its item, a condition or lock, and a piece.
const NAME_COPIES: usize = 4;
/// Keys that a command may have to get all rows of those that were not fetched. The next command
/// is likely to want them, but not if this one looks at thousands, or deletes them.
const GENEROUS_KEYS_MAX: usize = 16;

/// Runs a script on its keys. With `Err`, which is the reply, the whole command writes nothing.
pub type ScriptRunner<'a> = dyn FnMut(Script<'_>, &mut Workspace) -> Result<Reply, Reply> + 'a;

/// Reads a key in the middle of a pass, if that needs no wait.
pub(crate) type KeySource<'a> = dyn FnMut(&[u8], Need) -> Option<Found> + 'a;

/// The keys that an attempt has fetched.
pub(crate) type Known = KeyMap<Found>;

/// The keys of a script.
pub struct Workspace {
    pub(super) setting: Setting,
    pub(super) hold_policy: Policy,
    pub(super) known: Known,
    pub(super) copies: Copies,
    pub(super) executor: Executor,
    pub(super) pass: Pass,
    /// Each command of a batch has its own.
    pub(super) budget: WorkBudget,
    pub(super) script: Running,
    pub(crate) source: Option<Source>,
}

impl fmt::Debug for Workspace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Workspace({} keys)", self.known.len())
    }
}

impl Workspace {
    pub(crate) fn new(setting: Setting, hold_policy: Policy, known: Known) -> Self {
        let mut copies = Copies::new(setting.fetch_ms);
        if setting.splits_strings {
            copies.string_edits = StringEdits::Split;
        }
        Self {
            setting,
            hold_policy,
            known,
            copies,
            executor: Executor::new(setting.wall),
            pass: Pass::default(),
            budget: WorkBudget::of(setting.allowance, 0),
            script: Running::default(),
            source: None,
        }
    }

    /// What a pass that has not begun was given.
    pub(crate) fn into_parts(self) -> (Setting, Known) {
        (self.setting, self.known)
    }

    /// In a large command, the bytes of memory that it may take.
    pub const fn room_bytes(&self) -> Option<usize> {
        match self.setting.allowance {
            Allowance::Large(bytes) => Some(bytes),
            Allowance::Log | Allowance::Step => None,
        }
    }

    /// Has the command run again as a large one, whatever the running script returns. Returns false
    /// if it is large already.
    pub fn exceed_step(&mut self) -> bool {
        let is_step = self.setting.allowance == Allowance::Step;
        if is_step {
            self.refuse(self.budget.exceeds_step().into());
        }
        is_step
    }

    /// Has `source` read the keys of a command that are not known yet.
    pub(super) fn read_keys(&mut self, view: &CommandView<'_>, source: &mut KeySource<'_>) {
        for key in view.keys() {
            if !self.copies.covers(key)
                && !self.known.contains_key(key)
                && let Some(found) = source(key, needs_of(view).1)
            {
                self.pass.progress.note_snapshot(found.snapshot);
                self.copies.add(key, &found);
                self.known.insert(key.into(), found);
            }
        }
    }

    /// Executes one command that has no parts and is no script.
    pub(super) fn execute(&mut self, view: &CommandView<'_>) -> Reply {
        let (need, wanted) = needs_of(view);
        if self.can_wait() {
            self.await_keys(view.keys(), (need, wanted));
        }
        if let Some(refusal) = &self.pass.refusal {
            return refusal.clone();
        }
        let (mut is_short, mut is_remote) = (false, false);
        for (position, key) in view.keys().enumerate() {
            self.touch(key, wanted);
            // One call of a script may have any number of keys.
            if position % GENEROUS_KEYS_MAX == GENEROUS_KEYS_MAX - 1
                && let Err(refusal) = self.check_size()
            {
                return self.refuse(refusal);
            }
            let Some(item) = self.copies.original(key).filter(|_| need > Need::Metadata) else {
                // A guess is not worth building a large string, which probably exists.
                if !self.pass.questions.is_empty()
                    && is_worth_splitting(view.written_end())
                    && !self.known.contains_key(key)
                {
                    (is_short, self.pass.is_void) = (true, true);
                }
                continue;
            };
            let is_long = item.value().collection().is_some_and(|it| it.kind() == Kind::String);
            let need = if is_long { need.max(Need::Rows) } else { need };
            is_remote |= item.is_emptied() && need >= Need::Rows;
            let least = need.min(Need::Rows);
            if !self.copies.has_at_least(key, least) && self.known[key].need < least {
                self.ask(Question::Key(key.into(), wanted.max(need)));
                is_short = true;
            }
        }
        self.pass.needs_round |= self.setting.is_wall_of_follower && view.op.uses_field_times();
        self.budget.set_held(self.held_bytes());
        let reply = match () {
            () if is_short => self.assume_empty(view),
            () if is_remote => self.execute_remotely(view),
            () if view.has_key_patterns() => self.execute_sort(view),
            () => self.execute_on_copies(view),
        };
        if self.budget.has_met_limit() {
            return self.refuse(reply);
        }
        if view.op == Op::Del {
            let queues = self.hold_policy.deleted_queues(view);
            self.pass.add_holds(queues.map(|queue| hold_part(queue, PURGES, &[], &[])));
        }
        reply
    }

    /// Executes a command whose keys have all that it needs.
    pub(super) fn execute_on_copies(&mut self, view: &CommandView<'_>) -> Reply {
        let reply = self.executor.execute(&mut self.copies, view, &self.budget);
        self.pass.note(self.executor.events.bytes());
        reply
    }

    /// Refuses the whole transaction or script, one of whose commands has met a limit.
    #[cold]
    pub(super) fn refuse(&mut self, error: Reply) -> Reply {
        self.pass.refusal.get_or_insert(error).clone()
    }

    /// Makes the copy of a key. One that was not fetched is asked for, and guessed.
    pub(super) fn touch(&mut self, key: &[u8], wanted: Need) {
        if self.copies.covers(key) {
            return;
        }
        match self.known.get(key) {
            Some(found) => {
                self.pass.progress.note_snapshot(found.snapshot);
                self.copies.add(key, found);
            }
            None => {
                let guess = self.pass.lookalikes.guess(key, &self.known);
                self.pass.is_void |= guess.is_some() && !planted(Bug::LookalikeCounts);
                self.copies.add(key, guess.unwrap_or(&Found::default()));
                if !self.setting.is_blind {
                    self.ask(Question::Key(key.into(), wanted));
                }
            }
        }
    }

    pub(super) fn ask(&mut self, question: Question) {
        if let Question::Key(key, _) = &question {
            self.pass.bytes += size_of::<Question>() + key.len();
        }
        self.pass.questions.push((self.pass.position, question));
    }

    /// The reply that a command has if all its keys are missing. It changes nothing.
    pub(super) fn assume_empty(&mut self, view: &CommandView<'_>) -> Reply {
        let mut empty = Copies::new(0);
        empty.string_edits = StringEdits::Discarded;
        view.keys().for_each(|key| empty.add(key, &Found::default()));
        self.executor.execute(&mut empty, view, &self.budget)
    }

    /// The memory that the pass has taken so far.
    pub(super) fn held_bytes(&self) -> usize {
        let Self { copies, pass, .. } = self;
        copies.bytes()
            + copies.tree_bytes()
            + KEY_BYTES * copies.key_count()
            + NAME_COPIES * copies.key_bytes()
            + pass.bytes
            + pass.reply_bytes
            + pass.awaited_bytes
    }

    pub(super) fn check_size(&self) -> Result<(), Reply> {
        if self.room_bytes().is_some() {
            self.budget.set_held(self.held_bytes());
            return Ok(self.budget.check_reply(0)?);
        }
        let key_count = self.copies.key_count().max(self.pass.questions.len());
        let bytes = self.copies.bytes() + self.copies.key_bytes() + self.pass.bytes;
        if key_count > StepLimits::current().keys || bytes > effective(BYTES_MAX) {
            return Err(self.budget.exceeds_step().into());
        }
        Ok(())
    }
}

/// What a command needs of its keys, and what is asked for if one was not fetched.
fn needs_of(view: &CommandView<'_>) -> (Need, Need) {
    let has_few_keys =
        view.arg_count() <= GENEROUS_KEYS_MAX || view.keys().nth(GENEROUS_KEYS_MAX).is_none();
    let is_generous = view.op != Op::Del && has_few_keys;
    let need = Need::of(view);
    (need, if is_generous { need.max(Need::Rows) } else { need })
}
