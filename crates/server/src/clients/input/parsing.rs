//! Takes commands off the input of a connection, for as long as it may take any.

use std::ops::Range;

use coracle_net::resp::{Limits, Parsed, ProtocolError, RequestParser};

use super::parser_limits;
use crate::clients::commands::dispatch;
use crate::clients::connection::Connection;
use crate::clients::context::Context;
use crate::clients::large;
use crate::clients::memory::budget::ClientMemory;

/// Commands with at most this many arguments need no allocation for their argument list.
const ARGS_INLINE: usize = 8;

/// Takes the commands that `connection.input` holds. Those of its next segment have to wait for the
/// next turn.
pub(super) fn take_buffered(
    connection: &mut Connection,
    ranges: &mut Vec<Range<usize>>,
    memory: &mut ClientMemory,
    context: &mut Context<'_>,
) {
    let mut input = std::mem::take(&mut connection.input.buffer);
    let consumed = take_commands(connection, input.rest(), ranges, memory, context);
    input.consume(consumed);
    if !connection.input.is_paused && !connection.life.is_closing() {
        connection.input.is_paused = input.advance();
    }
    connection.input.buffer = input;
}

/// Goes on with the waiting command of a connection and its buffered input, as far as they may.
/// Returns whether the next turn can take more.
#[inline]
pub(crate) fn take_waiting(
    connection: &mut Connection,
    ranges: &mut Vec<Range<usize>>,
    memory: &mut ClientMemory,
    context: &mut Context<'_>,
) -> bool {
    let may_resume = |connection: &Connection, memory: &ClientMemory, context: &Context<'_>| {
        connection.input.is_paused && connection.may_resume(memory.unread_limit(), context.core)
    };
    // The rest of a refused command may never come.
    if connection.timeouts.is_stalled() || connection.life.is_half_closed() {
        large::input::send_refusal(connection);
    }
    dispatch::resume(connection, memory, context);
    large::input::update_claim(connection, context);
    if !may_resume(connection, memory, context) {
        return false;
    }
    connection.input.is_paused = false;
    take_buffered(connection, ranges, memory, context);
    dispatch::resume(connection, memory, context);
    large::input::update_claim(connection, context);
    may_resume(connection, memory, context)
}

/// Takes commands off the front of `input` until it ends or the connection is full; returns how
/// many bytes they took.
pub(super) fn take_commands(
    connection: &mut Connection,
    input: &[u8],
    ranges: &mut Vec<Range<usize>>,
    memory: &mut ClientMemory,
    context: &mut Context<'_>,
) -> usize {
    if connection.life.has_overflow() {
        return count_refused(connection, input, ranges, memory, context);
    }
    let mut taken = 0;
    while taken < input.len() && !connection.life.is_closing() {
        if connection.is_full(memory.unread_limit(), context.core) {
            connection.input.is_paused = true;
            break;
        }
        let rest = &input[taken..];
        if connection.large.is_arriving() {
            taken += take_large(connection, rest, memory, context);
            if connection.large.is_arriving() && !connection.large.is_waiting() {
                connection.input.missing_bytes = 1;
                break;
            }
            continue;
        }
        ranges.clear();
        connection.input.command_at = connection.input.parsed_until + taken as u64;
        let consumed = match parse(connection, rest, ranges) {
            Ok(Some(Parsed::Complete { consumed })) => {
                connection.calls.begin(&rest[..consumed]);
                with_args(rest, ranges, |args| dispatch::take(connection, args, memory, context));
                consumed
            }
            Ok(Some(Parsed::Quoted { consumed, args })) => {
                let args: Vec<&[u8]> = args.iter().map(Vec::as_slice).collect();
                connection.calls.begin(&rest[..consumed]);
                dispatch::take(connection, &args, memory, context);
                consumed
            }
            Ok(Some(Parsed::Empty { consumed })) => consumed,
            Ok(Some(Parsed::Incomplete { needed_bytes })) => {
                connection.input.missing_bytes = needed_bytes;
                break;
            }
            Ok(None) => 0,
            Err(error) => {
                connection.answer(error.reply());
                connection.refuse();
                0
            }
        };
        connection.timeouts.note_progress();
        taken += consumed;
    }
    connection.input.parsed_until += taken as u64;
    taken
}

/// As [`take_commands`] after an overflow, when commands are only counted.
#[cold]
fn count_refused(
    connection: &mut Connection,
    input: &[u8],
    ranges: &mut Vec<Range<usize>>,
    memory: &mut ClientMemory,
    context: &mut Context<'_>,
) -> usize {
    let (mut taken, mut count) = (0, 0);
    while taken < input.len() && !connection.life.is_closing() {
        if connection.large.is_arriving() {
            taken += take_large(connection, &input[taken..], memory, context);
            if connection.large.is_arriving() {
                connection.input.missing_bytes = 1;
                break;
            }
            continue;
        }
        ranges.clear();
        match parse(connection, &input[taken..], ranges) {
            Ok(Some(Parsed::Complete { consumed } | Parsed::Quoted { consumed, .. })) => {
                (taken, count) = (taken + consumed, count + 1);
            }
            Ok(Some(Parsed::Empty { consumed })) => taken += consumed,
            Ok(Some(Parsed::Incomplete { needed_bytes })) => {
                connection.input.missing_bytes = needed_bytes;
                break;
            }
            Ok(None) => {}
            Err(_) => connection.refuse(),
        }
    }
    connection.life.overflow(count);
    taken
}

/// Finds the next command at the start of `input`. `None` if a large one begins there.
#[inline(always)]
fn parse(
    connection: &mut Connection,
    input: &[u8],
    args: &mut Vec<Range<usize>>,
) -> Result<Option<Parsed>, ProtocolError> {
    use ProtocolError::{CommandTooLarge, InvalidBulkLength, InvalidMultibulkLength};
    match connection.input.parser.parse(input, args) {
        Err(InvalidMultibulkLength | InvalidBulkLength | CommandTooLarge { .. })
            if connection.state.user.is_authenticated() =>
        {
            if input.starts_with(b"*") {
                connection.large.begin();
                return Ok(None);
            }
            // The length of its line bounds an inline command.
            reset_parser(connection);
            RequestParser::new(Limits::DEFAULT).parse(input, args).map(Some)
        }
        parsed => parsed.map(Some),
    }
}

/// Prepares for the command behind one that has exceeded the limits of the parser.
fn reset_parser(connection: &mut Connection) {
    let limits = parser_limits(&connection.state, &connection.limits);
    connection.input.parser = RequestParser::new(limits);
}

/// Calls `then` with the arguments as slices.
fn with_args<T>(input: &[u8], ranges: &[Range<usize>], then: impl FnOnce(&[&[u8]]) -> T) -> T {
    let mut inline = [&[][..]; ARGS_INLINE];
    if ranges.len() <= ARGS_INLINE {
        for (slot, range) in inline.iter_mut().zip(ranges) {
            *slot = &input[range.clone()];
        }
        then(&inline[..ranges.len()])
    } else {
        let args: Vec<&[u8]> = ranges.iter().map(|range| &input[range.clone()]).collect();
        then(&args)
    }
}

/// Takes bytes of an arriving large command off the front of `input`; returns how many they are.
#[cold]
fn take_large(
    connection: &mut Connection,
    input: &[u8],
    memory: &mut ClientMemory,
    context: &mut Context<'_>,
) -> usize {
    let (taken, complete) = large::input::take(connection, input, context);
    if !connection.large.is_arriving() {
        reset_parser(connection);
    }
    if let Some((args, count)) = complete {
        dispatch::take_large(connection, args, count, memory, context);
    }
    taken
}
