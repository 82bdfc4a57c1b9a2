//! Receives commands that are too large for the input buffer, and claims the node's memory for them
//! and for large transactions.
//!
//! Not here: what happens to such a command once it is complete (`large_commands`).

use std::time::Instant;

use coracle_engine::Reply;
use coracle_engine::command::{REQUEST_BYTES_MAX, STRING_BYTES_MAX};
use coracle_net::resp::{ProtocolError, RequestPart, RequestStream};

use super::connection::Connection;
use super::context::Context;
use super::dispatch::refuse;
use super::large_commands::{self, Decoding};
use super::memory::ClientMemory;
use super::meter::KEPT_BYTES_MAX;
use super::packed::Packed;
use crate::memory::Claim;

/// What an argument adds to the size of a command, beside its bytes.
const LENGTH_BYTES: usize = 4;
/// Memory that it takes beside that, while the command is decoded.
pub(super) const ARGUMENT_BYTES: usize = 16;
/// So many bytes extend the deadline of a command, as a complete command does.
const PROGRESS_BYTES: usize = 16 << 20;

/// The large command or transaction of a connection, from its first bytes to its reply.
#[derive(Default)]
pub(super) struct Large {
    incoming: Option<Box<Incoming>>,
    pub(super) decoding: Option<Box<Decoding>>,
    /// The memory of the command. An open transaction counts its own.
    pub(super) bytes: usize,
    claim: Option<Claim>,
    /// The claim is too small, so nothing is received or taken.
    is_waiting: bool,
}

/// A command that is arriving.
#[derive(Default)]
struct Incoming {
    stream: RequestStream,
    /// `None` once it is refused: the rest is dropped.
    args: Option<Packed>,
    count: usize,
    /// Its size so far, as the limit counts it.
    size: usize,
    /// The length of an argument that has no room yet.
    next_length: Option<usize>,
    received_bytes: usize,
    /// Its first bytes, for the slow log.
    start: Vec<u8>,
}

impl Large {
    pub(super) const fn is_arriving(&self) -> bool {
        self.incoming.is_some()
    }

    pub(super) const fn is_waiting(&self) -> bool {
        self.is_waiting
    }

    /// The memory that the node has granted, apart from the budget of the core.
    pub(super) fn claimed_bytes(&self) -> usize {
        self.claim.as_ref().map_or(0, Claim::bytes)
    }

    /// Whether other connections wait until this one is done.
    pub(super) fn holds_up_others(&self) -> bool {
        self.claim.as_ref().is_some_and(Claim::holds_up_others)
    }

    /// Prepares for a command that has exceeded the limits of the ordinary parser. It is read
    /// again from its first byte.
    #[cold]
    pub(super) fn begin(&mut self) {
        self.incoming =
            Some(Box::new(Incoming { args: Some(Packed::default()), ..<_>::default() }));
        self.bytes = 0;
    }
}

/// Takes bytes of the arriving command off the front of `input`, and goes on with the command if it
/// is complete. Returns how many they are.
#[cold]
pub(super) fn take(
    connection: &mut Connection,
    input: &[u8],
    memory: &mut ClientMemory,
    context: &mut Context<'_>,
) -> usize {
    let mut taken = 0;
    loop {
        if !prepare_argument(connection, context) {
            return taken;
        }
        let incoming = connection.large.incoming.as_mut().expect("a command is arriving");
        let (part, consumed) = match incoming.stream.parse(&input[taken..]) {
            Ok(Some(parsed)) => parsed,
            Ok(None) => return taken,
            Err(error) => {
                break_off(connection, &error);
                return taken;
            }
        };
        connection.timeouts.progressed |= incoming.note(&input[taken..taken + consumed]);
        taken += consumed;
        match incoming.add(part) {
            Err(refusal) => drop_command(connection, refusal),
            Ok(false) => {}
            Ok(true) => break,
        }
    }
    let incoming = connection.large.incoming.take().expect("a command is arriving");
    connection.reset_parser();
    if let Some(args) = incoming.args {
        connection.calls.begin(&incoming.start);
        large_commands::begin(connection, args, incoming.count, memory, context);
    }
    taken
}

/// Makes room for the next argument, or refuses the command. Returns false if it has to wait.
fn prepare_argument(connection: &mut Connection, context: &Context<'_>) -> bool {
    if let Some(overflow) = &mut connection.overflow
        && let Some(incoming) = &mut connection.large.incoming
    {
        overflow.owed += usize::from(incoming.args.take().is_some());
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
#[inline]
pub(super) fn update_claim(connection: &mut Connection, context: &Context<'_>) {
    let has_exclusive = connection.has_exclusive();
    let (large, limits) = (&mut connection.large, &connection.limits);
    if large.incoming.is_none() && large.decoding.is_none() && !has_exclusive {
        large.bytes = 0;
    }
    let next = large.incoming.as_ref().and_then(|it| it.next_length).unwrap_or(0);
    let bytes = large.bytes + next + connection.state.transaction.bytes();
    large.is_waiting = false;
    if bytes <= limits.large_bytes {
        large.claim = None;
    } else if bytes > large.claimed_bytes() && !has_exclusive && large.decoding.is_none() {
        let claims = context.shared.memory().claims();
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

/// Answers the arriving command at once, and drops the rest of it.
fn drop_command(connection: &mut Connection, refusal: Reply) {
    let incoming = connection.large.incoming.as_mut().expect("a command is arriving");
    (incoming.args, incoming.next_length, connection.large.bytes) = (None, None, 0);
    match &mut connection.overflow {
        Some(overflow) => overflow.owed += 1,
        None => {
            connection.calls.begin(&incoming.start);
            refuse(connection, refusal);
        }
    }
}

fn break_off(connection: &mut Connection, error: &ProtocolError) {
    (connection.large.incoming, connection.large.bytes) = (None, 0);
    if connection.overflow.is_none() {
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
