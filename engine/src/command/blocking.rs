//! Blocking commands. One is encoded as its non-blocking form, and its timeout is beside the
//! encoding. So it does not block as a part of a transaction or script, and waiting is not logged.

use std::num::NonZeroU32;

use crate::command::Command;
use crate::command::encoding::{Header, Op};
use crate::command::flags::stream::LAST_IDS;
use crate::command::holds::{self, Caller, UNDOES};
use crate::command::poll::{Condition, Want};
use crate::command::stream_id::StreamId;
use crate::{Reply, WallMillis};

/// How long a command may block, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Timeout(NonZeroU32);

impl Timeout {
    const NEVER: Self = Self(NonZeroU32::MAX);

    /// 0 is no timeout, as is one of more than 49 days.
    pub(super) fn from_ms(ms: i64) -> Self {
        u32::try_from(ms).ok().and_then(NonZeroU32::new).map_or(Self::NEVER, Self)
    }

    pub(crate) fn ms(self) -> Option<u64> {
        (self != Self::NEVER).then(|| self.0.get().into())
    }
}

impl Command {
    /// Whether the command waits for elements if it finds none, like `BLPOP`.
    pub const fn blocks(&self) -> bool {
        self.timeout.is_some()
    }

    pub(crate) const fn timeout(&self) -> Option<Timeout> {
        self.timeout
    }

    pub(super) fn blocking(self, timeout: Option<Timeout>) -> Self {
        Self { timeout, ..self }
    }

    /// The bytes that its wants repeat: the name of a consumer group, for each stream.
    pub(crate) fn repeated_bytes(&self) -> usize {
        if self.op == Op::XReadGroup { self.view().arg(0).len() * self.keys().count() } else { 0 }
    }

    /// Whether it may add elements to a list, a sorted set or a stream.
    #[inline]
    pub(crate) fn may_push(&self) -> bool {
        match self.op {
            Op::Exec | Op::Script => self
                .view()
                .steps()
                .any(|it| is_push(it.op) || it.op == Op::Script && it.may_write()),
            op => is_push(op),
        }
    }

    /// Whether it may write anything else.
    #[inline]
    pub(crate) fn may_write_besides_pushes(&self) -> bool {
        match self.op {
            Op::Exec | Op::Script => {
                self.view().steps().any(|it| !is_push(it.op) && it.may_write())
            }
            op => op.access() == super::Access::Write && !is_push(op),
        }
    }
}

const fn is_push(op: Op) -> bool {
    matches!(op, Op::LPush | Op::LInsert | Op::LMove | Op::ZAdd | Op::XAdd)
}

/// A command that blocks, and the commands that its tries are made of.
#[derive(Debug)]
pub(crate) struct BlockingCommand(Command);

impl BlockingCommand {
    pub(crate) fn new(command: Command) -> Self {
        Self(command.blocking(None))
    }

    /// Whether it takes from lists or sorted sets, which exist only while they have elements.
    pub(crate) const fn is_pop(&self) -> bool {
        !matches!(self.0.op, Op::XRead | Op::XReadGroup)
    }

    /// Whether its tries are to hold their elements.
    pub(crate) const fn is_held(&self) -> bool {
        self.0.is_held()
    }

    pub(crate) fn caller(&self) -> Caller {
        Caller::of_blocking(&self.0.view())
    }

    /// Puts back what the try of this number has taken from the key of this position, if anything.
    pub(crate) fn undo(&self, number: u64, position: usize, at: WallMillis) -> Command {
        let key = self.0.keys().nth(position).expect("the pop has this key");
        holds::return_to(key, UNDOES, &[number.to_le_bytes()], at)
    }

    /// Whether it is a pop with a choice of keys.
    pub(crate) fn has_choice(&self) -> bool {
        self.is_pop() && self.0.awaited_keys().nth(1).is_some()
    }

    /// The most elements that it takes.
    pub(crate) fn appetite(&self) -> i64 {
        match self.0.op {
            Op::LMPop | Op::ZMPop => self.0.view().number(0),
            Op::XReadGroup => self.0.view().number(2),
            Op::XRead => 0,
            _ => 1,
        }
    }

    /// What it waits for, by priority. A stream whose `$` is not resolved yet is left out.
    pub(crate) fn wants(&self) -> Vec<Want> {
        let view = self.0.view();
        let condition = match view.op {
            Op::XRead => {
                let after = |(key, id): (_, &[u8])| {
                    let id = if id == b"+" { StreamId::ZERO } else { StreamId::parse(id).ok()? };
                    Some(Want::new(key, Condition::EntriesAfter(id)))
                };
                return view.keys().zip(view.args().skip(2).step_by(2)).filter_map(after).collect();
            }
            Op::XReadGroup => Condition::Undelivered(view.arg(0)),
            Op::ZMPop | Op::BZPop => Condition::SortedSet,
            _ => Condition::List,
        };
        self.0.awaited_keys().map(|key| Want::new(key, condition)).collect()
    }

    /// The non-blocking form, as if it were sent now.
    pub(crate) fn whole(&self, at: WallMillis) -> Command {
        let view = self.0.view();
        if view.op == Op::XRead && view.args().skip(2).step_by(2).any(|id| id == b"$") {
            let args: Vec<_> = view.args().collect();
            return self.header(at).with_flags(LAST_IDS).encode(&args);
        }
        let mut command = self.0.clone();
        command.restamp(at.0);
        command
    }

    /// A pop on the key of this position alone.
    pub(crate) fn on_one_key(&self, position: usize, at: WallMillis) -> Command {
        let view = self.0.view();
        let key = view.keys().nth(position).expect("the pop has this key");
        let options = view.args().take(view.arg_count() - view.keys().count());
        self.header(at).on(key).encode(&options.chain([key]).collect::<Vec<_>>())
    }

    /// A read that answers 0 if a pop would find nothing.
    pub(crate) fn probe(&self, at: WallMillis) -> Command {
        Header::new(Op::Exists, self.0.slot, at).encode(&self.0.awaited_keys().collect::<Vec<_>>())
    }

    /// Whether the reply to its non-blocking form says that there is nothing. Resolves each `$`.
    pub(crate) fn finds_nothing(&mut self, reply: &Reply) -> bool {
        let (Op::XRead, Reply::Array(last_ids)) = (self.0.op, reply) else {
            return *reply == Reply::Null;
        };
        let view = self.0.view();
        let mut args: Vec<_> = view.args().collect();
        for (id, last) in args.iter_mut().skip(2).step_by(2).zip(last_ids) {
            if let (b"$", Reply::Bulk(last)) = (*id, last) {
                *id = last;
            }
        }
        self.0 = self.header(view.at).encode(&args);
        true
    }

    fn header(&self, at: WallMillis) -> Header {
        Header { at, ..Header::of(&self.0.view()) }
    }
}
