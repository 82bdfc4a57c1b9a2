//! One blocked command: which try it makes, and what the result of a try means.

use std::ops::Range;

use coracle_raft::BatchSeq;

use crate::command::Command;
use crate::command::blocking::BlockingCommand;
use crate::command::poll::Want;
use crate::core::blocking::lines::{LINE_BYTES, want_bytes};
use crate::core::context::Context;
use crate::planted::{Bug, planted};
use crate::reply::ErrorKind;
use crate::request::{ClientCommand, Origin, Task, TaskOutcome};
use crate::{ReadMode, Reply, Via, WallMillis};

/// A pop on more keys is *wide*, if they are in several buckets.
const NARROW_KEYS_MAX: usize = 16;
/// The time for which a pop waits for the outcome of a try, however short its timeout is.
const UNDO_MS: u64 = 30_000;

/// A non-blocking command on behalf of a waiter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Try {
    /// A read of whether any key of a pop exists. It takes no log entry.
    Probe,
    /// A pop of one key alone, by its position. It needs no coordinator. Only the first key may be
    /// tried so: what it has comes first whatever the others have.
    OneKey(usize),
    /// The command on all its keys at once.
    Whole,
    /// The next step of its [`Undo`].
    Undo,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Trying(Try),
    /// This try begins once the driver has reserved room for its reply. Room usually comes at
    /// once, so before the tick `until` nothing but a timeout ends the waiter.
    Gated {
        kind: Try,
        until: u64,
    },
    /// It is in the lines of its keys.
    Sleeping,
    /// Its try was refused, and it goes on in the next tick.
    Resting,
}

/// What follows from the result of a try.
pub(super) enum Verdict {
    Answer(TaskOutcome),
    /// The try may have taken an element.
    Unknown(TaskOutcome),
    Next(Try),
    Sleep,
    /// The try was certainly not executed.
    Rest(TaskOutcome),
}

/// Puts back what a try with an unknown outcome may have taken, for the next one to take.
#[derive(Debug)]
pub(super) struct Undo {
    /// That of its hold.
    number: u64,
    /// Those of the keys that are left.
    positions: Range<usize>,
    /// By the boot clock.
    pub(super) until_ms: u64,
}

#[derive(Debug)]
pub(super) struct Waiter {
    pub(super) client: ClientCommand,
    pub(super) command: BlockingCommand,
    pub(super) wants: Vec<Want>,
    pub(super) state: State,
    pub(super) undo: Option<Box<Undo>>,
    /// A try has found all keys empty at once, so null is a linearizable answer.
    pub(super) has_found_nothing: bool,
    /// The line that waits for its try.
    pub(super) woken_by: Option<Want>,
    /// That try is for an element that is only promised.
    pub(super) is_early: bool,
    /// Its timeout, by the boot clock.
    pub(super) until_ms: Option<u64>,
    /// The tick until which refused tries are repeated, however short the timeout is.
    pub(super) deadline: u64,
    /// The memory that it is accounted with.
    pub(super) bytes: usize,
    /// The driver has reserved room for a long reply.
    pub(super) has_room: bool,
    /// The size of the reply for which its last try was refused.
    pub(super) refused_bytes: usize,
    /// It is a pop with a choice of keys in several buckets.
    is_scattered: bool,
    /// See [`Task::follows`].
    follows: BatchSeq,
    via: Via,
    read_mode: ReadMode,
    /// See [`Command::set_writer`].
    writer: u64,
    /// The wall clock minus the boot clock, when it began.
    wall_offset_ms: u64,
}

impl Waiter {
    pub(super) fn new(ctx: &Context, client: ClientCommand, task: &Task) -> Self {
        let (command, now_ms) = (BlockingCommand::new(task.command.clone()), ctx.clocks.boot_ms());
        let timeout_ms = task.command.timeout().and_then(|timeout| timeout.ms());
        let wants = command.wants();
        // A stream with `$` has no want yet.
        let line_bytes = wants.iter().map(want_bytes).sum::<usize>()
            + LINE_BYTES * task.command.keys().count().saturating_sub(wants.len());
        Self {
            client,
            is_scattered: command.has_choice() && ctx.spans_buckets(&task.command),
            command,
            wants,
            state: State::Resting,
            undo: None,
            has_found_nothing: false,
            has_room: false,
            refused_bytes: 0,
            woken_by: None,
            is_early: false,
            follows: task.follows,
            // The clock may be almost a millisecond behind.
            until_ms: timeout_ms.map(|ms| now_ms + ms + 1),
            deadline: task.deadline,
            bytes: size_of::<Self>() + 2 * task.size_bytes() + line_bytes,
            via: task.via,
            read_mode: task.read_mode,
            writer: task.command.writer(),
            wall_offset_ms: task.at.0.wrapping_sub(now_ms),
        }
    }

    /// The cheapest try, if `looks_empty` guesses right. A wrong guess costs a further try.
    pub(super) fn first_try(&self, looks_empty: impl Fn(&Want) -> bool) -> Try {
        match self.command.is_pop().then(|| self.wants.iter().position(|it| !looks_empty(it))) {
            None => Try::Whole,
            Some(None) => Try::Probe,
            Some(Some(position)) => self.try_for(position),
        }
    }

    /// The try for elements in the key of this position.
    pub(super) fn try_for(&self, position: usize) -> Try {
        let is_alone = position == 0 || planted(Bug::KeyPriorityIgnored);
        if self.is_scattered && is_alone { Try::OneKey(position) } else { Try::Whole }
    }

    /// The keys that a try of a wide pop gives to the coordinator; 0 for any other try.
    pub(super) const fn wide_keys(&self, kind: Try) -> usize {
        let is_wide = self.is_scattered && self.wants.len() > NARROW_KEYS_MAX;
        if is_wide && !matches!(kind, Try::OneKey(_) | Try::Undo) { self.wants.len() } else { 0 }
    }

    pub(super) fn task(&self, ctx: &Context, id: u64, kind: Try) -> Task {
        let at = WallMillis(self.wall_offset_ms.wrapping_add(ctx.clocks.boot_ms()));
        let mut command: Command = match kind {
            Try::Probe => self.command.probe(at),
            Try::OneKey(position) => self.command.on_one_key(position, at),
            Try::Whole => self.command.whole(at),
            Try::Undo => {
                let undo = self.undo.as_ref().expect("it has steps left");
                self.command.undo(undo.number, undo.positions.start, at)
            }
        };
        if self.writer != 0 && kind != Try::Undo {
            command.set_writer(self.writer);
        }
        let task = Task::new(Origin::Waiter(id), command, at, ctx.deadline());
        Task { via: self.via, read_mode: self.read_mode, follows: self.follows, ..task }
    }

    /// Takes the result of the try that is under way.
    pub(super) fn judge(&mut self, outcome: TaskOutcome) -> Verdict {
        let State::Trying(kind) = self.state else { unreachable!("a try is answered once") };
        if kind == Try::Undo {
            return self.judge_undo(outcome);
        } else if kind != Try::Probe {
            self.refused_bytes =
                if let TaskOutcome::NeedsRoom(bytes) = outcome { bytes } else { 0 };
        }
        let was_early = std::mem::take(&mut self.is_early);
        let is_empty = match (&outcome, outcome.kind()) {
            (_, Some(ErrorKind::Transient | ErrorKind::Unavailable)) => {
                return Verdict::Rest(outcome);
            }
            (_, Some(ErrorKind::Uncertain)) if planted(Bug::UnknownPopRepeated) => {
                return Verdict::Rest(outcome);
            }
            (_, Some(ErrorKind::Uncertain)) => return Verdict::Unknown(outcome),
            // The key may never have had an element. If it has, the next poll tells.
            (TaskOutcome::Done(Reply::Error(_)), _) if was_early => return Verdict::Sleep,
            (TaskOutcome::Done(Reply::Integer(0)), _) => true,
            (TaskOutcome::Done(Reply::Integer(_)), _) => return Verdict::Next(self.try_for(0)),
            (TaskOutcome::Done(reply), _) => self.command.finds_nothing(reply),
            _ => false,
        };
        if !is_empty {
            return Verdict::Answer(outcome);
        }
        if !self.has_found_nothing {
            if matches!(kind, Try::OneKey(_)) {
                return Verdict::Next(Try::Whole);
            }
            (self.has_found_nothing, self.wants) = (true, self.command.wants());
        }
        Verdict::Sleep
    }

    /// Has it undo its last try, whose hold would have this number, before it makes another.
    pub(super) fn begin_undo(&mut self, number: u64, now_ms: u64) {
        let positions = match self.state {
            State::Trying(Try::OneKey(position)) => position..position + 1,
            _ => 0..self.wants.len(),
        };
        self.undo = Some(Box::new(Undo { number, positions, until_ms: now_ms + UNDO_MS }));
    }

    fn judge_undo(&mut self, outcome: TaskOutcome) -> Verdict {
        if outcome.kind().is_some_and(|kind| kind != ErrorKind::Refused) {
            return Verdict::Rest(outcome);
        }
        // Whatever is left after a refusal, the leader returns.
        self.undo.take_if(|undo| undo.positions.next().is_none() || undo.positions.is_empty());
        Verdict::Next(self.try_for(0))
    }
}
