//! Handlers of the commands on the members of sets. A row is a member without a payload.

use crate::command::encoding::EncodedArgs;
use crate::command::error::CommandError;
use crate::command::flags::ORDERED;
use crate::command::parse_integer;
use crate::execute::collections::shared::{FieldRows, Scan, picks_reply, random_ranks, to_count};
use crate::execute::keys::Keys;
use crate::execute::stop::CommandResult;
use crate::execute::work_budget::WorkBudget;
use crate::planted::{Bug, planted};
use crate::store::{Collection, Editor, Kind};
use crate::{EventName, Reply};

const ROWS: FieldRows = FieldRows::UNTAGGED;

/// Redis keeps a set of so many integers in ascending order.
const INTEGERS_MAX: usize = 512;

/// `SADD`.
pub(in crate::execute) fn add(
    keys: &mut Keys<'_>,
    key: &[u8],
    members: EncodedArgs<'_>,
) -> CommandResult {
    let budget = keys.budget();
    keys.edit(key, Kind::Set, |set| {
        budget.change(members.len())?;
        Ok(Reply::count(members.filter(|member| add_one(set, member)).count()))
    })
}

/// `SREM`.
pub(in crate::execute) fn remove(
    keys: &mut Keys<'_>,
    key: &[u8],
    members: EncodedArgs<'_>,
) -> CommandResult {
    let budget = keys.budget();
    keys.edit(key, Kind::Set, |set| {
        budget.change(members.len())?;
        Ok(Reply::count(members.filter(|member| remove_one(set, member)).count()))
    })
}

/// `SMOVE`.
pub(in crate::execute) fn move_member(
    keys: &mut Keys<'_>,
    source: &[u8],
    destination: &[u8],
    member: &[u8],
) -> CommandResult {
    let set = keys.collection(source, Kind::Set)?;
    if !set.is_empty() {
        keys.collection(destination, Kind::Set)?;
    }
    let is_member = ROWS.get(set, member).is_some();
    if is_member && source != destination {
        keys.budget().change(2)?;
        keys.with_event(EventName::SRem);
        keys.edit(source, Kind::Set, |set| Ok(remove_one(set, member)))?;
        keys.with_event(EventName::SAdd);
        keys.edit(destination, Kind::Set, |set| Ok(add_one(set, member)))?;
    }
    Ok(Reply::Integer(is_member.into()))
}

/// `SPOP`.
pub(in crate::execute) fn pop(
    keys: &mut Keys<'_>,
    key: &[u8],
    count: i64,
    flags: u8,
) -> CommandResult {
    let budget = keys.budget();
    keys.edit(key, Kind::Set, |set| {
        if to_count(count) < set.len() {
            budget.change(to_count(count))?;
        }
        let mut ranks = random_ranks(set.len(), count, budget)?;
        if planted(Bug::PopByTreeShape) && !set.is_large() {
            ranks = (0..ranks.len()).collect();
        }
        let members = picks(set, &ranks, (count, flags), budget)?;
        if ranks.len() == set.len() {
            set.remove(0..ranks.len());
        } else {
            // From the end, so that the other ranks stay valid.
            ranks.sort_unstable();
            ranks.iter().rev().for_each(|&rank| set.remove(rank..rank + 1));
        }
        Ok(picks_reply(members, flags, Reply::Set))
    })
}

/// `SRANDMEMBER`.
pub(in crate::execute) fn random(
    keys: &Keys<'_>,
    key: &[u8],
    count: i64,
    flags: u8,
) -> CommandResult {
    let (set, budget) = (keys.collection(key, Kind::Set)?, keys.budget());
    let members = picks(set, &random_ranks(set.len(), count, budget)?, (count, flags), budget)?;
    Ok(picks_reply(members, flags, Reply::Array))
}

/// `SCARD`.
pub(in crate::execute) fn len(keys: &Keys<'_>, key: &[u8]) -> CommandResult {
    Ok(Reply::count(keys.collection(key, Kind::Set)?.len()))
}

/// `SISMEMBER`.
pub(in crate::execute) fn contains(keys: &Keys<'_>, key: &[u8], member: &[u8]) -> CommandResult {
    Ok(membership(keys.collection(key, Kind::Set)?, member))
}

/// `SMISMEMBER`.
pub(in crate::execute) fn contains_many(
    keys: &Keys<'_>,
    key: &[u8],
    members: EncodedArgs<'_>,
) -> CommandResult {
    let (set, budget) = (keys.collection(key, Kind::Set)?, keys.budget());
    budget.check_elements(members.len())?;
    let answers = members.map(|member| budget.element(membership(set, member)));
    Ok(Reply::Array(answers.collect::<Result<_, _>>()?))
}

/// `SMEMBERS`.
pub(in crate::execute) fn members(keys: &Keys<'_>, key: &[u8], flags: u8) -> CommandResult {
    let set = keys.collection(key, Kind::Set)?;
    Ok(Reply::Set(listed(set.range(0..set.len()), flags, keys.budget())?))
}

/// `SSCAN`.
pub(in crate::execute) fn scan(
    keys: &Keys<'_>,
    key: &[u8],
    cursor: i64,
    count: i64,
    pattern: &[u8],
    flags: u8,
) -> CommandResult {
    let (set, scan) = (keys.collection(key, Kind::Set)?, Scan { cursor, count, pattern });
    Ok(match ascending(set.range(0..set.len()), flags) {
        Some(rows) => ROWS.scan_whole(rows, scan, keys.budget(), |_| None),
        None => ROWS.scan((set, set.len()), scan, keys.budget(), |_| None),
    }?)
}

/// The member in a row.
pub(super) fn member_of(row: &[u8]) -> &[u8] {
    ROWS.split(row).0
}

/// The members in these rows, for a reply.
pub(super) fn listed<'a>(
    rows: impl ExactSizeIterator<Item = &'a [u8]> + Clone,
    flags: u8,
    budget: &WorkBudget,
) -> Result<Vec<Reply>, CommandError> {
    budget.check_elements(rows.len())?;
    let element = |row| budget.bulk(member_of(row));
    match ascending(rows.clone(), flags) {
        Some(sorted) => sorted.map(element).collect(),
        None => rows.map(element).collect(),
    }
}

/// The rows in the order of their numbers, if they are a few integers and `flags` ask for that.
pub(super) fn ascending<'a>(
    rows: impl ExactSizeIterator<Item = &'a [u8]>,
    flags: u8,
) -> Option<impl Iterator<Item = &'a [u8]>> {
    if flags & ORDERED == 0 || rows.len() > INTEGERS_MAX {
        return None;
    }
    let numbered = rows.map(|row| Some((parse_integer(member_of(row))?, row)));
    let mut numbered: Vec<_> = numbered.collect::<Option<_>>()?;
    numbered.sort_unstable_by_key(|&(number, _)| number);
    Some(numbered.into_iter().map(|(_, row)| row))
}

/// Whether the member is new.
fn add_one(set: &mut Editor<'_>, member: &[u8]) -> bool {
    let row = ROWS.row(member, &[]);
    let Err(rank) = set.find(&row) else { return false };
    set.insert(rank, &row);
    true
}

/// Whether the member was there.
fn remove_one(set: &mut Editor<'_>, member: &[u8]) -> bool {
    let Ok((rank, _)) = ROWS.find(set, member) else { return false };
    set.remove(rank..rank + 1);
    true
}

fn membership(set: &Collection, member: &[u8]) -> Reply {
    Reply::Integer(ROWS.get(set, member).is_some().into())
}

/// The members with these ranks. A count that takes all of them gets them as from `SMEMBERS`.
fn picks(
    set: &Collection,
    ranks: &[usize],
    (count, flags): (i64, u8),
    budget: &WorkBudget,
) -> Result<Vec<Reply>, CommandError> {
    if to_count(count) >= set.len() {
        return listed(set.range(0..set.len()), flags, budget);
    }
    ranks.iter().map(|&rank| budget.bulk(member_of(set.row(rank)))).collect()
}

#[cfg(test)]
mod tests {
    use crate::Reply;
    use crate::execute::collections::tests::{Shard, show};

    #[test]
    fn pops_return_each_member_once() {
        let (mut shard, mut popped) = (Shard::new(), Vec::new());
        let mut members = Vec::from_iter((0..100).map(|n| n.to_string()));
        shard.check(&[(&format!("SADD s {} 7", members.join(" ")), "100"), ("SPOP s 0", "[]")]);
        for count in ["1", "60", "38", "9223372036854775807"] {
            let Reply::Set(picks) = shard.call(&["SPOP", "s", count]) else { panic!() };
            popped.extend(picks.iter().map(show));
            shard.check(&[("SCARD s", &(100 - popped.len()).to_string())]);
        }
        members.sort();
        popped.sort();
        assert_eq!(popped, members);
        shard.check(&[("EXISTS s", "0"), ("SPOP s", "nil"), ("SPOP s -1", "-ERR value is out of")]);
    }

    #[test]
    fn small_sets_of_integers_are_sorted() {
        let (mut shard, all) = (Shard::new(), "[-20 -3 0 9 10 100]");
        shard.check(&[("SADD s 10 -3 100 9 0 -20", "6"), ("SSCAN s 0", &format!("[0 {all}]"))]);
        shard.has_old_forms = true;
        assert_ne!(shard.run("SMEMBERS s"), all, "a session saves what earlier releases save");
        shard.has_old_forms = false;
        let lines =
            "SMEMBERS s,SINTER s s,SUNION s t,SDIFF s t,SORT s BY x,SRANDMEMBER s 6,SPOP s 7";
        lines.split(',').for_each(|line| shard.check(&[(line, all)]));
        let most = Vec::from_iter((0..512).map(|n| n.to_string())).join(" ");
        shard.check(&[(&format!("SADD s {most}"), "512"), ("SSCAN s 0", &format!("[0 [{most}]]"))]);
    }

    #[test]
    fn a_move_checks_both_keys_first() {
        Shard::new().check(&[
            ("SET text x", "OK"),
            ("SMOVE s text a", "0"),
            ("SADD s a", "1"),
            ("SMOVE s text a", "-WRONGTYPE"),
            ("SMOVE s s a", "1"),
            ("SMOVE s t b", "0"),
            ("EXISTS s t", "1"),
            ("SMOVE s t a", "1"),
            ("SMISMEMBER t a ab", "[1 0]"),
            ("EXISTS s", "0"),
        ]);
    }
}
