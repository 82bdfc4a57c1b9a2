//! A script on a thread waits for what it lacks, and goes on (`docs/internals/scripts.md`).
//!
//! To go on is the same as to run again with the answer. So a pass may end at any wait, and does if
//! it has no [`Source`](super::questions::Source).

use std::mem;

use crate::Reply;
use crate::command::encoding::{CommandView, Op};
use crate::command::flags::list::FROM_TAIL;
use crate::command::step::StepLimits;
use crate::command::tiny_limits::effective;
use crate::execute::fetch::Need;
use crate::execute::questions::{Question, Wait};
use crate::execute::version;
use crate::execute::work_budget::Allowance;
use crate::execute::workspace::Workspace;
use crate::store::Kind;

/// Questions of one guess: so many, or this multiple of what the pass had used before it.
const GUESS_QUESTIONS: usize = 1024;
const GUESS_GROWTH: usize = 32;
/// Calls without a new key after which a guess ends.
const GUESS_PATIENCE: usize = 2000;
/// The same for a script whose keys may never have held together what it has read.
const MIXED_PATIENCE: usize = 50_000;
/// Keys of one call for which more of their kind are read ahead.
const PATTERNS_MAX: usize = 16;

impl Workspace {
    /// How long the running script may compute without another call, in units of about one call.
    /// After that it must be [interrupted](Workspace::interrupt). `None` without such a limit.
    ///
    /// A script that has read guessed or stale values may be in a loop that real data would end.
    pub fn patience(&self) -> Option<usize> {
        let progress = &self.pass.progress;
        match self.setting.waiting? {
            _ if self.has_questions() => Some(GUESS_PATIENCE),
            waiting if waiting.runs_long || !progress.is_mixed => None,
            _ => Some(effective(MIXED_PATIENCE) + progress.calls_at_last_key),
        }
    }

    /// Has the running script run again later, whatever it returns. It is then
    /// [refused](Workspace::is_refused), but no client sees that error.
    pub fn interrupt(&mut self) {
        self.pass.is_interrupted |= self.pass.refusal.is_none();
        self.refuse(Reply::error("TRYAGAIN the script is interrupted"));
    }

    /// Counts a call, and interrupts a script that gets nowhere or guesses too far.
    pub(super) fn check_progress(&mut self) {
        let open = self.pass.questions.len() + self.pass.unanswered_calls;
        let (progress, keys) = (&mut self.pass.progress, self.copies.key_count());
        let used = keys + progress.answered_calls + open;
        progress.calls += 1;
        if mem::replace(&mut progress.used, used) != used {
            progress.calls_at_last_key = progress.calls;
        }
        if open == 0 {
            progress.used_before_guess = used;
        }
        let idle = progress.calls - progress.calls_at_last_key;
        if open > GUESS_QUESTIONS.max(GUESS_GROWTH * progress.used_before_guess)
            || self.patience().is_some_and(|patience| idle > patience)
        {
            self.interrupt();
        }
    }

    /// Remembers the elements that a call has returned: the script may make key names of them.
    pub(super) fn note_elements(&mut self, view: &CommandView<'_>, reply: &Reply) {
        let lists = &mut self.pass.read_ahead;
        if !matches!((view.op, reply), (Op::LPop | Op::LMove, Reply::Bulk(_))) {
            return lists.add_reply(reply);
        }
        if let Some(count) = lists.count_pop()
            && let Some(rows) = self.known.get(view.key()).and_then(|it| it.collection.as_ref())
            && rows.kind() == Kind::List
        {
            let count = count.min(rows.len());
            let first = if view.flags & FROM_TAIL == 0 { 0 } else { rows.len() - count };
            lists.add(rows.range(first..first + count));
        }
    }

    /// Whether the pass can wait. Once it has guessed, its result is lost anyway.
    #[inline]
    pub(super) fn can_wait(&self) -> bool {
        self.setting.waiting.is_some() && !self.has_questions() && !self.is_refused()
    }

    /// Whether to wait for one answer is cheaper than to guess.
    pub(super) fn should_wait(&self) -> bool {
        self.can_wait() && self.setting.waiting.is_some_and(|it| !it.may_guess)
    }

    /// Waits for those keys of which less than `need` is known, unless a guess is due.
    pub(super) fn await_keys<'a>(
        &mut self,
        keys: impl Iterator<Item = &'a [u8]>,
        (need, wanted): (Need, Need),
    ) {
        let lacks = |key: &&[u8]| match self.known.get(*key) {
            None => true,
            Some(found) if found.version <= 0 || found.need >= need.min(Need::Rows) => false,
            Some(_) => !self.copies.covers(key) || self.copies.original(key).is_some(),
        };
        let mut ahead = Vec::new();
        let keys: Vec<_> = keys.filter(lacks).collect();
        if keys.len() <= PATTERNS_MAX {
            let (lists, is_used) = (&mut self.pass.read_ahead, |it: &[u8]| self.copies.covers(it));
            keys.iter().for_each(|key| lists.predict(key, is_used, &mut ahead));
            ahead.retain(|key| !self.known.contains_key(key));
        }
        if keys.is_empty() || (ahead.is_empty() && !self.should_wait()) {
            return;
        }
        let count = self.copies.key_count() + keys.len() + ahead.len();
        if count <= StepLimits::current().keys || !self.exceed_step() {
            let questions = keys.into_iter().map(|key| Question::Key(key.into(), wanted));
            self.wait(questions.collect(), ahead.into_iter().map(|key| (key, wanted)).collect());
        }
    }

    /// Returns whether the answers have come. Otherwise the script is interrupted, and what was
    /// fetched may be gone.
    pub(super) fn wait(&mut self, questions: Vec<Question>, ahead: Vec<(Box<[u8]>, Need)>) -> bool {
        let with_copy = |question: &Question| match question {
            Question::Key(key, _) | Question::Probe(key, _) if self.copies.covers(key) => {
                Some(key.clone())
            }
            _ => None,
        };
        let copied: Vec<_> = questions.iter().filter_map(with_copy).collect();
        let wait = Wait { position: self.pass.position, questions, ahead };
        let Some(source) = &mut self.source else { return self.end_with(wait) };
        // The coordinator adds to them in place.
        self.script.answers = None;
        let rerun = Wait { position: wait.position, ..Wait::default() };
        let Some(answer) = source(wait, mem::take(&mut self.known)) else {
            return self.end_with(rerun);
        };
        (self.known, self.script.answers) = (answer.known, answer.node_answers);
        let (old, new) = (self.setting, answer.setting);
        let is_same = answer.is_same_batch
            && (old.wall, old.time_us, old.level) == (new.wall, new.time_us, new.level);
        if !is_same || !copied.iter().all(|key| self.renew_copy(key)) {
            return self.end_with(rerun);
        }
        if let (Allowance::Large(first), Allowance::Large(left)) = (old.allowance, new.allowance) {
            self.pass.awaited_bytes = first.saturating_sub(left);
        }
        (self.setting.waiting, self.setting.fetch_ms) = (new.waiting, new.fetch_ms);
        self.copies.reserve(self.known.len().saturating_sub(self.copies.key_count()));
        self.copies.set_fetch_ms(new.fetch_ms);
        true
    }

    /// Replaces the copy of a key of which more has been fetched, unless either has changed.
    fn renew_copy(&mut self, key: &[u8]) -> bool {
        let found = &self.known[key];
        if found.is_remote() && !found.probed.is_empty() {
            // It was probed, and not fetched again.
            return true;
        }
        let is_same = found.version > 0 && version(self.copies.original(key)) == found.version;
        if is_same {
            self.copies.add(key, found);
        }
        is_same
    }

    fn end_with(&mut self, wait: Wait) -> bool {
        self.pass.wait = Some(Box::new(wait));
        self.interrupt();
        false
    }
}
