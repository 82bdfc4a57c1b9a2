//! Calls the handler that the command table names for an operation.

use crate::Reply;
use crate::command::encoding::{CommandView, Op};
use crate::command::error::CommandError;
use crate::command::field::Fields;
use crate::command::properties::{Access, Cost, Properties, Role};
use crate::command::table::with_handlers;
use crate::execute::collections::{
    geo, hash, hash_expiry, hash_holds, hyperloglog, list, restore, set, set_algebra, sort,
    sorted_set, stream,
};
use crate::execute::keys::{Items, Keys};
use crate::execute::log_command::LogCommand;
use crate::execute::operands::{Expiry, Operands};
use crate::execute::stop::{CommandResult, ReadBlocked, Stop};
use crate::execute::values::Values;
use crate::execute::work_budget::WorkBudget;
use crate::execute::{bitmap, conditional, generic, holds, lcs, string};
use crate::store::{Bucket, LogClock};

/// Executes a read. `clocks` are the log clock and the time of the read.
#[inline]
pub(super) fn read(
    items: Items<'_>,
    values: &mut Values<'_>,
    view: &CommandView<'_>,
    clocks: (LogClock, LogClock),
    budget: &WorkBudget,
) -> Result<Reply, ReadBlocked> {
    let keys = Keys::for_read(items, values, view, clocks, budget);
    let result = call_read(&keys, view);
    // `WATCH` is no read in Redis.
    if view.op != Op::Version {
        let lookups = keys.lookups();
        values.lookups += lookups;
    }
    match result {
        Ok(reply) | Err(Stop::Reply(reply)) => Ok(reply),
        Err(Stop::Limit(reply)) => {
            values.has_met_limit = true;
            Ok(budget.note_limit(reply))
        }
        Err(Stop::Blocked(blocked)) => Err(blocked),
    }
}

/// Applies a write to a bucket. The values that it needs are in memory.
#[inline(always)]
pub(super) fn apply(
    bucket: &mut Bucket,
    values: &mut Values<'_>,
    command: &LogCommand<'_>,
    budget: &WorkBudget,
) -> Reply {
    bucket.sweep_some(command.clock, &mut values.events);
    bucket.remove_expired(&command.view, command.clock, &mut values.events);
    match command.view.op.properties() {
        Properties { access: Access::Read, .. } => Reply::error("ERR a read stands in the log"),
        _ if command.view.has_hold_tag() => apply_held(bucket, values, command, budget),
        Properties { on: Role::Shard, .. } => write(Items::Bucket(bucket), values, command, budget),
        _ => Reply::error("ERR not a command on one bucket"),
    }
}

#[inline(never)]
fn apply_held(
    bucket: &mut Bucket,
    values: &mut Values<'_>,
    command: &LogCommand<'_>,
    budget: &WorkBudget,
) -> Reply {
    holds::pop(bucket, &command.view, |bucket| {
        write(Items::Bucket(bucket), values, command, budget)
    })
}

/// Executes a write, see [`Keys::for_write`].
#[inline(always)]
pub(super) fn write(
    items: Items<'_>,
    values: &mut Values<'_>,
    command: &LogCommand<'_>,
    budget: &WorkBudget,
) -> Reply {
    match call_write(&mut Keys::for_write(items, values, command, budget), &command.view) {
        Ok(reply) | Err(Stop::Reply(reply)) => reply,
        Err(Stop::Limit(reply)) => {
            values.has_met_limit = true;
            budget.note_limit(reply)
        }
        Err(Stop::Blocked(blocked)) => unreachable!("a write is blocked: {blocked:?}"),
    }
}

/// Counts the strings that a part of a transaction or script goes through, before it is executed.
pub(super) fn count_strings(
    items: &Items<'_>,
    clock: LogClock,
    view: &CommandView<'_>,
    budget: &WorkBudget,
) -> Result<(), CommandError> {
    let lengths =
        view.keys().map(|key| items.get(view, key, clock).map_or(0, |it| it.value().len()));
    match view.op.properties().cost {
        Cost::Constant | Cost::Heavy => Ok(()),
        Cost::Linear => budget.scan_strings(lengths.sum()),
        Cost::Quadratic => {
            budget.scan_strings(lengths.fold(1, usize::saturating_mul).min(lcs::PAIRS_MAX))
        }
    }
}

/// The next argument of a handler, by its kind in the table.
macro_rules! operand {
    (Key, $view:ident, $operands:ident) => {
        $operands.bytes()
    };
    (Bytes, $view:ident, $operands:ident) => {
        $operands.bytes()
    };
    (Value, $view:ident, $operands:ident) => {
        $operands.value()
    };
    (Integer, $view:ident, $operands:ident) => {
        $operands.integer()
    };
    (Keys, $view:ident, $operands:ident) => {
        $operands.rest()
    };
    (List, $view:ident, $operands:ident) => {
        $operands.rest()
    };
    (Rest, $view:ident, $operands:ident) => {
        $operands.rest()
    };
    (Pairs, $view:ident, $operands:ident) => {
        $operands.pairs()
    };
    (Fields, $view:ident, $operands:ident) => {
        Fields::of($operands.bytes())
    };
    (Flags, $view:ident, $operands:ident) => {
        $view.flags
    };
    (Expiry, $view:ident, $operands:ident) => {
        Expiry::of($view)
    };
}

/// Returns the result of a handler, if its access is the wanted one.
macro_rules! call {
    (Read Write $($rest:tt)*) => { () };
    (Write Read $($rest:tt)*) => { () };
    (
        $wanted:ident $access:ident $module:ident::$handler:ident
        [($($name:ident: $kind:ident),*) $($declared:tt)?] $keys:ident $view:ident $operands:ident
    ) => {
        return $module::$handler($keys $(, operand!($kind, $view, $operands))*)
    };
}

macro_rules! dispatch {
    ($( $op:ident $access:ident $module:ident::$handler:ident $args:tt, )*) => {
        #[inline]
        fn call_read(keys: &Keys<'_>, view: &CommandView<'_>) -> CommandResult {
            let mut operands = Operands::of(view);
            match view.op {
                $( Op::$op => call!(Read $access $module::$handler $args keys view operands), )*
                _ => (),
            }
            Ok(Reply::error("ERR not a read"))
        }

        #[inline]
        fn call_write(keys: &mut Keys<'_>, view: &CommandView<'_>) -> CommandResult {
            let mut operands = Operands::of(view);
            match view.op {
                $( Op::$op => call!(Write $access $module::$handler $args keys view operands), )*
                _ => (),
            }
            Ok(Reply::error("ERR not a write"))
        }
    };
}
with_handlers!(dispatch);
