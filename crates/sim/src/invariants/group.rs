//! The checks of one group: the last observed state of its replicas, and the order in which the
//! rules see a change.

use coracle_engine::CoreAddr;
use coracle_engine::testing::Content;
use coracle_raft::{GroupId, LogIndex, LogPosition, Membership, Message, NodeId, Raft, Term};

use super::digests::Digests;
use super::disk::Disk;
use super::election_safety::ElectionSafety;
use super::leader_completeness::LeaderCompleteness;
use super::log_matching::LogMatching;
use super::membership::{Members, Memberships};
use super::seen::{EntryId, Seen, Violation};
use super::state_machine_safety::StateMachineSafety;
use super::tenure::Tenure;
use super::terms::Terms;
use super::{hard_state, leader_append_only, monotone, promises, quorum, recovered};

/// Entries remembered below the base of every replica: a base that is not durable may go back.
const KEPT_ENTRIES: u64 = 1024;

struct Replica {
    node: NodeId,
    /// The last observed state, while the replica runs.
    seen: Option<Seen>,
    log: Terms,
    disk: Disk,
    tenure: Tenure,
}

/// One group.
pub(crate) struct Group {
    id: GroupId,
    replicas: Vec<Replica>,
    members: Members,
    /// Some replica has had a term.
    has_begun: bool,
    /// It has come of a split.
    is_split_off: bool,
    elections: ElectionSafety,
    entries: LogMatching,
    committed: StateMachineSafety,
    completeness: LeaderCompleteness,
    /// Those of replicas that are not whole, and of those that are.
    digests: [Digests; 2],
    /// Its replicas were made to diverge, so their contents are not compared any more.
    differs: bool,
}

impl Group {
    /// Takes the members with which a split begins the group.
    pub(crate) fn begin(&mut self, split: LogIndex, members: Membership) {
        self.members.split_at(split, members);
        (self.has_begun, self.is_split_off) = (true, true);
    }

    pub(crate) const fn is_split_off(&self) -> bool {
        self.is_split_off
    }

    /// Checks a replica that a split has made, perhaps for the second time.
    pub(crate) fn split_off(
        &mut self,
        replica_index: usize,
        now: &Seen,
        raft: &Raft,
    ) -> Result<(), Violation> {
        let Replica { disk, log, .. } = &mut self.replicas[replica_index];
        *log = Terms::default();
        recovered::check(disk, now, &Terms::new(raft.base(), raft.term_runs(), raft.last_index()))?;
        hard_state::check_recovered(disk.hard_state(), now)?;
        // One that has missed the split has no base, and the first term.
        disk.founded_in(now.base.term.max(Term::new(1)).min(now.term));
        match disk.lost_term() {
            lost if lost > now.term && now.last == now.base => {
                let text = format!("a split makes it again, and its lost disk has had {lost}");
                Err(now.broken(&hard_state::RULE, text))
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn new(id: GroupId, nodes: impl Iterator<Item = NodeId>) -> Self {
        let mut group = Self {
            id,
            replicas: Vec::new(),
            members: Members::new(Membership::of_voters(nodes)),
            has_begun: false,
            is_split_off: false,
            elections: ElectionSafety::default(),
            entries: LogMatching::default(),
            committed: StateMachineSafety::default(),
            completeness: LeaderCompleteness::default(),
            digests: Default::default(),
            differs: false,
        };
        for node in group.members.newest().members() {
            group.replica_index(node);
        }
        group
    }

    /// The index of a node's replica, whether the node has one now or not.
    pub(crate) fn replica_index(&mut self, node: NodeId) -> usize {
        let index = node.get() as usize - 1;
        for number in self.replicas.len()..=index {
            let (log, disk, tenure) = Default::default();
            let node = NodeId::new(number as u32 + 1);
            self.replicas.push(Replica { node, seen: None, log, disk, tenure });
        }
        index
    }

    pub(crate) const fn members(&self) -> &Members {
        &self.members
    }

    /// Checks a replica that a running core has created; [`Self::look`] follows.
    pub(crate) fn create(&mut self, replica_index: usize, now: &Seen) -> Result<(), Violation> {
        let Replica { disk, log, tenure, .. } = &mut self.replicas[replica_index];
        *log = Terms::default();
        hard_state::check_recovered(disk.hard_state(), now)?;
        tenure.created(now, &self.members, self.has_begun)
    }

    /// Notes that a running core has no replica, and checks the deletion if it is new.
    pub(crate) fn absent(
        &mut self,
        replica_index: usize,
        was_full: impl FnOnce() -> bool,
    ) -> Result<(), Violation> {
        let Replica { seen, disk, tenure, .. } = &mut self.replicas[replica_index];
        let Some(last) = seen.take() else { return Ok(()) };
        disk.deleting();
        tenure.deleted(&last, &self.members, was_full())
    }

    /// Checks that a core may reset the group's log to this term.
    pub(crate) fn reset(&mut self, replica_index: usize, term: Term) -> Result<(), Violation> {
        self.replicas[replica_index].tenure.reset(term)
    }

    /// The last observed state of a running replica.
    pub(crate) fn seen(&self, replica_index: usize) -> Option<&Seen> {
        self.replicas[replica_index].seen.as_ref()
    }

    /// The positions in a replica's log.
    pub(crate) fn log(&self, replica_index: usize) -> &Terms {
        &self.replicas[replica_index].log
    }

    pub(crate) fn disk(&mut self, replica_index: usize) -> &mut Disk {
        &mut self.replicas[replica_index].disk
    }

    pub(crate) fn stop(&mut self, replica_index: usize) {
        self.replicas[replica_index].seen = None;
        self.replicas[replica_index].tenure.stopped();
    }

    /// Checks a replica that starts with `log`; `entries` are its last entries.
    pub(crate) fn start(
        &mut self,
        replica_index: usize,
        now: &Seen,
        log: Terms,
        entries: &[EntryId],
        memberships: &Memberships,
    ) -> Result<(), Violation> {
        let Replica { disk, .. } = &mut self.replicas[replica_index];
        recovered::check(disk, now, &log)?;
        hard_state::check_recovered(disk.hard_state(), now)?;
        disk.recovered(now, &log);
        self.replicas[replica_index].log = log;
        self.look(replica_index, now, entries, memberships)
    }

    /// Checks a replica that has changed; `entries`, its last entries, are new at their indexes.
    pub(crate) fn look(
        &mut self,
        replica_index: usize,
        now: &Seen,
        entries: &[EntryId],
        memberships: &Memberships,
    ) -> Result<(), Violation> {
        monotone::check(now)?;
        let before = self.replicas[replica_index].seen.replace(*now);
        if let Some(before) = &before {
            monotone::check_since(before, now)?;
            hard_state::check_since(before, now)?;
            leader_append_only::check(before, now, first_new(now, entries))?;
        }
        self.elections.check(now)?;
        self.follow(replica_index, now, entries)?;
        self.commit(replica_index, now, before.as_ref())?;
        self.completeness.check(now, &self.replicas[replica_index].log)?;
        if let Some(before) = &before {
            let held = |node, position| {
                let replica = self.replicas.iter().find(|replica| replica.node == node);
                replica.is_some_and(|replica| replica.disk.held(position))
            };
            quorum::check(before, now, &self.replicas[replica_index].log, memberships, held)?;
        }
        // A replica that has missed the split makes up members with which it cannot lead.
        if !self.is_split_off || now.last.index > LogIndex::ZERO {
            self.members.check(now, memberships)?;
        }
        self.replicas[replica_index].tenure.check(now, &self.members)?;
        self.has_begun |= now.term > Term::default();
        if before.is_none_or(|before| before.base != now.base) {
            self.forget();
        }
        Ok(())
    }

    /// Checks all entries that a replica has in memory, the last of its log, whether new or not.
    pub(crate) fn look_again(&mut self, now: &Seen, entries: &[EntryId]) -> Result<(), Violation> {
        let first = first_new(now, entries);
        let mut before = None;
        for (&id, index) in entries.iter().zip(first.get()..) {
            let index = LogIndex::new(index);
            self.entries.check(now, index, id, before)?;
            if index <= now.commit {
                self.committed.check(now, index, id)?;
            }
            before = Some(id.term);
        }
        Ok(())
    }

    /// Notes that divergence was injected into the replicas.
    pub(crate) const fn will_differ(&mut self) {
        self.differs = true;
    }

    /// Compares the content of a replica's state machine with that of the others.
    pub(crate) fn content(
        &mut self,
        at: CoreAddr,
        content: (LogIndex, Content),
        is_whole: bool,
    ) -> Result<(), Violation> {
        if self.differs {
            Ok(())
        } else {
            self.digests[usize::from(is_whole)].check(at, self.id, content)
        }
    }

    /// Checks a message that a replica sends.
    pub(crate) fn sent(&mut self, at: CoreAddr, message: &Message) -> Result<(), Violation> {
        let (replica_index, to) = (self.replica_index(at.node), self.replica_index(message.to));
        self.replicas[to].tenure.told(message);
        let receiver = self.replicas.iter().find(|replica| {
            let leads = |seen: &Seen| seen.leads() && seen.term == message.term;
            replica.node == message.to && replica.seen.as_ref().is_some_and(leads)
        });
        let receiver = receiver.map(|replica| &replica.log);
        promises::check((at, self.id), message, &self.replicas[replica_index].disk, receiver)
    }

    /// Takes over the changes of a log and compares what is new.
    fn follow(
        &mut self,
        replica_index: usize,
        now: &Seen,
        entries: &[EntryId],
    ) -> Result<(), Violation> {
        let Replica { log, disk, .. } = &mut self.replicas[replica_index];
        let first = first_new(now, entries);
        log.cut(now.base);
        if first <= log.last() {
            disk.replacing(first);
        }
        log.truncate(first.prev());
        for (&id, index) in entries.iter().zip(first.get()..) {
            let index = LogIndex::new(index);
            self.entries.check(now, index, id, log.at(index.prev()))?;
            log.append(LogPosition { term: id.term, index });
        }
        if now.durable == now.last.index {
            disk.settled();
        }
        Ok(())
    }

    /// Checks newly committed entries for state machine safety and leader completeness.
    fn commit(
        &mut self,
        replica_index: usize,
        now: &Seen,
        before: Option<&Seen>,
    ) -> Result<(), Violation> {
        let from = before.map_or(LogIndex::ZERO, |before| before.commit);
        if now.commit <= from {
            return Ok(());
        }
        let log = &self.replicas[replica_index].log;
        for index in from.max(now.base.index.prev()).next().get()..=now.commit.get() {
            let index = LogIndex::new(index);
            if let Some(term) = log.at(index).filter(|_| index > LogIndex::ZERO) {
                self.committed.check(now, index, self.entries.id_of(index, term))?;
            }
        }
        let Some(term) = log.at(now.commit) else { return Ok(()) };
        self.completeness.committed(now.term, LogPosition { term, index: now.commit });
        for replica in &self.replicas {
            match &replica.seen {
                Some(leader) if leader.term >= now.term && replica.node != now.at.node => {
                    self.completeness.check(leader, &replica.log)?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Drops what lies far below the base of every member.
    fn forget(&mut self) {
        let members = self.replicas.iter().filter(|it| self.members.newest().has(it.node));
        let lowest = members.map(|replica| replica.log.base().index).min();
        let lowest = lowest.unwrap_or_default().get().saturating_sub(KEPT_ENTRIES);
        self.entries.forget(LogIndex::new(lowest));
        self.committed.forget(LogIndex::new(lowest));
    }
}

/// Index of the first of a log's last entries.
fn first_new(now: &Seen, entries: &[EntryId]) -> LogIndex {
    LogIndex::new(now.last.index.next().get() - entries.len() as u64)
}

#[cfg(test)]
mod tests {
    use coracle_raft::{Entry, EntryKind, HardState, Payload, Record};

    use super::super::seen::tests::{assert_breaks, entry, follower, leader};
    use super::super::terms::tests::at;
    use super::super::{election_safety, leader_completeness, log_matching, state_machine_safety};
    use super::*;

    /// Three replicas on nodes 1 to 3, all with the same membership.
    struct Three {
        group: Group,
        memberships: Memberships,
    }

    impl Three {
        fn new() -> Self {
            let nodes = [1, 2, 3].map(NodeId::new);
            let memberships = [(LogIndex::ZERO, Membership::of_voters(nodes))].into();
            Self { group: Group::new(GroupId::new(0), nodes.into_iter()), memberships }
        }

        fn look(&mut self, now: Seen, entries: &[EntryId]) -> Result<(), Violation> {
            let replica_index = self.group.replica_index(now.at.node);
            self.group.look(replica_index, &now, entries, &self.memberships)
        }

        fn durable(&mut self, node: u32, (term, index): (u64, u64)) {
            let position = at(term, index);
            let (kind, payload) = (EntryKind::Command, Payload::empty());
            let entry = Entry { term: position.term, index: position.index, kind, payload };
            let replica_index = self.group.replica_index(NodeId::new(node));
            let group = GroupId::new(0);
            let hard_state = HardState { term: Term::new(term), vote: Some(NodeId::new(1)) };
            let disk = self.group.disk(replica_index);
            disk.write(&Record::HardState { group, hard_state });
            disk.write(&Record::Entry { group, entry });
        }
    }

    fn with(seen: Seen, last: (u64, u64), commit: u64) -> Seen {
        Seen { last: at(last.0, last.1), commit: LogIndex::new(commit), ..seen }
    }

    /// A leader appends, a majority writes, it commits, a follower learns; a new leader follows.
    #[test]
    fn a_legal_run_breaks_nothing() {
        let mut three = Three::new();
        let entries = [entry(1, 1), entry(1, 2)];
        three.look(leader(1, 1), &[]).unwrap();
        three.look(with(leader(1, 1), (1, 2), 0), &entries).unwrap();
        three.look(with(follower(2, 1), (1, 2), 0), &entries).unwrap();
        for node in [1, 2] {
            three.durable(node, (1, 1));
            three.durable(node, (1, 2));
        }
        three.look(with(leader(1, 1), (1, 2), 2), &[]).unwrap();
        three.look(with(follower(2, 1), (1, 2), 2), &[]).unwrap();
        let applied = Seen { applied: LogIndex::new(2), ..with(follower(2, 1), (1, 2), 2) };
        three.look(applied, &[]).unwrap();
        three.group.stop(0);
        let next = Seen { role: coracle_raft::Role::Leader, term: Term::new(2), ..applied };
        three.look(Seen { vote: Some(NodeId::new(2)), leader: None, ..next }, &[]).unwrap();
        let log = Terms::new(at(0, 0), &[at(1, 1)], LogIndex::new(2));
        let again = with(follower(1, 2), (1, 2), 0);
        three.group.start(0, &again, log, &entries, &three.memberships.clone()).unwrap();
    }

    /// The rules get what they need: each is broken through the whole of the looking.
    #[test]
    fn every_rule_is_asked() {
        let mut three = Three::new();
        three.look(with(leader(1, 2), (2, 1), 0), &[entry(2, 1)]).unwrap();
        assert_breaks(&election_safety::RULE, three.look(leader(2, 2), &[]));

        let mut three = Three::new();
        three.look(with(leader(1, 2), (2, 2), 0), &[entry(2, 1), entry(2, 2)]).unwrap();
        let other = with(follower(2, 2), (2, 1), 0);
        assert_breaks(&log_matching::RULE, three.look(other, &[entry(2, 9)]));
        let shorter = with(leader(1, 2), (2, 1), 0);
        assert_breaks(&leader_append_only::RULE, three.look(shorter, &[]));

        let mut three = Three::new();
        three.look(leader(1, 2), &[]).unwrap();
        let commits = with(leader(1, 2), (2, 1), 1);
        assert_breaks(&quorum::RULE, three.look(commits, &[entry(2, 1)]));

        let mut three = Three::new();
        three.look(with(follower(1, 2), (2, 1), 1), &[entry(2, 1)]).unwrap();
        let other = with(follower(2, 2), (1, 1), 1);
        assert_breaks(&state_machine_safety::RULE, three.look(other, &[entry(1, 1)]));
        assert_breaks(&leader_completeness::RULE, three.look(leader(3, 3), &[]));
        let back = with(follower(1, 2), (2, 1), 0);
        assert_breaks(&monotone::RULE, three.look(back, &[]));

        let mut three = Three::new();
        three.look(follower(1, 2), &[]).unwrap();
        assert_breaks(&hard_state::RULE, three.look(follower(1, 1), &[]));
    }

    /// A leader of a newer term is there already when an older commit becomes known.
    #[test]
    fn leaders_are_asked_on_every_commit() {
        let mut three = Three::new();
        three.look(with(leader(3, 3), (3, 1), 0), &[entry(3, 1)]).unwrap();
        let commits = with(follower(1, 2), (2, 1), 1);
        assert_breaks(&leader_completeness::RULE, three.look(commits, &[entry(2, 1)]));
    }

    /// What was durable must be there after a restart; a vote too.
    #[test]
    fn restarts_are_compared_with_the_disk() {
        let start = |term: u64, entries: u64| {
            let mut three = Three::new();
            three.durable(2, (1, 1));
            three.durable(2, (1, 2));
            let runs = if entries == 0 { vec![] } else { vec![at(1, 1)] };
            let log = Terms::new(at(0, 0), &runs, LogIndex::new(entries));
            let now = with(follower(2, term), (1, entries), 0);
            three.group.start(1, &now, log, &[], &three.memberships)
        };
        assert_eq!(start(2, 2), Ok(()));
        assert_breaks(&recovered::RULE, start(2, 1));
        assert_breaks(&hard_state::RULE, start(1, 2));
    }

    #[test]
    fn memory_follows_the_lowest_base() {
        let mut three = Three::new();
        let entries: Vec<_> = (0..5000).map(|i| entry(1, i)).collect();
        for node in [1, 2, 3] {
            let all = with(follower(node, 1), (1, 5000), 5000);
            let all = Seen { applied: LogIndex::new(5000), ..all };
            three.look(all, &entries).unwrap();
            three.look(Seen { base: at(1, 4000), ..all }, &[]).unwrap();
        }
        let forgotten = LogIndex::new(4000 - KEPT_ENTRIES);
        assert_eq!(three.group.entries.id_of(forgotten, Term::new(1)).content, None);
        assert_eq!(three.group.entries.id_of(forgotten.next(), Term::new(1)), entries[2976]);
    }
}
