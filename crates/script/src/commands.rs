//! The functions of the library `redis` that reach the host.

use coracle_engine::Reply;
use coracle_engine::command::{
    COMMAND_BYTES_MAX, REQUEST_BYTES_MAX, ReplyShape, format_double, lookup,
};
use smallvec::SmallVec;

use crate::bridge::{Native, Stack, Value};
use crate::budget::Budget;
use crate::convert::{TEXT_BYTES_MAX, push_reply};
use crate::error::{Error, Result};
use crate::interpreter::{Host, LOG_LINES_MAX, LogLevel};
use crate::run::Run;
use crate::values::{Digits, integer};

/// Up to this magnitude, Redis writes an integer with all its digits.
const PLAIN_INTEGER_MAX: u64 = 1 << 62;

/// Most commands have no more arguments, and need no allocation for the list of them.
const INLINE_ARGS: usize = 16;

/// The arguments of a command that are numbers, each with its index.
type Numbers = SmallVec<[(usize, NumberText); 4]>;

pub(crate) const FUNCTIONS: &[(&str, Native)] = &[
    ("call", |stack, run| ask(stack, run, execute).and_then(raise_if)),
    ("pcall", |stack, run| ask(stack, run, execute).map(drop)),
    ("allows", |stack, run| {
        ask(stack, run, |host, args, _| Reply::Integer(host.allows(args).into())).and_then(raise_if)
    }),
    ("is_command", |stack, _| stack.push_boolean(lookup(&stack.text_arg(1)?).is_some())),
    ("log", log),
];

/// Pushes what `answer` says to the command in the arguments. Returns whether that is an error.
fn ask(
    stack: &mut Stack<'_>,
    run: &Run<'_>,
    answer: impl FnOnce(&mut dyn Host, &[&[u8]], bool) -> Reply,
) -> Result<bool> {
    run.budget.check()?;
    let (host, is_resp3) = (&mut **run.host.borrow_mut(), run.is_resp3.get());
    let (mut few, mut many, mut numbers) = ([&[][..]; INLINE_ARGS], Vec::new(), Numbers::new());
    let args = few.get_mut(..stack.arg_count()).unwrap_or_else(|| {
        many.resize(stack.arg_count(), &[][..]);
        &mut many
    });
    let reply = match read_command(stack, run.budget, args, &mut numbers)? {
        None => answer(host, args, is_resp3),
        Some(refusal) => Reply::error(refusal),
    };
    if host.is_refused() {
        return Err(run.budget.end_for_host());
    }
    run.budget.set_patience(host.patience());
    // The arguments may have taken all places of the frame.
    stack.clear();
    push_reply(stack, run, &reply)?;
    Ok(matches!(reply, Reply::Error(_)))
}

fn raise_if(is_error: bool) -> Result<()> {
    if is_error { Err(Error::on_stack()) } else { Ok(()) }
}

fn execute(host: &mut dyn Host, args: &[&[u8]], is_resp3: bool) -> Reply {
    let reply = host.call(args);
    let is_nested = !is_resp3 && matches!(reply, Reply::Array(_) | Reply::Map(_));
    match is_nested.then(|| lookup(args[0])).flatten() {
        Some(spec) => ReplyShape::of(spec, args).flatten(reply),
        None => reply,
    }
}

/// Fills `args`, which borrow from Lua and from `numbers`. Returns why they are no command, if so.
#[inline]
fn read_command<'a>(
    stack: &'a Stack<'_>,
    budget: &Budget,
    args: &mut [&'a [u8]],
    numbers: &'a mut Numbers,
) -> Result<Option<&'static str>> {
    if args.is_empty() {
        return Ok(Some("ERR Please specify at least one argument for this redis lib call"));
    }
    let mut bytes = 0;
    for (index, arg) in args.iter_mut().enumerate() {
        match stack.arg(index + 1) {
            Value::String(text) => (*arg, bytes) = (text, bytes + text.len()),
            Value::Number(number) => {
                let text = NumberText::of(number);
                bytes += text.bytes().len();
                numbers.push((index, text));
            }
            _ => {
                return Ok(Some("ERR Lua redis lib command arguments must be strings or integers"));
            }
        }
        if bytes > COMMAND_BYTES_MAX {
            check_large_command(bytes, budget)?;
        }
    }
    for (index, text) in numbers {
        args[*index] = text.bytes();
    }
    Ok(None)
}

#[cold]
fn check_large_command(bytes: usize, budget: &Budget) -> Result<()> {
    const { assert!(COMMAND_BYTES_MAX <= REQUEST_BYTES_MAX) };
    if bytes > REQUEST_BYTES_MAX {
        return Err(budget.refuse(format!("the command is larger than {REQUEST_BYTES_MAX} bytes")));
    }
    // One string can be many arguments, and the host copies each.
    budget.check_size(bytes - COMMAND_BYTES_MAX)
}

/// A number as an argument of a command. Lua's own conversion keeps only 14 digits.
enum NumberText {
    Integer(Digits),
    Other(String),
}

impl NumberText {
    #[inline]
    fn of(number: f64) -> Self {
        // For -0 and -NaN, Redis formats an argument differently from a double in a reply.
        match integer(number).filter(|integer| integer.unsigned_abs() <= PLAIN_INTEGER_MAX) {
            Some(integer) => Self::Integer(Digits::of(integer)),
            None if number.is_nan() && number.is_sign_negative() => Self::Other("-nan".to_owned()),
            None => Self::Other(format_double(number)),
        }
    }

    fn bytes(&self) -> &[u8] {
        match self {
            Self::Integer(digits) => digits.bytes(),
            Self::Other(text) => text.as_bytes(),
        }
    }
}

/// `redis.log`, with a valid level.
fn log(stack: &mut Stack<'_>, run: &Run<'_>) -> Result<()> {
    run.budget.check()?;
    run.log_lines.update(|lines| lines + 1);
    if run.log_lines.get() > LOG_LINES_MAX {
        return Ok(());
    }
    let mut line = Vec::new();
    for position in 2..=stack.arg_count() {
        if line.len() < TEXT_BYTES_MAX
            && let Some(text) = stack.to_text(stack.arg(position))?
        {
            line.extend_from_slice(&text);
            line.push(b' ');
        }
    }
    line.pop();
    line.truncate(TEXT_BYTES_MAX);
    let level = match stack.number_arg(1)? as u8 {
        0 | 1 => LogLevel::Debug,
        2 => LogLevel::Notice,
        _ => LogLevel::Warning,
    };
    run.host.borrow_mut().log(level, &String::from_utf8_lossy(&line));
    Ok(())
}
