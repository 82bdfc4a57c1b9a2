//! Handlers of the commands on geo indexes: sorted sets whose scores are geohashes.

mod area;
#[cfg(test)]
mod tests;

use crate::Reply;
use crate::command::encoding::EncodedArgs;
use crate::command::error::CommandError;
use crate::command::geo::option::{ANY, ASC, DESC, STORE_DIST, WITH_COORD, WITH_DIST, WITH_HASH};
use crate::command::geo::{LEVEL_MAX, Point, Search};
use crate::command::span::Span;
use crate::execute::collections::geo::area::{Area, distance_m};
use crate::execute::collections::sorted_set::{SortedSet, build, show_scores, store};
use crate::execute::keys::Keys;
use crate::execute::stop::CommandResult;
use crate::execute::work_budget::WorkBudget;

/// The digits of a geohash as text, of 5 bits each.
const DIGITS: &[u8; 32] = b"0123456789bcdefghjkmnpqrstuvwxyz";
/// Testing one member takes about as long as going through so many bytes of other elements.
const TEST_COST_BYTES: usize = 128;

/// A member in the area of a search.
struct Hit<'a> {
    member: &'a [u8],
    score: f64,
    distance_m: f64,
    /// How many were found before it.
    number: usize,
}

pub(in crate::execute) fn positions(
    keys: &Keys<'_>,
    key: &[u8],
    members: EncodedArgs<'_>,
) -> CommandResult {
    show_scores(keys, key, members, coordinates)
}

pub(in crate::execute) fn hashes(
    keys: &Keys<'_>,
    key: &[u8],
    members: EncodedArgs<'_>,
) -> CommandResult {
    show_scores(keys, key, members, |score| {
        // Unlike a score, a standard geohash has latitudes up to the poles.
        let bits = Point::of_score(score).geohash(&(-90.0..=90.0));
        let digit = |n: u32| DIGITS[(bits >> (2 * LEVEL_MAX - 5 * n)) as usize % DIGITS.len()];
        // The bits do not fill an eleventh digit, for which Redis writes 0.
        Reply::Bulk((1..=10).map(digit).chain(*b"0").collect())
    })
}

pub(in crate::execute) fn distance(
    keys: &Keys<'_>,
    key: &[u8],
    from: &[u8],
    to: &[u8],
    unit: &[u8],
) -> CommandResult {
    let unit_m = f64::from_le_bytes(unit.try_into().map_err(|_| CommandError::Syntax)?);
    let set = SortedSet::at(keys, key)?;
    let [from, to] = [from, to].map(|member| set.score(member).map(Point::of_score));
    Ok(from.zip(to).map_or(Reply::Null, |(from, to)| show_distance(distance_m(from, to) / unit_m)))
}

pub(in crate::execute) fn search(keys: &Keys<'_>, search: &[u8], key: &[u8]) -> CommandResult {
    let (search, budget) = (Search::decode(search).ok_or(CommandError::Syntax)?, keys.budget());
    let hits = find(SortedSet::at(keys, key)?, &search, budget)?;
    budget.check_elements(hits.len())?;
    let elements = hits.iter().map(|hit| budget.element(show_hit(hit, &search)));
    Ok(Reply::Array(elements.collect::<Result<_, _>>()?))
}

pub(in crate::execute) fn search_store(
    keys: &mut Keys<'_>,
    search: &[u8],
    destination: &[u8],
    source: &[u8],
) -> CommandResult {
    let search = Search::decode(search).ok_or(CommandError::Syntax)?;
    let hits = find(SortedSet::at(keys, source)?, &search, keys.budget())?;
    let entries = hits.iter().map(|hit| {
        let score = if search.has(STORE_DIST) { hit.distance_m / search.unit_m } else { hit.score };
        (hit.member, score)
    });
    let result = build(entries, keys.budget())?;
    Ok(store(keys, destination, result))
}

/// `GEORADIUS` as a write. It lacks a destination only in a session.
pub(in crate::execute) fn radius(
    keys: &mut Keys<'_>,
    encoded: &[u8],
    mut names: EncodedArgs<'_>,
) -> CommandResult {
    let source = names.next().expect("checked by parse");
    match names.next() {
        Some(destination) => search_store(keys, encoded, destination, source),
        None => search(keys, encoded, source),
    }
}

/// The result of a search, in its order.
fn find<'a>(
    set: SortedSet<'a>,
    search: &Search<'_>,
    budget: &WorkBudget,
) -> Result<Vec<Hit<'a>>, CommandError> {
    if set.len() == 0 {
        return Ok(Vec::new());
    }
    let mut center = search.point;
    for member in search.members() {
        let missing = CommandError::other("could not decode requested zset member");
        center = Point::of_score(set.score(member).ok_or(missing)?);
    }
    let count = usize::try_from(search.count).ok().filter(|&it| it > 0).unwrap_or(usize::MAX);
    let (area, mut hits) = (Area::new(center, search), Vec::new());
    let cells = area.cover().into_iter().map(|scores| set.ranks(&Span::Scores(scores)));
    for (member, score) in cells.flat_map(|ranks| set.range(ranks)) {
        budget.search_bytes(TEST_COST_BYTES)?;
        if let Some(distance_m) = area.distance_m(Point::of_score(score)) {
            hits.push(Hit { member, score, distance_m, number: hits.len() });
        }
        if search.has(ANY) && hits.len() == count {
            break;
        }
    }
    if search.has(ASC | DESC) {
        keep_first(&mut hits, count, if search.has(DESC) { -1.0 } else { 1.0 });
    }
    Ok(hits)
}

/// Sorts by the distance times `sign`, and keeps `count` hits at most.
fn keep_first(hits: &mut Vec<Hit<'_>>, count: usize, sign: f64) {
    // No two hits are equal, so the result does not depend on the algorithm.
    let order = |a: &Hit<'_>, b: &Hit<'_>| {
        (sign * a.distance_m).total_cmp(&(sign * b.distance_m)).then(a.number.cmp(&b.number))
    };
    if count < hits.len() {
        hits.select_nth_unstable_by(count, order);
        hits.truncate(count);
    }
    hits.sort_unstable_by(order);
}

fn show_hit(hit: &Hit<'_>, search: &Search<'_>) -> Reply {
    let member = Reply::Bulk(hit.member.into());
    if !search.has(WITH_DIST | WITH_HASH | WITH_COORD) {
        return member;
    }
    let parts = [
        Some(member),
        search.has(WITH_DIST).then(|| show_distance(hit.distance_m / search.unit_m)),
        search.has(WITH_HASH).then_some(Reply::Integer(hit.score as i64)),
        search.has(WITH_COORD).then(|| coordinates(hit.score)),
    ];
    Reply::Array(parts.into_iter().flatten().collect())
}

/// Text with four decimal places, also in RESP3.
fn show_distance(distance: f64) -> Reply {
    let scaled = (distance * 1e4).round_ties_even() as u64;
    Reply::Bulk(format!("{}.{:04}", scaled / 10_000, scaled % 10_000).into_bytes())
}

fn coordinates(score: f64) -> Reply {
    let Point { longitude, latitude } = Point::of_score(score);
    Reply::Array(vec![Reply::Double(longitude), Reply::Double(latitude)])
}
