//! Handlers of the commands that set, show or remove the times of fields.
//!
//! No handler asks whether the time of a field has passed: replicas would differ. The leader has it
//! removed or hidden first, by [`sweep`] (`docs/internals/field-expiry.md`).

use std::collections::BTreeSet;

use crate::command::FIELD_TIME_MS_MAX;
use crate::command::encoding::EncodedArgs;
use crate::command::error::CommandError;
use crate::command::flags::field_time::{ALL_NEW, ALL_OLD, KEEP, PERSIST, RELATIVE};
use crate::command::flags::{HIDES, ORDERED, TIMED, expire, ttl};
use crate::execute::collections::hash_rows;
use crate::execute::collections::hidden_fields::Visible;
use crate::execute::collections::shared::to_count;
use crate::execute::keys::Keys;
use crate::execute::stop::{CommandResult, Stop};
use crate::store::{Collection, Editor, Kind};
use crate::{EventName, Reply};

// What the replies say of a field.
const MISSING: i64 = -2;
const WITHOUT_TIME: i64 = -1;
const REFUSED: i64 = 0;
const CHANGED: i64 = 1;
const DELETED: i64 = 2;

/// The Unix time that the argument `time_ms` of a command with these flags stands for.
pub(in crate::execute) fn field_deadline(flags: u8, time_ms: i64, now_ms: u64) -> u64 {
    let from_ms = if flags & RELATIVE == 0 { 0 } else { now_ms };
    from_ms.saturating_add_signed(time_ms).min(FIELD_TIME_MS_MAX)
}

/// The time that a command gives to fields.
#[derive(Clone, Copy)]
struct Deadline {
    at_ms: u64,
    is_past: bool,
}

impl Deadline {
    fn of(keys: &Keys<'_>, flags: u8, time_ms: i64) -> Self {
        let now_ms = keys.now().wall();
        let at_ms = field_deadline(flags, time_ms, now_ms);
        Self { at_ms, is_past: at_ms <= now_ms }
    }

    const fn event(self) -> EventName {
        if self.is_past { EventName::HDel } else { EventName::HExpire }
    }

    /// Gives it to a field that exists.
    fn apply(self, rows: &mut Editor<'_>, field: &[u8]) -> i64 {
        if self.is_past {
            hash_rows::remove(rows, field);
            return DELETED;
        }
        hash_rows::set_time(rows, field, self.at_ms);
        CHANGED
    }

    fn apply_to_all<'a>(
        self,
        keys: &mut Keys<'_>,
        key: &[u8],
        fields: impl Iterator<Item = &'a [u8]>,
    ) -> Result<(), Stop> {
        keys.with_event(self.event()).edit(key, Kind::Hash, |rows| {
            for field in fields {
                if hash_rows::get(rows, field).is_some() {
                    self.apply(rows, field);
                }
            }
            Ok(())
        })
    }
}

pub(in crate::execute) fn expire(
    keys: &mut Keys<'_>,
    key: &[u8],
    flags: u8,
    time_ms: i64,
    fields: EncodedArgs<'_>,
) -> CommandResult {
    let (deadline, has) = (Deadline::of(keys, flags, time_ms), |flag| flags & flag != 0);
    edit_each(keys.with_event(deadline.event()), key, fields, |rows, field| {
        let is_refused = match rows.field_time(field) {
            None => has(expire::XX | expire::GT),
            Some((old_ms, _)) => {
                has(expire::NX)
                    || (has(expire::GT) && deadline.at_ms <= old_ms)
                    || (has(expire::LT) && deadline.at_ms >= old_ms)
            }
        };
        if is_refused { REFUSED } else { deadline.apply(rows, field) }
    })
}

pub(in crate::execute) fn persist(
    keys: &mut Keys<'_>,
    key: &[u8],
    fields: EncodedArgs<'_>,
) -> CommandResult {
    edit_each(keys, key, fields, |rows, field| match hash_rows::clear_time(rows, field) {
        true => CHANGED,
        false => WITHOUT_TIME,
    })
}

pub(in crate::execute) fn ttl(
    keys: &Keys<'_>,
    key: &[u8],
    flags: u8,
    fields: EncodedArgs<'_>,
) -> CommandResult {
    let (rows, budget) = (keys.collection(key, Kind::Hash)?, keys.budget());
    budget.check_elements(fields.len())?;
    let from_ms = if flags & ttl::ABSOLUTE == 0 { keys.now().wall() } else { 0 };
    let unit_ms = if flags & ttl::MILLIS == 0 { 1000 } else { 1 };
    let number = |field| match rows.field_time(field) {
        Some(_) if Visible::of(rows, budget).hides(field) => MISSING,
        // It may have come due since the command arrived.
        Some((at_ms, _)) => at_ms.saturating_sub(from_ms).max(1).div_ceil(unit_ms).cast_signed(),
        None => hash_rows::get(rows, field).map_or(MISSING, |_| WITHOUT_TIME),
    };
    let numbers = fields.map(|field| budget.element(Reply::Integer(number(field))));
    Ok(Reply::Array(numbers.collect::<Result<_, _>>()?))
}

pub(in crate::execute) fn get_del(
    keys: &mut Keys<'_>,
    key: &[u8],
    fields: EncodedArgs<'_>,
) -> CommandResult {
    let reply = values(keys, key, fields.clone(), true)?;
    Deadline { at_ms: 0, is_past: true }.apply_to_all(keys, key, fields)?;
    Ok(reply)
}

pub(in crate::execute) fn get_ex(
    keys: &mut Keys<'_>,
    key: &[u8],
    flags: u8,
    time_ms: i64,
    fields: EncodedArgs<'_>,
) -> CommandResult {
    let deadline = (flags & TIMED != 0).then(|| Deadline::of(keys, flags, time_ms));
    let reply = values(keys, key, fields.clone(), deadline.is_some_and(|it| it.is_past))?;
    if let Some(deadline) = deadline {
        deadline.apply_to_all(keys, key, fields)?;
    } else if flags & PERSIST != 0 {
        keys.with_event(EventName::HPersist).edit(key, Kind::Hash, |rows| {
            fields.for_each(|field| _ = hash_rows::clear_time(rows, field));
            Ok(())
        })?;
    }
    Ok(reply)
}

pub(in crate::execute) fn set_ex(
    keys: &mut Keys<'_>,
    key: &[u8],
    flags: u8,
    time_ms: i64,
    mut pairs: EncodedArgs<'_>,
) -> CommandResult {
    let (rows, fields) = (keys.collection(key, Kind::Hash)?, pairs.clone().step_by(2));
    keys.budget().change(fields.len())?;
    let refusing = |field| if hash_rows::get(rows, field).is_some() { ALL_NEW } else { ALL_OLD };
    if flags & (ALL_NEW | ALL_OLD) != 0 && fields.clone().any(|it| flags & refusing(it) != 0) {
        return Ok(Reply::Integer(0));
    }
    keys.edit(key, Kind::Hash, |rows| {
        if flags & (KEEP | TIMED) == 0 {
            hash_rows::clear_times(rows, fields.clone());
        }
        let pairs = std::iter::from_fn(|| pairs.next().zip(pairs.next()));
        hash_rows::set_all(rows, pairs, flags & ORDERED);
        Ok(())
    })?;
    if flags & TIMED != 0 {
        Deadline::of(keys, flags, time_ms).apply_to_all(keys, key, fields)?;
    }
    Ok(Reply::Integer(1))
}

/// Removes up to `count` fields whose time is not after `time_ms`. A hash that has no others counts
/// as one.
pub(in crate::execute) fn sweep(
    keys: &mut Keys<'_>,
    flags: u8,
    time_ms: i64,
    count: i64,
    hashes: EncodedArgs<'_>,
) -> CommandResult {
    let (time_ms, mut room) = (time_ms.cast_unsigned(), to_count(count));
    for key in hashes {
        let rows = keys.entry(key)?.and_then(|it| it.rows());
        if rows.is_some_and(Collection::has_field_times) {
            let removed = keys.edit(key, Kind::Hash, |rows| {
                let removed = hash_rows::remove_due(rows, time_ms, room);
                // One version of a hash must always show the same fields.
                if flags & HIDES != 0 && rows.is_changed() {
                    rows.hide_until(time_ms.max(rows.hidden_until()));
                }
                Ok(removed)
            })?;
            keys.budget().note_changes(removed);
            room = room.saturating_sub(removed);
        }
    }
    Ok(Reply::OK)
}

/// Replies with the number that `edit` returns for each field that exists.
fn edit_each(
    keys: &mut Keys<'_>,
    key: &[u8],
    fields: EncodedArgs<'_>,
    edit: impl Fn(&mut Editor<'_>, &[u8]) -> i64,
) -> CommandResult {
    let budget = keys.budget();
    keys.edit(key, Kind::Hash, |rows| {
        budget.change(fields.len())?;
        let number = |field| match hash_rows::get(rows, field) {
            Some(_) => Reply::Integer(edit(rows, field)),
            None => Reply::Integer(MISSING),
        };
        Ok(Reply::Array(fields.map(number).collect()))
    })
}

/// The values of fields that are about to be changed. If they `are_removed`, one that is named
/// again is gone.
fn values(
    keys: &Keys<'_>,
    key: &[u8],
    fields: EncodedArgs<'_>,
    are_removed: bool,
) -> CommandResult {
    let (rows, budget) = (keys.collection(key, Kind::Hash)?, keys.budget());
    budget.change(fields.len())?;
    let (may_repeat, mut seen) = (are_removed && fields.len() > 1, BTreeSet::new());
    let value = |field| match hash_rows::get(rows, field) {
        Some(value) if !may_repeat || seen.insert(field) => budget.bulk(value),
        _ => budget.element(Reply::Null),
    };
    Ok(Reply::Array(fields.map(value).collect::<Result<_, CommandError>>()?))
}
