//! Joins the logs that the replicas of one shard have left into one log.
//!
//! Term and index identify an entry and all before it (Raft paper §5.3), so each entry can be read
//! from any replica that has it.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use coracle_raft::{
    Entry, GroupId, LogIndex, LogLocation, LogPosition, Membership, NodeId, Record, Term,
};

use crate::recovery::group::GroupRecovery;

/// Reads the record at a location in the log of a directory; `None` if it is unreadable.
pub type ReadRecord<'a> = dyn FnMut(usize, LogLocation) -> Option<Record> + 'a;

/// The log of one replica.
pub(super) struct Replica {
    /// The group in its records.
    pub(super) group: GroupId,
    pub(super) directory: usize,
    pub(super) node: NodeId,
    /// It is neither damaged nor being filled, but may be an old copy.
    pub(super) is_sound: bool,
    /// It has all entries that it has acknowledged.
    pub(super) is_intact: bool,
    pub(super) log: GroupRecovery,
    /// Its entries up to here are part of the joined log.
    pub(super) used_to: LogIndex,
}

impl Replica {
    /// A copy without snapshots, whose log ends with this entry at the latest.
    pub(super) fn up_to(&self, last: LogIndex) -> Self {
        Self { log: self.log.up_to(last), ..*self }
    }

    fn last(&self) -> LogPosition {
        let index = self.log.last;
        self.log.term_of(index).map_or(self.log.base, |term| LogPosition { term, index })
    }

    fn term_at(&self, index: LogIndex) -> Option<Term> {
        let base = self.log.base;
        self.log.term_of(index).or_else(|| (index == base.index).then_some(base.term))
    }

    fn membership(&self) -> Membership {
        let newest = self.log.memberships.last();
        let newest = newest.and_then(|it| Membership::decode(it.payload.bytes()).ok());
        newest.unwrap_or_else(|| self.log.base_membership.clone())
    }
}

/// The joined log of a shard.
pub(super) struct Logs {
    /// The one that gives the end of the log comes first.
    replicas: Vec<Replica>,
    /// The last entry.
    pub(super) end: LogPosition,
    /// Entries up to here are known to be committed.
    pub(super) commit: LogIndex,
    /// Voters without an intact replica here, if they are enough to have committed an entry alone.
    pub(super) unheard: Option<Vec<NodeId>>,
}

impl Logs {
    /// `known` are the entries that snapshots show to be committed. Panics without a replica.
    pub(super) fn join(mut replicas: Vec<Replica>, mut known: BTreeSet<LogPosition>) -> Self {
        known.extend(replicas.iter().map(|it| it.log.base));
        replicas.sort_by_key(|it| Reverse((it.is_intact, it.last())));
        let membership = replicas[0].membership();
        let unheard = unheard(&replicas, &membership);
        if unheard.is_some() {
            // A damaged replica may be the only one with the newest entries.
            replicas.sort_by_key(|it| Reverse(it.last()));
        }
        let end = known.last().copied().unwrap_or_default();
        let mut logs = Self { replicas: Vec::new(), end, commit: end.index, unheard };
        let mut has_end = false;
        for mut replica in replicas {
            let last = replica.last();
            let shared = || known.iter().filter_map(|at| Some((at, replica.term_at(at.index)?)));
            let agrees = shared().all(|(at, term)| at.term == term);
            let same = shared().filter(|(at, term)| at.term == *term);
            replica.used_to = same.map(|(at, _)| at.index).max().unwrap_or_default();
            // Nothing can confirm the entries before a hole, and nothing better is left of them.
            let is_before_hole = last.index < logs.end.index
                && [last.index, last.index.next()].iter().all(|&it| logs.holder(it).is_none());
            if agrees && (!has_end || is_before_hole) {
                (replica.used_to, has_end) = (last.index, true);
                known.insert(last);
                if last.index > logs.end.index {
                    logs.end = last;
                }
            }
            known.extend(replica.log.runs.first().filter(|it| it.index <= replica.used_to));
            logs.replicas.push(replica);
        }
        logs.replicas.sort_by_key(|it| Reverse(it.used_to));
        logs.commit = logs.commit.max(logs.replicated(&membership));
        logs
    }

    /// The last entry that the leader of the last term has brought to a majority of these replicas.
    fn replicated(&self, membership: &Membership) -> LogIndex {
        let term = self.end.term;
        let of = |voters: &Vec<NodeId>| {
            let counts = |it: &&Replica| {
                let is_in_term = it.last().term == term && it.log.hard_state.term == term;
                it.is_sound && is_in_term && voters.contains(&it.node)
            };
            let mut ends: Vec<_> = self.replicas.iter().filter(counts).map(Replica::last).collect();
            ends.sort_unstable_by_key(|&it| Reverse(it));
            ends.get(voters.len() / 2).map_or(LogIndex::ZERO, |it| it.index)
        };
        quorums(membership).map(of).min().unwrap_or_default()
    }

    /// The directory with the longest part of the log.
    pub(super) fn directory(&self) -> usize {
        self.replicas[0].directory
    }

    pub(super) fn has_sound_replica(&self) -> bool {
        self.replicas.iter().any(|it| it.is_sound)
    }

    fn holder(&self, index: LogIndex) -> Option<&Replica> {
        self.replicas.iter().find(|it| index <= it.used_to && it.log.term_of(index).is_some())
    }

    /// `None` if no replica has the entry.
    pub(super) fn position(&self, index: LogIndex) -> Option<LogPosition> {
        Some(LogPosition { term: self.holder(index)?.log.term_of(index)?, index })
    }

    /// The lowest index after which the log has all entries up to `to`.
    pub(super) fn reach(&self, mut to: LogIndex) -> LogIndex {
        while let Some(holder) = self.holder(to) {
            to = holder.log.runs[0].index.prev();
        }
        to
    }

    /// The first index after `index` at which a replica's log begins, or the one after the end.
    pub(super) fn resumes_after(&self, index: LogIndex) -> LogIndex {
        let firsts = self.replicas.iter().filter_map(|it| Some(it.log.runs.first()?.index));
        firsts.filter(|&first| first > index).fold(self.end.index.next(), LogIndex::min)
    }

    /// The first readable copy of an entry, in one directory or in any.
    pub(super) fn read(
        &self,
        at: LogPosition,
        only: Option<usize>,
        read: &mut ReadRecord<'_>,
    ) -> Option<(usize, LogLocation, Entry)> {
        let replicas = self.replicas.iter();
        replicas.filter(|it| only.is_none_or(|only| only == it.directory)).find_map(|replica| {
            let location = replica.log.entry_locations.get(at)?;
            let Record::Entry { group, entry } = read(replica.directory, location)? else {
                return None;
            };
            // The location of a lost entry is only approximate.
            let is_it = group == replica.group && entry.position() == at;
            is_it.then_some((replica.directory, location, entry))
        })
    }
}

fn quorums(membership: &Membership) -> impl Iterator<Item = &Vec<NodeId>> {
    [&membership.voters, &membership.outgoing].into_iter().filter(|it| !it.is_empty())
}

/// If every majority includes an intact replica, the best of these has all committed entries, also
/// any that would have changed the voters (Raft paper §5.4.1).
fn unheard(replicas: &[Replica], membership: &Membership) -> Option<Vec<NodeId>> {
    quorums(membership).find_map(|voters| {
        let mut absent = voters.clone();
        absent.retain(|&node| !replicas.iter().any(|it| it.is_intact && it.node == node));
        (2 * absent.len() > voters.len()).then_some(absent)
    })
}
