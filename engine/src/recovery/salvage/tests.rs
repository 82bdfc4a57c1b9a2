//! Directed cases: directories are written record by record. The cluster has three nodes with one
//! core, and three shards of two buckets.

use ahash::RandomState;
use coracle_raft::{
    Entry, EntryKind, HardState, LogIndex, LogLocation, LogPosition, Membership, NodeId, Payload,
    Record, Term,
};

use super::replay::Replay;
use super::*;
use crate::command::transaction_id::TransactionId;
use crate::command::two_phase::{self, WAITS};
use crate::command::{Command, decode};
use crate::snapshot::consistency_state::ConsistencyState;
use crate::snapshot::pieces::encode_standing;
use crate::snapshot::section::{About, SectionDraft};
use crate::testing::{addr, map_of};
use crate::{SlotId, Standing, WallMillis};

/// Keys of the shards 0, 1 and 2, and one of the other bucket of shard 0.
const KEYS: [&str; 4] = ["b", "c", "a", "g2"];

fn map() -> ClusterMap {
    map_of(3, 1, 6, 3)
}

fn slot(shard: usize) -> SlotId {
    SlotId::of_key(KEYS[shard].as_bytes())
}

fn command(text: &str) -> Command {
    let args: Vec<_> = text.split(' ').map(str::as_bytes).collect();
    decode(&args, WallMillis(1000)).expect("a command")
}

fn commands(texts: &[&str]) -> Vec<Command> {
    texts.iter().map(|text| command(text)).collect()
}

fn location(at: usize) -> LogLocation {
    LogLocation::new(1, 8 * (at as u64 + 1))
}

/// The files of one node. Each shard has an empty entry at index 1.
#[derive(Clone)]
struct Disk {
    node: u32,
    sections: Vec<Vec<u8>>,
    records: Vec<Record>,
    /// Records that cannot be read, by their number.
    unreadable: Vec<usize>,
    damaged: Option<GroupId>,
}

impl Disk {
    fn new(node: u32) -> Self {
        let (sections, records, unreadable) = Default::default();
        let mut disk = Self { node, sections, records, unreadable, damaged: None };
        for shard in 0..3 {
            disk = disk.voted(shard, 1, 1).entry(shard, (1, 1), EntryKind::Empty, Payload::empty());
        }
        disk
    }

    fn with(mut self, record: Record) -> Self {
        self.records.push(record);
        self
    }

    fn voted(self, shard: u32, term: u64, vote: u32) -> Self {
        let hard_state = HardState { term: Term::new(term), vote: Some(NodeId::new(vote)) };
        self.with(Record::HardState { group: GroupId::new(shard), hard_state })
    }

    fn entry(
        self,
        shard: u32,
        (term, index): (u64, u64),
        kind: EntryKind,
        payload: Payload,
    ) -> Self {
        let entry = Entry { term: Term::new(term), index: LogIndex::new(index), kind, payload };
        self.with(Record::Entry { group: GroupId::new(shard), entry })
    }

    /// Appends entries from `first` on.
    fn log(mut self, shard: u32, (term, first): (u64, u64), commands: &[Command]) -> Self {
        self = self.voted(shard, term, 1);
        for (index, command) in (first..).zip(commands) {
            self = self.entry(shard, (term, index), EntryKind::Command, command.payload().clone());
        }
        self
    }

    /// Writes a checkpoint of all that a shard has so far, and compacts its log.
    fn compacted(mut self, shard: u32) -> Self {
        let (group, mut recovery) = (GroupId::new(shard), self.recover());
        let log = recovery.groups.remove(&group).expect("a log");
        let used_to = LogIndex::ZERO;
        let replica = logs::Replica {
            group,
            is_sound: true,
            directory: 0,
            node: NodeId::new(1),
            is_intact: true,
            log,
            used_to,
        };
        let (logs, mut replay) =
            (logs::Logs::join(vec![replica], BTreeSet::new()), Replay::new(group, &map(), 0));
        replay.run(&logs, &mut History::default(), &mut |_, at| self.read(at));
        for bucket in replay.store.buckets() {
            let (at, clock) = (logs.end, replay.clock());
            let mut draft =
                SectionDraft::new(About { group, bucket: bucket.id, at, clock, values_from: 1 });
            bucket.items().for_each(|item| draft.push(item, item.expires_at));
            draft.set_tables(bucket.tables());
            self.sections.push(draft.encode());
        }
        self.with(Record::Purge { group, base: logs.end })
    }

    fn diverged(self, shard: u32) -> Self {
        let state = ConsistencyState { standing: Standing::Diverged, index: LogIndex::new(1) };
        self.with(Record::State { group: GroupId::new(shard), payload: encode_standing(state) })
    }

    /// Makes an entry unreadable.
    fn rotten(mut self, shard: u32, index: u64) -> Self {
        let is_it = |record: &Record| {
            matches!(record, Record::Entry { group, entry }
                if (group.get(), entry.index.get()) == (shard, index))
        };
        self.unreadable.push(self.records.iter().rposition(is_it).expect("an entry"));
        self
    }

    fn read(&self, location: LogLocation) -> Option<Record> {
        let at = (location.offset() / 8).checked_sub(1)? as usize;
        self.records.get(at).filter(|_| !self.unreadable.contains(&at)).cloned()
    }

    fn recover(&self) -> Recovery {
        let mut recovery = Recovery::new(map(), addr(self.node, 0));
        self.sections.iter().for_each(|section| recovery.section(1, section, &|| ()));
        for (at, record) in self.records.iter().enumerate() {
            recovery.record(location(at), record.clone());
        }
        recovery.log_ends_in(1);
        self.damaged.into_iter().for_each(|group| recovery.mark_damaged(group, "a hole"));
        recovery
    }
}

/// All keys as `key=value`, or `key=value@expiry`, in their order; and the report.
fn salvage(disks: &[Disk]) -> (String, Report) {
    let (mut salvage, mut keys) = (Salvage::new(map().core_count(), map()), Vec::new());
    let read = &mut |at: usize, location| disks[at].read(location);
    let take = &mut |record: coracle_rdb::Record| {
        let coracle_rdb::Value::String(value) = record.value else { return Err("a collection") };
        let expiry = record.expires_at_ms.map(|at| format!("@{at}")).unwrap_or_default();
        keys.push(format!("{}={}{expiry}", record.key.escape_ascii(), value.escape_ascii()));
        Ok(())
    };
    disks.iter().enumerate().for_each(|(at, disk)| salvage.add(CoreId(0), at, disk.recover()));
    salvage.extract(CoreId(0), read, take).unwrap();
    for (at, disk) in disks.iter().enumerate() {
        if salvage.lacks_values(CoreId(0)) {
            salvage.repair(at, disk.recover(), read, take).unwrap();
        }
    }
    let report = salvage.finish(take).unwrap();
    keys.sort();
    assert_eq!(report.shards.iter().map(|it| it.keys).sum::<u64>(), keys.len() as u64);
    (keys.join(" "), report)
}

/// Checks the keys, and the doubts about shard 0, in both orders of the directories.
#[track_caller]
fn check(mut disks: Vec<Disk>, keys: &str, doubts: &[Doubt]) -> Shard {
    let (found, report) = salvage(&disks);
    assert_eq!((&*found, &*report.shards[0].doubts), (keys, doubts));
    disks.reverse();
    let (found, reversed) = salvage(&disks);
    assert_eq!((&*found, reversed.shards[0].doubts.len()), (keys, doubts.len()));
    report.shards[0].clone()
}

fn unheard(nodes: &[u32]) -> Doubt {
    Doubt::Unheard(nodes.iter().copied().map(NodeId::new).collect())
}

/// A node whose shard 0 has these commands in term 1, from index 2 on.
fn node(node: u32, texts: &[&str]) -> Disk {
    Disk::new(node).log(0, (1, 2), &commands(texts))
}

#[test]
fn the_keys_of_the_tests_are_in_their_shards() {
    let (map, hasher) = (map(), RandomState::with_seeds(1, 2, 3, 4));
    assert_eq!([0, 1, 2, 3].map(|at| map.group_of_slot(slot(at)).get()), [0, 1, 2, 0]);
    let store = crate::store::Store::new(GroupId::new(0), &map, &hasher);
    assert_ne!(store.index_of_slot(slot(0)), store.index_of_slot(slot(3)));
}

#[test]
fn the_most_recent_log_counts_with_its_whole_tail() {
    let (short, long) = (node(1, &["INCR b"]), node(2, &["INCR b", "INCR b", "INCR b"]));
    let shard = check(vec![short.clone(), long.clone()], "b=3", &[]);
    assert_eq!((shard.directories, shard.unconfirmed_entries), (vec![1], 2));
    assert_eq!(shard.end, LogPosition { term: Term::new(1), index: LogIndex::new(4) });
    let shard = check(vec![long.clone()], "b=3", &[unheard(&[1, 3])]);
    assert_eq!((shard.unconfirmed_entries, shard.time_ms), (4, 1000));
    // A newer term has replaced the longer tail.
    check(vec![short.log(0, (2, 3), &commands(&["SET b 9"])), long], "b=9", &[]);
}

#[test]
fn replicas_that_may_have_forgotten_make_no_majority() {
    let (intact, ahead) = (node(1, &["INCR b"]), node(2, &["INCR b", "INCR b"]));
    let damaged = Disk { damaged: Some(GroupId::new(0)), ..ahead.clone() };
    let (void, filling) = (ahead.clone().voted(0, 0, 0), ahead.voted(0, 1, 0));
    for other in [damaged.clone(), void.clone(), filling] {
        check(vec![intact.clone(), other], "b=2", &[unheard(&[2, 3])]);
    }
    check(vec![void], "b=2", &[unheard(&[1, 2, 3]), Doubt::Remains]);
    check(vec![damaged], "b=2", &[unheard(&[1, 2, 3]), Doubt::Damaged(0, "a hole".into())]);
    let empty = Disk { records: Vec::new(), ..intact };
    check(vec![empty], "", &[Doubt::Missing]);
}

/// Node 2 has left the shard, and in the joint phase both majorities count.
#[test]
fn the_newest_voters_decide_what_is_a_majority() {
    let moved = |disk: Disk, outgoing: &[u32]| {
        let outgoing = outgoing.iter().copied().map(NodeId::new).collect();
        let members = Membership { outgoing, ..Membership::of_voters([1, 4, 5].map(NodeId::new)) };
        disk.entry(0, (1, 3), EntryKind::Membership, members.encode())
    };
    let [one, two] = [1, 2].map(|id| node(id, &["INCR b"]));
    check(vec![moved(one.clone(), &[]), two.clone()], "b=1", &[unheard(&[4, 5])]);
    check(vec![moved(one, &[1, 2, 3]), two], "b=1", &[unheard(&[4, 5])]);
}

/// The snapshot of node 2 holds 7 where the log makes 1.
#[test]
fn a_diverged_replica_gives_its_log_and_only_if_need_be_its_keys() {
    let wrong = node(2, &["SET b 7"]).compacted(0).log(0, (1, 3), &commands(&["INCR b"]));
    let wrong = wrong.diverged(0).rotten(0, 2);
    let shard = check(vec![node(1, &["SET b 1"]), wrong.clone()], "b=2", &[]);
    assert_eq!(shard.diverged, [1]);
    check(vec![node(1, &["SET b 1"]).compacted(0), wrong.clone()], "b=2", &[]);
    let suspect = Doubt::Diverged { buckets: 2 };
    check(vec![node(1, &[]), wrong.clone()], "b=8", std::slice::from_ref(&suspect));
    check(vec![wrong], "b=8", &[unheard(&[1, 3]), suspect]);
}

#[test]
fn a_lost_entry_comes_from_another_replica_or_costs_only_its_write() {
    let [one, two] = [1, 2].map(|id| node(id, &["INCR b", "SET g2 x", "INCR b"]));
    check(vec![one.clone().rotten(0, 3), two.rotten(0, 2)], "b=2 g2=x", &[]);
    let lost = Doubt::LostEntries { count: 1, first: LogIndex::new(3), buckets: 2 };
    check(vec![one.clone().rotten(0, 3)], "b=2", &[unheard(&[2, 3]), lost.clone()]);
    // An entry of another term does not stand in for it.
    let stale = node(2, &["INCR b", "SET g2 stale"]);
    let newer = one.log(0, (2, 3), &commands(&["SET g2 y", "INCR b"])).rotten(0, 3);
    check(vec![newer, stale], "b=2", &[lost]);
}

#[test]
fn the_entries_on_both_sides_of_a_hole_are_applied() {
    let before = Disk { damaged: Some(GroupId::new(0)), ..node(1, &["SET g2 x"]) };
    let behind = before.clone().log(0, (2, 6), &commands(&["SET b y"]));
    let (keys, report) = salvage(&[before, behind]);
    let lost = Doubt::LostEntries { count: 3, first: LogIndex::new(3), buckets: 2 };
    assert_eq!((&*keys, report.shards[0].doubts.last()), ("b=y g2=x", Some(&lost)));
}

#[test]
fn a_lost_section_comes_from_another_replica_or_costs_only_its_bucket() {
    let [mut one, two] = [1, 2].map(|id| node(id, &["SET b 1", "SET g2 2"]));
    one = one.compacted(0);
    one.sections.remove(0);
    check(vec![one.clone(), two], "b=1 g2=2", &[unheard(&[1, 3])]);
    let (keys, report) = salvage(&[one]);
    let lost = Doubt::LostEntries { count: 3, first: LogIndex::new(1), buckets: 1 };
    assert_eq!((keys.split(' ').count(), report.shards[0].doubts.last()), (1, Some(&lost)));
}

#[test]
fn an_unreadable_value_comes_from_another_replica_or_costs_only_its_key() {
    let long = "v".repeat(100);
    let [one, two] = [1, 2].map(|id| {
        let disk = node(id, &[&format!("SET b {long}"), &format!("SET g2 {long}")]).compacted(0);
        disk.log(0, (1, 4), &commands(&["APPEND b !"]))
    });
    let both = vec![one.clone().rotten(0, 2), two.rotten(0, 3)];
    check(both, &format!("b={long}! g2={long}"), &[]);
    let lost = Doubt::LostValues { count: 1, keys: vec![b"b".to_vec()] };
    check(vec![one.rotten(0, 2)], &format!("g2={long}"), &[unheard(&[2, 3]), lost]);
}

#[test]
fn flushes_and_expiries_follow_the_log() {
    let texts = ["SET {b}old 1", "FLUSHALL", "SET b 1 PXAT 5000", "SET g2 1 PXAT 1500"];
    let later = decode(&[&b"SET"[..], b"{b}new", b"1"], WallMillis(2000)).unwrap();
    let disk = node(1, &texts).log(0, (1, 6), &[later]);
    assert_eq!(check(vec![disk], "b=1@5000 {b}new=1", &[unheard(&[2, 3])]).time_ms, 2000);
}

#[test]
fn an_entry_of_a_newer_version_ends_the_log() {
    let disk = node(1, &["INCR b"]).entry(0, (1, 3), EntryKind::Command, Payload::new([255], 0));
    check(vec![disk], "b=1", &[unheard(&[2, 3]), Doubt::UnknownEntry(LogIndex::new(3))]);
}

/// The entries of a log, one word each. Transaction `n` sets the key of each shard to `n`, and
/// shard 0 decides it; it is 1 unless the word ends with a digit.
fn steps(shard: usize, words: &str) -> Vec<Command> {
    let step = |word: &str| {
        let name = word.trim_end_matches(char::is_numeric);
        let number = word[name.len()..].parse().unwrap_or(1);
        let (txn_id, key) =
            (TransactionId { number, coordinator: 7, decider: slot(0) }, KEYS[shard]);
        match name {
            "lock" => two_phase::prepare(txn_id, WAITS, &[two_phase::lock(key.as_bytes())]),
            "prepare" => two_phase::prepare(txn_id, 0, &[command(&format!("SET {key} {number}"))]),
            "final" => {
                let named =
                    if shard == 0 { vec![slot(0), slot(1), slot(2)] } else { vec![slot(0)] };
                let parts = [command(&format!("SET {key} {number}"))];
                two_phase::final_prepare(txn_id, 0, (slot(shard), &named), &parts)
            }
            "withdraw" => two_phase::withdraw(txn_id),
            "wait" => two_phase::prepare(txn_id, WAITS, &[command(&format!("SET {key} {number}"))]),
            // Together they write the number of the transaction, each in one of the keys.
            "first" | "second" => {
                let (piece, key) =
                    if name == "first" { (1, key.into()) } else { (2, format!("{{{key}}}2")) };
                let part = command(&format!("SET {key} {number}"));
                two_phase::stage(
                    txn_id,
                    (piece, 0),
                    part.slot(),
                    [part.payload().bytes()].into_iter(),
                )
            }
            "piece" => two_phase::finish_piece(txn_id, slot(shard), 2),
            "decide" => two_phase::commit(txn_id, &[slot(1), slot(2)], None),
            "inquire" => two_phase::inquire(txn_id, slot(shard)),
            "commit" | "abort" => two_phase::finish(txn_id, slot(shard), name == "commit"),
            "forget" => two_phase::forget(&[(txn_id, slot(shard))], 0),
            "set" => command(&format!("SET {key} later")),
            _ => panic!("{word}"),
        }
    };
    words.split_whitespace().map(step).collect()
}

/// A node with these logs of the three shards. What stands before a bar is only in a checkpoint.
fn node_with(id: u32, logs: [&str; 3]) -> Disk {
    (0..3).fold(Disk::new(id), |disk, shard| {
        let (old, new) = logs[shard as usize].split_once('|').unwrap_or(("", logs[shard as usize]));
        let (old, new) = (steps(shard as usize, old), steps(shard as usize, new));
        let disk = disk.log(shard, (1, 2), &old);
        let disk = if old.is_empty() { disk } else { disk.compacted(shard) };
        disk.log(shard, (1, 2 + old.len() as u64), &new)
    })
}

/// The listed transactions, each as: whether it was open, the reason, and the doubted shards.
fn verdicts(report: &Report) -> String {
    let one = |it: &Transaction| {
        let reason = match it.reason {
            Reason::Committed(by) => format!("committed by {}", by.get()),
            Reason::Aborted(by) => format!("aborted by {}", by.get()),
            Reason::Prepared => "prepared".to_owned(),
            Reason::Undecided => "undecided".to_owned(),
        };
        let doubted: Vec<_> = it.doubted.iter().map(|shard| shard.get()).collect();
        format!("{}{reason} {doubted:?}", if it.was_open { "open, " } else { "" })
    };
    report.transactions.iter().map(one).collect::<Vec<_>>().join("; ")
}

/// The logs of the shards, the keys, and the verdicts.
type Case = ([&'static str; 3], &'static str, &'static str);
const ALL: &str = "a=1 b=1 c=1";

#[test]
fn with_a_majority_the_deciding_bucket_is_right() {
    let cases: &[Case] = &[
        (["prepare", "prepare", ""], "", "open, undecided []"),
        (["", "prepare", "set |"], "a=later", "open, undecided []"),
        (["prepare decide", "prepare", "prepare commit"], ALL, "open, committed by 0 []"),
        (["prepare decide |", "prepare |", "prepare commit |"], ALL, "open, committed by 0 []"),
        (["prepare inquire decide", "prepare", "prepare"], "", "open, aborted by 0 []"),
        (["prepare decide forget", "prepare commit |", "prepare commit"], ALL, ""),
        (["lock", "lock", ""], "", ""),
        // It has only taken locks, and some are left. A compacted log made that look torn.
        (["lock abort", "lock", "set |"], "a=later", "open, undecided []"),
        (["lock inquire", "lock |", "lock abort |"], "", "open, undecided []"),
    ];
    for &(logs, keys, want) in cases {
        let (found, report) = salvage(&[node_with(1, logs), node_with(2, logs)]);
        assert_eq!((&*found, &*verdicts(&report)), (keys, want), "{logs:?}");
    }
}

/// With two nodes the shards are complete.
#[test]
fn final_prepares_commit_if_all_are_there() {
    let cases = [
        (2, ["final", "final", "final"], ALL, "open, prepared []"),
        (2, ["final inquire |", "lock final inquire", "final |"], ALL, "open, prepared []"),
        (2, ["final inquire", "final commit |", "final"], ALL, "open, committed by 1 []"),
        (2, ["final commit", "final commit forget |", "final"], ALL, "open, committed by 0 []"),
        (2, ["final", "final", ""], "", "open, undecided []"),
        (2, ["final", "final", "lock"], "", "open, undecided []"),
        (2, ["final", "final", "inquire final"], "", "open, undecided []"),
        (2, ["final withdraw", "final", "final"], "", "open, aborted by 0 []"),
        (1, ["final", "final", "final"], ALL, "open, prepared []"),
        (1, ["final", "final commit", ""], "b=1 c=1", "open, committed by 1 [2]"),
    ];
    let run = |nodes, logs| salvage(&Vec::from_iter((1..=nodes).map(|id| node_with(id, logs))));
    for (nodes, logs, keys, want) in cases {
        let (found, report) = run(nodes, logs);
        assert_eq!((&*found, &*verdicts(&report)), (keys, want), "{logs:?}");
    }
    #[cfg(feature = "planted")]
    {
        coracle_raft::plant_named(Some(crate::planted::Bug::SalvageSkipsUndecided.into()));
        let lost = run(2, cases[0].1).0;
        coracle_raft::plant_named(None);
        assert_eq!(lost, "");
    }
}

/// A staged transaction with two pieces in shard 1, of which the entry at an index may be lost.
#[test]
fn a_shard_gives_all_pieces_of_a_transaction_or_none() {
    let (all, torn) = ("b=1 c=1 {c}2=1", "b=1");
    let cases = [
        (2, "first second", None, all, "open, committed by 0 []"),
        (2, "first second commit piece", None, all, "open, committed by 0 []"),
        (2, "first second commit piece |", None, all, "open, committed by 0 []"),
        (2, "first second commit piece piece", None, all, ""),
        (2, "first second commit piece piece", Some(5), all, "open, committed by 0 []"),
        (1, "first second commit", None, all, "open, committed by 0 [2]"),
        (1, "first", None, torn, "open, committed by 0 [1, 2]"),
        (2, "first second commit piece piece", Some(2), torn, "committed by 0 [1]"),
        (2, "first second commit piece piece", Some(3), torn, "committed by 0 [1]"),
    ];
    let run = |&(nodes, log, lost, ..): &(u32, &str, Option<u64>, &str, &str)| {
        let disk = |id| {
            let disk = node_with(id, ["first decide piece", log, ""]);
            lost.into_iter().fold(disk, |disk, index| disk.rotten(1, index))
        };
        salvage(&Vec::from_iter((1..=nodes).map(disk)))
    };
    for case in &cases {
        let (found, report) = run(case);
        assert_eq!((&*found, &*verdicts(&report)), (case.3, case.4), "{case:?}");
    }
    #[cfg(feature = "planted")]
    {
        coracle_raft::plant_named(Some(crate::planted::Bug::SalvageSkipsPiece.into()));
        let half = run(&cases[8]).0;
        coracle_raft::plant_named(None);
        assert_eq!(half, "b=1 c=1");
    }
}

#[test]
fn a_survivor_decides_by_what_any_log_shows() {
    let cases: &[Case] = &[
        // A prepare that waits for its keys may have changes.
        (["lock wait", "wait commit", "wait"], ALL, "open, committed by 1 []"),
        // The deciding bucket has not seen its own decision.
        (["prepare", "prepare commit", "prepare"], ALL, "open, committed by 1 []"),
        (["prepare", "prepare abort", "prepare"], "", "open, aborted by 1 []"),
        (["prepare", "prepare", "prepare"], "", "open, undecided []"),
        (["prepare", "prepare", "prepare commit |"], "a=1", "open, undecided [2]"),
        // It has forgotten the decision.
        (["prepare decide forget", "prepare", "prepare commit"], ALL, "open, committed by 0 []"),
        (["prepare decide | forget", "prepare", "prepare"], ALL, "open, committed by 0 []"),
        (["prepare decide forget |", "prepare", "prepare"], "b=1", "open, undecided [0]"),
        (["prepare decide forget | inquire", "prepare", "prepare"], "b=1", "open, undecided [0]"),
        // A shard has not seen the prepare.
        (["prepare decide", "prepare commit", ""], "b=1 c=1", "committed by 0 [2]"),
        (["prepare decide", "prepare", "lock"], "b=1 c=1", "open, committed by 0 [2]"),
        (["", "prepare commit", "prepare commit"], "a=1 c=1", "committed by 1 [0]"),
        // The tail of a deposed leader.
        (["prepare decide", "prepare abort", "prepare abort"], "b=1", "committed by 0 [1, 2]"),
        (["prepare decide", "prepare commit", "commit"], "b=1 c=1", "committed by 0 [2]"),
        // Nothing is wrong.
        (["prepare decide forget", "prepare commit", "prepare | commit"], ALL, ""),
        (["prepare decide forget inquire", "prepare commit abort", "prepare commit"], ALL, ""),
    ];
    for &(logs, keys, want) in cases {
        let (found, report) = salvage(&[node_with(1, logs)]);
        assert_eq!((&*found, &*verdicts(&report)), (keys, want), "{logs:?}");
    }
}

/// Without them, every transaction that a compacted log does not show would be in doubt.
#[test]
fn other_transactions_show_how_far_a_log_reaches() {
    let (decider, other) = ("prepare decide prepare2 decide2", "prepare commit prepare2 commit2");
    let both = "prepare commit | prepare2 commit2 prepare3 commit3";
    let logs = [format!("{decider} prepare3 decide3"), format!("{other} prepare3 commit3")];
    let (keys, report) = salvage(&[node_with(1, [&logs[0], &logs[1], both])]);
    assert_eq!((&*keys, &*verdicts(&report)), ("a=3 b=3 c=3", ""));
    let logs = ["prepare decide prepare2", "prepare commit", "set | prepare commit"];
    let (keys, report) = salvage(&[node_with(1, logs)]);
    assert_eq!((&*keys, &*verdicts(&report)), (ALL, "open, undecided []"));
    assert_eq!(report.transactions[0].keys, [b"b"]);
}

#[test]
fn a_lost_outcome_does_not_undo_a_later_write() {
    let logs = ["prepare decide", "prepare commit set", "prepare commit"];
    let (keys, report) = salvage(&[node_with(1, logs).rotten(1, 3).rotten(2, 3)]);
    assert_eq!((&*keys, &*verdicts(&report)), ("a=1 b=1 c=later", "open, committed by 0 [1]"));
}

#[test]
fn a_locked_key_expires_only_after_its_transaction() {
    let txn_id = TransactionId { number: 1, coordinator: 7, decider: slot(0) };
    let prepare = two_phase::prepare(txn_id, 0, &[command("PERSIST c")]);
    let later = decode(&[&b"DEL"[..], b"{c}other"], WallMillis(2000)).unwrap();
    let log = [command("SET c x PXAT 1500"), prepare, later];
    for (decider, want) in [("prepare decide", "b=1 c=x"), ("prepare", "")] {
        let disk = node_with(1, [decider, "", ""]).log(1, (1, 2), &log);
        assert_eq!(salvage(&[disk]).0, want);
    }
}

/// The entries of transactions in the order of the protocol, each with its shard, its transaction
/// and whether it shows a commit. Transaction `n` leaves out shard `n % 4`, and has its own keys.
fn interleaved(schedule: &[usize]) -> Vec<(usize, usize, bool, Command)> {
    let script = |n: usize| {
        let mut shards: Vec<_> = (0..3).filter(|&shard| shard != n % 4).collect();
        shards.rotate_left(n % 2);
        let txn_id =
            TransactionId { number: n as u64 + 1, coordinator: 7, decider: slot(shards[0]) };
        let others: Vec<_> = shards[1..].iter().map(|&shard| slot(shard)).collect();
        let set = |shard: usize| [command(&format!("SET {{{}}}{n} x", KEYS[shard]))];
        let prepare = |&it: &usize| (it, n, false, two_phase::prepare(txn_id, 0, &set(it)));
        let finish = |&it: &usize| (it, n, true, two_phase::finish(txn_id, slot(it), true));
        let mut steps: Vec<_> = shards.iter().map(prepare).collect();
        steps.push((shards[0], n, true, two_phase::commit(txn_id, &others, None)));
        steps.extend(shards[1..].iter().map(finish));
        steps.push((shards[0], n, true, two_phase::forget(&[(txn_id, txn_id.decider)], 0)));
        steps.into_iter()
    };
    let mut scripts: Vec<_> = (0..12).map(script).collect();
    // Three at a time, so that later ones follow earlier ones.
    let step = |&pick: &usize| scripts.iter_mut().filter(|it| it.len() > 0).nth(pick)?.next();
    schedule.iter().filter_map(step).collect()
}

proptest::proptest! {
    /// The log of each shard begins and ends anywhere.
    #[test]
    fn a_torn_transaction_is_reported_if_a_log_shows_it(
        schedule in proptest::collection::vec(0..3usize, 70),
        bounds in proptest::array::uniform3((0..70usize, 0..70usize)),
    ) {
        let (all, mut disk, mut shown) = (interleaved(&schedule), Disk::new(1), BTreeSet::new());
        for (shard, (a, b)) in bounds.into_iter().enumerate() {
            let mut next = 2;
            for (from, to, is_kept) in [(0, a.min(b), false), (a.min(b), a.max(b), true)] {
                let part = || all.iter().take(to).skip(from).filter(|it| it.0 == shard);
                let commands: Vec<_> = part().map(|it| it.3.clone()).collect();
                shown.extend(part().filter(|it| is_kept && it.2).map(|it| it.1));
                disk = disk.log(shard as u32, (1, next), &commands);
                disk = if is_kept { disk } else { disk.compacted(shard as u32) };
                next += commands.len() as u64;
            }
        }
        let (keys, report) = salvage(&[disk]);
        for n in 0..12 {
            let (parts, whole) = (keys.matches(&format!("}}{n}=")).count(), 2 + n % 4 / 3);
            let id = format!("{:016x}-{}", 7, n + 1);
            let listed = report.transactions.iter().find(|it| it.id == id);
            if parts != 0 && parts != whole && (listed.is_some() || shown.contains(&n)) {
                assert!(listed.is_some_and(|it| !it.doubted.is_empty()), "{n}: {keys} {report:?}");
            }
        }
    }
}

#[test]
fn a_refused_pfadd_does_not_cost_a_value_that_one_directory_has() {
    let long = "x".repeat(100);
    let [one, two] = [1, 2].map(|id| {
        let disk = node(id, &[&format!("SET b {long}")]).compacted(0);
        disk.log(0, (1, 3), &commands(&["PFADD b a", "APPEND b !"]))
    });
    check(vec![one.rotten(0, 2), two], &format!("b={long}!"), &[]);
}

#[test]
fn a_record_with_another_version_gives_no_value() {
    let [old, new] = ["x", "y"].map(|it| it.repeat(100));
    let disk = |id, value| node(id, &[&format!("SET b {value}")]).compacted(0);
    let mixed = Disk { records: disk(1, &old).records, ..disk(1, &new) };
    check(vec![mixed, disk(2, &new)], &format!("b={new}"), &[]);
}
