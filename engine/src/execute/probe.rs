//! A *probe* has a leader execute commands on a clone of a remote collection, for a coordinator.
//! It changes nothing.
//!
//! The answer to [`Op::Probe`](crate::command::encoding::Op::Probe) is null if the key has another
//! version by now. Otherwise it has two strings for each command, up to one that removes the key:
//! the reply as a session would save it, and a byte of flags followed by the edits.

use crate::command::Command;
use crate::command::encoding::{CommandView, Op};
use crate::command::properties::Role;
use crate::command::step::StepLimits;
use crate::command::tiny_limits::effective;
use crate::events::EventList;
use crate::execute::copies::Copies;
use crate::execute::executor::Executor;
use crate::execute::fetch::{Found, Probed};
use crate::execute::stop::ReadBlocked;
use crate::execute::values::Values;
use crate::execute::work_budget::{Allowance, WorkBudget};
use crate::execute::{REPLY_BYTES_MAX, version};
use crate::planted::{Bug, planted};
use crate::store::collection::{put_row, take_row};
use crate::store::{Bucket, decode_reply, encode_reply};
use crate::{EventName, Reply};

/// The key exists after the command.
const EXISTS: u8 = 1;
/// Its collection is larger than the fetched one.
const GROWN: u8 = 2;
/// The command has met a limit.
const LIMIT: u8 = 4;
/// Its events come before the edits, with their length.
const EVENTS: u8 = 8;

/// Whether a leader can execute a command on the collection of this key.
pub(super) fn accepts(view: &CommandView<'_>, key: &[u8]) -> bool {
    // Of the writes to a string in rows, these change nothing but its rows.
    let edits_string = matches!(view.op, Op::Append | Op::SetRange | Op::BitField);
    view.op.properties().on == Role::Shard
        && (view.needs_rows() || edits_string || (view.needs_values() && !view.may_write()))
        && view.keys().all(|other| other == key)
}

/// Answers a probe. The key's expiry does not matter: the coordinator has seen it alive.
pub(super) fn answer(
    bucket: &Bucket,
    values: &mut Values<'_>,
    probe: &CommandView<'_>,
) -> Result<Reply, ReadBlocked> {
    let (key, item) = (probe.key(), bucket.peek(probe.key()));
    let is_meant = version(item) == probe.number(1) || planted(Bug::ProbeIgnoresVersion);
    let Some(collection) = item.and_then(|item| item.value().collection()).filter(|_| is_meant)
    else {
        return Ok(Reply::Null);
    };
    let (mut copies, mut executor) = (Copies::new(0), Executor::new(probe.at.0));
    let collection = Some(collection.clone());
    copies.add(key, &Found { version: version(item), collection, ..Found::default() });
    let (mut answers, mut bytes) = (Vec::new(), 0);
    executor.events = EventList::recording();
    let work_max = 2 * StepLimits::current().searched;
    for (command, seed) in probe.args().skip(3).zip(0..) {
        let Some(view) = CommandView::parse(command).filter(|view| accepts(view, key)) else {
            return Ok(Reply::error("ERR malformed command"));
        };
        if values.work > work_max as u64 {
            return Err(ReadBlocked::Large);
        }
        let budget = WorkBudget::of(Allowance::Step, probe.number(2).cast_unsigned() ^ seed);
        let reply = encode_reply(&executor.execute(&mut copies, &view, &budget));
        values.work += budget.work();
        let (exists, (edits, has_grown)) = (copies.get(key).is_some(), copies.take_edits(key));
        let flags = (u8::from(exists) * EXISTS)
            | (u8::from(has_grown) * GROWN)
            | (u8::from(budget.has_met_limit()) * LIMIT);
        let mut change = vec![flags];
        if !executor.events.is_empty() {
            change[0] |= EVENTS;
            put_row(executor.events.bytes(), &mut change);
        }
        change.extend_from_slice(&edits);
        let answer = [Reply::Bulk(reply), Reply::Bulk(change)];
        bytes += answer.iter().map(Reply::bytes).sum::<usize>();
        if bytes > effective(REPLY_BYTES_MAX) || budget.is_exceeded() {
            return Err(ReadBlocked::Large);
        }
        answers.extend(answer);
        if !exists {
            break;
        }
    }
    Ok(Reply::Array(answers))
}

impl Probed {
    /// Reads the answer to a probe with these commands; `None` if the key has changed. The error is
    /// the reply to the client.
    pub(crate) fn parse(reply: Reply, commands: Vec<Command>) -> Result<Option<Vec<Self>>, Reply> {
        let answers = match reply {
            Reply::Null => return Ok(None),
            Reply::Array(answers) => answers,
            other => return Err(other),
        };
        let probed = |(command, [reply, change]): (Command, &[Reply; 2])| {
            let (reply, (flags, mut rest)) =
                (decode_reply(reply.as_bytes()?)?, change.as_bytes()?.split_first()?);
            let (exists, has_grown) = (flags & EXISTS != 0, flags & GROWN != 0);
            let has_met_limit = flags & LIMIT != 0;
            let mut unknown = EventList::recording();
            if flags & EVENTS == 0 && !rest.is_empty() {
                unknown.push(EventName::Unknown, command.view().first_key()?);
            }
            let events = if flags & EVENTS == 0 { unknown.bytes() } else { take_row(&mut rest)? };
            let (events, edits) = (events.to_vec(), rest.to_vec());
            Some(Self { command, reply, edits, events, exists, has_grown, has_met_limit })
        };
        let all: Option<_> = commands.into_iter().zip(answers.as_chunks().0).map(probed).collect();
        all.map(Some).ok_or_else(|| Reply::error("ERR a node of another version answers"))
    }

    /// Its memory, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.command.payload().len() + self.reply.bytes() + self.edits.len() + self.events.len()
    }
}
