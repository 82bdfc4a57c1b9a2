//! Handlers of the commands on hashes. A row is a field with its value as the payload.

use std::borrow::Cow;

use crate::Reply;
use crate::command::decimal::{DECIMAL_BYTES_MAX, Decimal, is_number_in_redis, sum_out_of_range};
use crate::command::encoding::EncodedArgs;
use crate::command::error::CommandError;
use crate::command::flags::hash::{FIELDS, NO_VALUES, NX, OK, VALUES};
use crate::command::flags::random::WITH_VALUES;
use crate::command::parse_integer;
use crate::execute::collections::hash_rows;
use crate::execute::collections::hidden_fields::Visible;
use crate::execute::collections::shared::{FieldRows, Scan, picks_reply, random_ranks};
use crate::execute::keys::Keys;
use crate::execute::stop::{CommandResult, Stop};
use crate::planted::{Bug, planted};
use crate::store::Kind;

const ROWS: FieldRows = FieldRows::UNTAGGED;

pub(in crate::execute) fn set(
    keys: &mut Keys<'_>,
    key: &[u8],
    flags: u8,
    mut pairs: EncodedArgs<'_>,
) -> CommandResult {
    let budget = keys.budget();
    let added = keys.edit(key, Kind::Hash, |rows| {
        budget.change(pairs.len() / 2)?;
        let before = rows.field_count();
        if flags & NX == 0 && !planted(Bug::HsetKeepsTime) {
            hash_rows::clear_times(rows, pairs.clone().step_by(2));
        }
        hash_rows::set_all(rows, std::iter::from_fn(|| pairs.next().zip(pairs.next())), flags);
        Ok(rows.field_count() - before)
    })?;
    Ok(if flags & OK != 0 { Reply::OK } else { Reply::count(added) })
}

pub(in crate::execute) fn del(
    keys: &mut Keys<'_>,
    key: &[u8],
    fields: EncodedArgs<'_>,
) -> CommandResult {
    let budget = keys.budget();
    keys.edit(key, Kind::Hash, |rows| {
        budget.change(fields.len())?;
        let before = rows.field_count();
        for field in fields {
            hash_rows::remove(rows, field);
        }
        Ok(Reply::count(before - rows.field_count()))
    })
}

pub(in crate::execute) fn incr_by(
    keys: &mut Keys<'_>,
    key: &[u8],
    field: &[u8],
    increment: i64,
    flags: u8,
) -> CommandResult {
    update(keys, key, field, flags, |old| {
        let old = old.map_or(Some(0), parse_integer);
        let old = old.ok_or_else(|| CommandError::other("hash value is not an integer"))?;
        let sum = old.checked_add(increment).ok_or(CommandError::Overflow)?;
        Ok((sum.to_string(), Reply::Integer(sum)))
    })
}

pub(in crate::execute) fn incr_by_float(
    keys: &mut Keys<'_>,
    key: &[u8],
    field: &[u8],
    increment: &[u8],
    flags: u8,
) -> CommandResult {
    let parse =
        |text: &[u8]| Decimal::parse_rounded(text.get(..DECIMAL_BYTES_MAX).map_or(text, |_| b""));
    update(keys, key, field, flags, |old| {
        let old = old.map_or(Some(Decimal::ZERO), parse).ok_or_else(|| {
            let error = CommandError::other("hash value is not a float");
            error.limit_if(old.is_some_and(is_number_in_redis))
        })?;
        let increment = parse(increment).ok_or(CommandError::NotAFloat)?;
        let text = old.add(increment).ok_or_else(sum_out_of_range)?.to_text();
        Ok((text.clone(), Reply::Bulk(text.into_bytes())))
    })
}

/// Gives a field the value that `compute` makes of its old one, and returns the reply of that.
fn update(
    keys: &mut Keys<'_>,
    key: &[u8],
    field: &[u8],
    flags: u8,
    compute: impl FnOnce(Option<&[u8]>) -> Result<(String, Reply), CommandError>,
) -> CommandResult {
    let budget = keys.budget();
    keys.edit(key, Kind::Hash, |rows| {
        budget.change(1)?;
        let mut result = Ok(Reply::Null);
        hash_rows::update(rows, field, flags, |old| {
            let (value, reply) = compute(old).map_err(|error| result = Err(error)).ok()?;
            result = Ok(reply);
            Some(value)
        });
        if planted(Bug::IncrementDropsTime) && result.is_ok() {
            hash_rows::clear_time(rows, field);
        }
        result
    })
}

pub(in crate::execute) fn get(keys: &Keys<'_>, key: &[u8], field: &[u8]) -> CommandResult {
    Ok(value(keys, key, field)?.map_or(Ok(Reply::Null), |value| keys.budget().bulk(value))?)
}

pub(in crate::execute) fn get_many(
    keys: &Keys<'_>,
    key: &[u8],
    fields: EncodedArgs<'_>,
) -> CommandResult {
    let (hash, budget) = (visible(keys, key)?, keys.budget());
    budget.check_elements(fields.len())?;
    let reply = |field| match hash.get(field) {
        Some(value) => budget.bulk(value),
        None => budget.element(Reply::Null),
    };
    Ok(Reply::Array(fields.map(reply).collect::<Result<_, _>>()?))
}

pub(in crate::execute) fn get_all(keys: &Keys<'_>, key: &[u8], flags: u8) -> CommandResult {
    let (rows, budget) = (visible(keys, key)?.whole(keys.budget())?, keys.budget());
    let count = rows.field_count();
    budget.check_elements(count)?;
    let pairs = rows.range(0..count).map(|row| ROWS.split(row));
    Ok(match flags {
        FIELDS => Reply::Array(pairs.map(|it| budget.bulk(it.0)).collect::<Result<_, _>>()?),
        VALUES => Reply::Array(pairs.map(|it| budget.bulk(it.1)).collect::<Result<_, _>>()?),
        _ => {
            let both = |(field, value)| Ok((budget.bulk(field)?, budget.bulk(value)?));
            Reply::Map(pairs.map(both).collect::<Result<_, CommandError>>()?)
        }
    })
}

pub(in crate::execute) fn len(keys: &Keys<'_>, key: &[u8]) -> CommandResult {
    Ok(Reply::count(visible(keys, key)?.count()))
}

pub(in crate::execute) fn exists(keys: &Keys<'_>, key: &[u8], field: &[u8]) -> CommandResult {
    Ok(Reply::Integer(value(keys, key, field)?.is_some().into()))
}

pub(in crate::execute) fn value_len(keys: &Keys<'_>, key: &[u8], field: &[u8]) -> CommandResult {
    Ok(Reply::count(value(keys, key, field)?.map_or(0, <[u8]>::len)))
}

pub(in crate::execute) fn random(
    keys: &Keys<'_>,
    key: &[u8],
    count: i64,
    flags: u8,
) -> CommandResult {
    let (hash, budget) = (visible(keys, key)?, keys.budget());
    let (rows, ranks) = match hash.hides_any().then(|| hash.draw(count, budget)).flatten() {
        Some(ranks) => (Cow::Borrowed(hash.rows), ranks),
        None => (hash.whole(budget)?, random_ranks(hash.count(), count, budget)?),
    };
    let element = |rank| match ROWS.split(rows.row(rank)) {
        (field, value) if flags & WITH_VALUES != 0 => {
            budget.element(Reply::Array(vec![Reply::Bulk(field.into()), Reply::Bulk(value.into())]))
        }
        (field, _) => budget.bulk(field),
    };
    let picks = ranks.into_iter().map(element).collect::<Result<_, _>>()?;
    Ok(picks_reply(picks, flags, Reply::Array))
}

pub(in crate::execute) fn scan(
    keys: &Keys<'_>,
    key: &[u8],
    cursor: i64,
    count: i64,
    pattern: &[u8],
    flags: u8,
) -> CommandResult {
    let (hash, scan) = (visible(keys, key)?, Scan { cursor, count, pattern });
    let (rows, width) = (hash.rows, if flags & NO_VALUES == 0 { 2 } else { 1 });
    let show = |value: &[u8]| (flags & NO_VALUES == 0).then(|| Reply::Bulk(value.into()));
    let mut page = match hash_rows::is_sorted(rows) {
        true => ROWS.scan((rows, rows.field_count()), scan, keys.budget(), show),
        false => ROWS.scan_whole(rows.range(0..rows.field_count()), scan, keys.budget(), show),
    }?;
    if hash.hides_any()
        && let Reply::Array(page) = &mut page
        && let [_, Reply::Array(elements)] = &mut page[..]
    {
        let is_visible = |it: &&[Reply]| it[0].as_bytes().is_some_and(|field| !hash.hides(field));
        *elements = elements.chunks(width).filter(is_visible).flatten().cloned().collect();
    }
    Ok(page)
}

#[inline]
fn visible<'k>(keys: &'k Keys<'_>, key: &[u8]) -> Result<Visible<'k>, Stop> {
    Ok(Visible::of(keys.collection(key, Kind::Hash)?, keys.budget()))
}

fn value<'k>(keys: &'k Keys<'_>, key: &[u8], field: &[u8]) -> Result<Option<&'k [u8]>, Stop> {
    Ok(visible(keys, key)?.get(field))
}
