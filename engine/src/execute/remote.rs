//! Commands on remote collections, whose rows have stayed at their leader.
//!
//! A pass replays the answers to the last probe as far as it repeats its commands. From the first
//! other command on, it collects them for the next probe. A leader sees one key, so a command that
//! takes from one collection and gives to another is taken apart.

use crate::command::Command;
use crate::command::encoding::{CommandView, Header, Op};
use crate::command::error::CommandError;
use crate::command::flags::list::{FROM_TAIL, TO_TAIL};
use crate::command::hash_holds::{self, COUNTS_FAILURES, Counter, counter_field, failures_field};
use crate::execute::fetch::Need;
use crate::execute::probe;
use crate::execute::questions::Question;
use crate::execute::workspace::Workspace;
use crate::store::Kind;
use crate::{Reply, SlotId};

/// A script that repeats a short write, such as a pop, gets so many more of them probed for each.
const REPEATS_AHEAD: usize = 3;
const REPEATED_BYTES_MAX: usize = 1024;

impl Workspace {
    /// Whether a key has a collection without its rows.
    pub(super) fn is_remote(&self, key: &[u8]) -> bool {
        self.copies.original(key).is_some_and(|item| item.is_emptied())
    }

    /// Executes a command that needs the rows of a remote collection.
    pub(super) fn execute_remotely(&mut self, view: &CommandView<'_>) -> Reply {
        let remote: Vec<_> = view.keys().filter(|key| self.is_remote(key)).collect();
        // The work of a large command is for this node's thread, not for the core of the leader.
        let is_divisible = self.room_bytes().is_none()
            && (probe::accepts(view, remote[0]) || has_parts_on_single_keys(view.op));
        let reply = match view.op {
            _ if !is_divisible => None,
            _ if probe::accepts(view, remote[0]) => Some(self.replay(view, remote[0])),
            Op::LMove => self.move_element(view),
            Op::SMove => self.move_member(view),
            Op::LMPop | Op::ZMPop => {
                let first = view.keys().find(|key| self.copies.get(key).is_some());
                first.map(|key| self.part(view, view.op, view.flags, key, &[view.arg(0), key]))
            }
            Op::BLPop | Op::BZPop => {
                let first = view.keys().find(|key| self.copies.get(key).is_some());
                first.map(|key| self.part(view, view.op, view.flags, key, &[key]))
            }
            Op::PopAndHold => self.pop_and_hold(view),
            Op::XRead | Op::XReadGroup => self.read_streams(view),
            _ => None,
        };
        reply.unwrap_or_else(|| {
            let questions = remote.into_iter().map(|key| Question::Key(key.into(), Need::Whole));
            if !is_divisible && self.should_wait() {
                self.wait(questions.collect(), Vec::new());
                return self.execute(view);
            }
            questions.for_each(|question| self.ask(question));
            self.assume_empty(view)
        })
    }

    fn replay(&mut self, view: &CommandView<'_>, key: &[u8]) -> Reply {
        let should_wait = self.should_wait();
        let calls = self.pass.remote.entry(key.into()).or_default();
        let probed = self.known[key].probed.get(calls.commands.len());
        let is_same = |command: &Command| command.payload().bytes() == view.bytes();
        match probed.filter(|it| calls.unanswered_from.is_none() && is_same(&it.command)) {
            Some(probed) => {
                calls.commands.push(probed.command.clone());
                self.pass.progress.answered_calls += 1;
                self.copies.replay(key, probed);
                self.pass.note(&probed.events);
                let reply = probed.reply.clone();
                if probed.has_met_limit {
                    return self.budget.note_limit(reply);
                }
                reply
            }
            None => {
                let command = view.to_command();
                if should_wait {
                    let mut commands = calls.commands.clone();
                    let is_cheap = view.may_write() && view.bytes().len() <= REPEATED_BYTES_MAX;
                    let repeats = commands.iter().rev().take_while(|it| is_cheap && is_same(it));
                    commands.resize(commands.len() + 1 + REPEATS_AHEAD * repeats.count(), command);
                    self.wait(vec![Question::Probe(key.into(), commands)], Vec::new());
                    return self.execute(view);
                }
                self.pass.bytes += view.bytes().len();
                self.pass.unanswered_calls += 1;
                calls.commands.push(command);
                calls.unanswered_from.get_or_insert(self.pass.position);
                self.assume_empty(view)
            }
        }
    }

    /// Executes a command on one key as a part of `whole`.
    fn part(
        &mut self,
        whole: &CommandView<'_>,
        op: Op,
        flags: u8,
        key: &[u8],
        args: &[&[u8]],
    ) -> Reply {
        let header = Header::new(op, SlotId::of_key(key), whole.at).with_flags(flags);
        self.execute(&header.encode(args).view())
    }

    /// The reply of a move whose source is missing, or one of whose keys has another type.
    fn refuse_move(&self, view: &CommandView<'_>, kind: Kind, nothing: Reply) -> Option<Reply> {
        let is_other = |key| {
            let item = self.copies.get(key);
            item.is_some_and(|item| item.value().collection().is_none_or(|it| it.kind() != kind))
        };
        match self.copies.get(view.key()) {
            None => Some(nothing),
            Some(_) => view.keys().any(is_other).then(|| CommandError::WrongType.into()),
        }
    }

    /// Here and below, `None` means that a later part has failed. The command must then change
    /// nothing, which the next pass sees to with all rows.
    fn move_element(&mut self, view: &CommandView<'_>) -> Option<Reply> {
        if let Some(reply) = self.refuse_move(view, Kind::List, Reply::Null) {
            return Some(reply);
        }
        let (from, to, one) = (view.arg(0), view.arg(1), 1i64.to_le_bytes());
        let popped = self.part(view, Op::LPop, view.flags & FROM_TAIL, from, &[from, &one]);
        let Reply::Bulk(element) = &popped else { return Some(popped) };
        let pushed = self.part(view, Op::LPush, view.flags & TO_TAIL, to, &[to, element]);
        matches!(pushed, Reply::Integer(_)).then_some(popped)
    }

    fn pop_and_hold(&mut self, view: &CommandView<'_>) -> Option<Reply> {
        let first =
            hash_holds::queues(view.keys()).find(|(queue, _)| self.copies.get(queue).is_some());
        let Some((queue, key)) = first else { return Some(Reply::Null) };
        let popped = self.part(view, Op::BLPop, view.flags & FROM_TAIL, queue, &[queue]);
        let (Some(key), Reply::Array(pair)) = (key, &popped) else { return Some(popped) };
        let (id, old, element) = (view.arg(0), view.arg(1), pair.last()?.as_bytes()?);
        let field = failures_field(element);
        let failures = (view.flags & COUNTS_FAILURES != 0)
            .then(|| self.part(view, Op::HGet, 0, key, &[key, &field]));
        let counter = Counter::first(failures.as_ref().and_then(Reply::as_bytes)).encode();
        let held =
            self.part(view, Op::HSet, 0, key, &[key, id, element, &counter_field(id), &counter]);
        self.part(view, Op::HDel, 0, key, &[key, old, &counter_field(old), &field]);
        matches!(held, Reply::Integer(_)).then_some(popped)
    }

    fn move_member(&mut self, view: &CommandView<'_>) -> Option<Reply> {
        if let Some(reply) = self.refuse_move(view, Kind::Set, Reply::Integer(0)) {
            return Some(reply);
        }
        let (from, to, member) = (view.arg(0), view.arg(1), view.arg(2));
        let removed = self.part(view, Op::SRem, 0, from, &[from, member]);
        let is_whole = removed != Reply::Integer(1)
            || matches!(self.part(view, Op::SAdd, 0, to, &[to, member]), Reply::Integer(_));
        is_whole.then_some(removed)
    }

    fn read_streams(&mut self, view: &CommandView<'_>) -> Option<Reply> {
        let args: Vec<_> = view.args().collect();
        let (shared, streams) = args.split_at(args.len() - 2 * view.keys().count());
        let (mut found, mut last_ids, mut has_failed) = (Vec::new(), Vec::new(), false);
        for (position, stream) in streams.chunks(2).enumerate() {
            // Each part repeats the names of the group and the consumer.
            if let Err(refusal) = self.check_size() {
                return Some(self.refuse(refusal));
            }
            match self.part(view, view.op, view.flags, stream[0], &[shared, stream].concat()) {
                Reply::Map(entries) => found.extend(entries),
                // The try of a blocking read that has found nothing.
                Reply::Array(id) => last_ids.extend(id),
                Reply::Null => {}
                // An assumed error hides nothing: the other streams are probed in the same round.
                _ if self.pass.has_unanswered_calls() => {}
                error if position == 0 || !view.may_write() => return Some(error),
                _ => has_failed = true,
            }
        }
        (!has_failed).then_some(match (found.is_empty(), last_ids.is_empty()) {
            (false, _) => Reply::Map(found),
            (true, false) => Reply::Array(last_ids),
            (true, true) => Reply::Null,
        })
    }
}

const fn has_parts_on_single_keys(op: Op) -> bool {
    matches!(op, Op::LMove | Op::SMove | Op::LMPop | Op::ZMPop | Op::BLPop | Op::BZPop)
        || matches!(op, Op::PopAndHold | Op::XRead | Op::XReadGroup)
}
