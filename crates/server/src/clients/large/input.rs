//! Receives commands that are too large for the input buffer, and claims the node's memory for them
//! and for large transactions.
//!
//! Not here: what happens to such a command once it is complete (`dispatch`).

use std::time::Instant;

use coracle_engine::Reply;
use coracle_engine::command::{REQUEST_BYTES_MAX, STRING_BYTES_MAX};
use coracle_net::resp::{ProtocolError, RequestPart};

use super::{Incoming, Large};
use crate::clients::commands::refusals::refuse_for_limit;
use crate::clients::commands::waiting::Waiting;
use crate::clients::connection::Connection;
use crate::clients::context::Context;
use crate::clients::meter::KEPT_BYTES_MAX;
use crate::clients::packed::{ARGUMENT_BYTES, Packed};
use crate::memory::Claim;

/// What an argument adds to the size of a command, beside its bytes.
const LENGTH_BYTES: usize = 4;
/// So many bytes extend the deadline of a command, as a complete command does.
const PROGRESS_BYTES: usize = 16 << 20;

/// Takes bytes of the arriving command off the front of `input`, and returns how many they are.
/// If the command is complete, also its arguments and their number.
#[cold]
pub(crate) fn take(
    connection: &mut Connection,
    input: &[u8],
    context: &Context<'_>,
) -> (usize, Option<(Packed, usize)>) {
    let mut taken = 0;
    loop {
        if !prepare_argument(connection, context) {
            return (taken, None);
        }
        let incoming = connection.large.incoming.as_mut().expect("a command is arriving");
        let (part, consumed) = match incoming.stream.parse(&input[taken..]) {
            Ok(Some(parsed)) => parsed,
            Ok(None) => return (taken, None),
            Err(error) => {
                break_off(connection, &error);
                return (taken, None);
            }
        };
        if incoming.note(&input[taken..taken + consumed]) {
            connection.timeouts.note_progress();
        }
        taken += consumed;
        match incoming.add(part) {
            Err(refusal) => drop_command(connection, refusal),
            Ok(false) => {}
            Ok(true) => break,
        }
    }
    send_refusal(connection);
    let incoming = connection.large.incoming.take().expect("a command is arriving");
    if incoming.args.is_some() {
        connection.calls.begin(&incoming.start);
    }
    (taken, incoming.args.map(|args| (args, incoming.count)))
}

/// Makes room for the next argument, or refuses the command. Returns false if it has to wait.
fn prepare_argument(connection: &mut Connection, context: &Context<'_>) -> bool {
    if connection.life.has_overflow()
        && let Some(incoming) = &mut connection.large.incoming
    {
        connection.life.overflow(incoming.args.take().is_some().into());
        (incoming.next_length, connection.large.bytes) = (None, 0);
    }
    if connection.large.incoming.as_ref().is_none_or(|it| it.next_length.is_none()) {
        return true;
    }
    update_claim(connection, context);
    let large = &mut connection.large;
    if let Some(incoming) = large.incoming.as_mut().filter(|_| !large.is_waiting)
        && let Some((args, length)) = incoming.args.as_mut().zip(incoming.next_length.take())
    {
        args.begin_argument(length);
        large.bytes += LENGTH_BYTES + ARGUMENT_BYTES + length;
    }
    !large.is_waiting
}

/// Adapts the claim to what the connection holds, and to the argument that it is about to receive.
#[inline(always)]
pub(crate) fn update_claim(connection: &mut Connection, context: &Context<'_>) {
    let Large { incoming, claim, bytes, is_waiting, .. } = &connection.large;
    let is_unused = incoming.is_none() && claim.is_none() && *bytes == 0 && !is_waiting;
    if !is_unused || connection.state.transaction.bytes() > connection.limits.large_bytes {
        resize_claim(connection, context);
    }
}

fn resize_claim(connection: &mut Connection, context: &Context<'_>) {
    let is_taken = connection.replies.has_exclusive()
        || connection.waiting.as_ref().is_some_and(Waiting::is_large);
    let (large, limits) = (&mut connection.large, &connection.limits);
    if large.incoming.is_none() && !is_taken {
        large.bytes = 0;
    }
    let next = large.incoming.as_ref().and_then(|it| it.next_length).unwrap_or(0);
    let bytes = large.bytes + next + connection.state.transaction.bytes();
    large.is_waiting = false;
    if bytes <= limits.large_bytes {
        large.claim = None;
    } else if bytes > large.claimed_bytes() && !is_taken {
        let claims = context.shared.memory.claims();
        let claim = large.claim.get_or_insert_with(|| Claim::new(claims));
        match claim.grow(bytes.next_multiple_of(limits.claim_step), Instant::now()) {
            Ok(is_granted) => large.is_waiting = !is_granted,
            Err(refusal) => {
                large.claim = None;
                match large.incoming.as_ref().is_some_and(|it| it.args.is_some()) {
                    true => drop_command(connection, refusal),
                    false => connection.state.transaction.abort(refusal),
                }
            }
        }
    }
}

/// Refuses the arriving command, and drops the rest of it. Outside of a transaction the reply waits
/// for that rest: only then is it known whether a write behind it was sent in ignorance.
fn drop_command(connection: &mut Connection, refusal: Reply) {
    let incoming = connection.large.incoming.as_mut().expect("a command is arriving");
    (incoming.args, incoming.next_length, connection.large.bytes) = (None, None, 0);
    incoming.refusal = Some(refusal);
    if connection.state.transaction.is_open() {
        send_refusal(connection);
    }
}

/// Answers a command that is being dropped, if there is one.
pub(crate) fn send_refusal(connection: &mut Connection) {
    let Some(incoming) = &mut connection.large.incoming else { return };
    let Some(refusal) = incoming.refusal.take() else { return };
    if connection.life.has_overflow() {
        return connection.life.overflow(1);
    }
    connection.calls.begin(&incoming.start);
    refuse_for_limit(connection, refusal);
}

fn break_off(connection: &mut Connection, error: &ProtocolError) {
    send_refusal(connection);
    (connection.large.incoming, connection.large.bytes) = (None, 0);
    if !connection.life.has_overflow() {
        connection.answer(error.reply());
    }
    connection.refuse();
}

impl Incoming {
    /// Counts received bytes. Returns whether they extend the deadline.
    fn note(&mut self, bytes: &[u8]) -> bool {
        self.start.extend(bytes.iter().take(KEPT_BYTES_MAX - self.start.len()));
        let before = self.received_bytes;
        self.received_bytes += bytes.len();
        before / PROGRESS_BYTES < self.received_bytes / PROGRESS_BYTES
    }

    /// Returns whether the command is complete. The error names the limit that it exceeds.
    fn add(&mut self, part: RequestPart<'_>) -> Result<bool, Reply> {
        match (part, &mut self.args) {
            (RequestPart::End { is_last }, _) => return Ok(is_last),
            (RequestPart::Bytes(bytes), Some(args)) => args.extend(bytes),
            (RequestPart::Count(count), Some(args)) => {
                args.begin_command(count);
                (self.count, self.size) = (count, LENGTH_BYTES * count);
            }
            (RequestPart::Length(length), Some(_)) if length > STRING_BYTES_MAX => {
                return Err(Reply::Error(format!(
                    "ERR an argument may have at most {STRING_BYTES_MAX} bytes (proto-max-bulk-len)"
                )));
            }
            (RequestPart::Length(length), Some(_)) => {
                (self.next_length, self.size) = (Some(length), self.size + length);
            }
            _ => return Ok(false),
        }
        if self.size <= REQUEST_BYTES_MAX {
            return Ok(false);
        }
        Err(Reply::Error(format!(
            "ERR the command is larger than {REQUEST_BYTES_MAX} bytes, counting {LENGTH_BYTES} \
             more for each argument; split it"
        )))
    }
}
