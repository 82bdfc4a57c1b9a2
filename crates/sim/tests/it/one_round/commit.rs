//! One transaction on some shards, of which the first decides.
//!
//! A step is an entry that is committed and applied, or something that the coordinator learns. Any
//! request but a prepare may arrive at any time after it could have been sent, and any number of
//! times. So these faults need no steps of their own:
//!
//! - A coordinator that crashes takes no further step.
//! - With a change of leaders an entry is lost, or is committed without an answer.
//! - The uncommitted end of a log, which a salvage applies, is such an entry too.

use super::Graph;

/// A rule that is left out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flaw {
    WitnessTakesLatePrepare,
    WitnessForgetsCommit,
    WitnessForgetsEarly,
    DeciderForgetsEarly,
    ForgottenCommitIsAbort,
    InquiryAbortsFinal,
    MissingVoteAborts,
    LateVoteAborts,
    OneWitnessCommits,
    NobodyPolls,
    BackupSkipsUndecided,
    BackupTrustsPrepares,
    SalvageSkipsUndecided,
}

/// What the table of a witness has of the transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Record {
    #[default]
    Nothing,
    /// A prepare that only takes locks.
    Locks,
    Final,
    Commit,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Shard {
    record: Record,
    /// Its final prepare is not the first.
    had_locks: bool,
    is_below_floor: bool,
    has_changes: bool,
    /// The answer to the final prepare, once that has arrived.
    vote: Option<bool>,
    /// An inquiry has found neither a final prepare nor a commit.
    has_denied: bool,
    /// It has logged the outcome "commit".
    is_told: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Coordinator {
    #[default]
    Preparing,
    Withdrawing,
    Committed,
    Aborted,
    Uncertain,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct State<const N: usize> {
    shards: [Shard; N],
    coordinator: Coordinator,
    /// The deciding bucket has dropped the commit without the coordinator.
    has_forgotten: bool,
    /// It has given a leader the verdict "aborted", and "committed".
    verdicts: [bool; 2],
    is_in_backup: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Request {
    Inquire,
    Withdraw,
    Commit,
}

struct Model(Option<Flaw>);

impl Model {
    fn has(&self, flaw: Flaw) -> bool {
        self.0 == Some(flaw)
    }

    fn next<const N: usize>(&self, state: State<N>) -> Vec<State<N>> {
        let mut all = Vec::new();
        let mut step = |is_possible: bool, change: &dyn Fn(&mut State<N>)| {
            if is_possible {
                all.push(state);
                change(all.last_mut().expect("it was pushed"));
            }
        };
        let State { shards, coordinator, verdicts, .. } = state;
        let yes_count = shards.iter().filter(|it| it.vote == Some(true)).count();
        let is_refused = shards.iter().any(|it| it.vote == Some(false));

        // The coordinator.
        let is_preparing = coordinator == Coordinator::Preparing;
        let is_withdrawing = coordinator == Coordinator::Withdrawing;
        let aborts = is_refused || self.has(Flaw::MissingVoteAborts);
        step(is_preparing && yes_count == N, &|it| it.coordinator = Coordinator::Committed);
        step((is_preparing || is_withdrawing) && aborts, &|it| {
            it.coordinator = Coordinator::Aborted;
        });
        step(is_preparing, &|it| it.coordinator = Coordinator::Withdrawing);
        step(is_withdrawing, &|it| it.coordinator = Coordinator::Uncertain);
        step(is_withdrawing, &|it| {
            it.coordinator = match self.decide(it, 0, Request::Withdraw) {
                Some(true) => Coordinator::Committed,
                _ if it.has_forgotten && !self.has(Flaw::ForgottenCommitIsAbort) => {
                    Coordinator::Uncertain
                }
                _ => Coordinator::Aborted,
            };
        });
        let has_withdrawn = is_withdrawing || coordinator == Coordinator::Uncertain;
        step(has_withdrawn, &|it| _ = self.decide(it, 0, Request::Withdraw));

        // The leaders.
        let ask = |it: &mut State<N>, request| {
            if let Some(is_committed) = self.decide(it, 0, request) {
                it.verdicts[usize::from(is_committed)] = true;
            }
        };
        let polls = shards[0].vote == Some(true) && !self.has(Flaw::NobodyPolls);
        let needed = if self.has(Flaw::OneWitnessCommits) { 2 } else { N };
        step(true, &|it| ask(it, Request::Inquire));
        step(polls && yes_count >= needed, &|it| ask(it, Request::Commit));
        step(polls && shards.iter().any(|it| it.has_denied), &|it| ask(it, Request::Withdraw));

        let knows_commit = coordinator == Coordinator::Committed || verdicts[1];
        let knows_abort = coordinator == Coordinator::Aborted
            || verdicts[0]
            || (coordinator == Coordinator::Uncertain && self.has(Flaw::LateVoteAborts));
        let are_all_told = shards.iter().all(|it| it.is_told);
        for (at, shard) in shards.into_iter().enumerate() {
            step(shard.vote.is_none(), &|it| self.prepare(it, at));
            // The leader refuses it, or another transaction raises the floor.
            step(shard.vote.is_none(), &|it| it.shards[at].vote = Some(false));
            step(shard.vote.is_none(), &|it| it.shards[at].is_below_floor = true);
            step(polls, &|it| {
                it.shards[at].has_denied |= self.decide(it, at, Request::Inquire) == Some(false);
            });
            // A bucket with a commit tells those that it names.
            let is_named =
                shards[0].has_changes || (at == 0 && shards.iter().any(|it| it.has_changes));
            step(knows_commit || is_named, &|it| self.finish(it, at, true));
            step(knows_abort, &|it| self.finish(it, at, false));
            let may_forget = match at {
                0 => are_all_told || self.has(Flaw::DeciderForgetsEarly),
                _ => shards[0].is_told || self.has(Flaw::WitnessForgetsEarly),
            };
            step(shard.record == Record::Commit && may_forget, &|it| {
                (it.shards[at].record, it.shards[at].is_below_floor) = (Record::Nothing, true);
                it.has_forgotten |= at == 0;
            });
            let is_acknowledged = coordinator == Coordinator::Committed && are_all_told;
            step(is_acknowledged, &|it| it.shards[at].record = Record::Nothing);
        }
        let trusts = self.has(Flaw::BackupTrustsPrepares);
        step(state.copy(trusts) == [true; N], &|it| it.is_in_backup = true);
        all
    }

    fn prepare<const N: usize>(&self, state: &mut State<N>, at: usize) {
        let shard = &mut state.shards[at];
        let is_late = shard.record == Record::Nothing
            && match at {
                0 => shard.had_locks || shard.is_below_floor,
                _ => shard.is_below_floor && !self.has(Flaw::WitnessTakesLatePrepare),
            };
        shard.vote = Some(!is_late);
        if !is_late {
            shard.record = Record::Final;
        }
    }

    fn finish<const N: usize>(&self, state: &mut State<N>, at: usize, commits: bool) {
        let shard = &mut state.shards[at];
        shard.is_told |= commits;
        if matches!(shard.record, Record::Locks | Record::Final) {
            let remembers = commits && !(at > 0 && self.has(Flaw::WitnessForgetsCommit));
            shard.has_changes = commits && shard.record == Record::Final;
            shard.record = if remembers { Record::Commit } else { Record::Nothing };
        }
    }

    /// Whether the transaction is committed; `None` if the bucket keeps its final prepare.
    fn decide<const N: usize>(
        &self,
        state: &mut State<N>,
        at: usize,
        request: Request,
    ) -> Option<bool> {
        let shard = &mut state.shards[at];
        match (shard.record, request) {
            (Record::Commit, _) => return Some(true),
            (Record::Final, Request::Inquire) if !self.has(Flaw::InquiryAbortsFinal) => {
                return None;
            }
            (Record::Final, Request::Commit) => {
                (shard.record, shard.has_changes) = (Record::Commit, true);
                return Some(true);
            }
            (Record::Nothing, Request::Commit) => {}
            (Record::Nothing, _) => shard.is_below_floor = true,
            _ => {
                (shard.record, shard.is_below_floor) =
                    (Record::Nothing, shard.is_below_floor || at > 0);
            }
        }
        Some(false)
    }

    /// The promise that a state breaks.
    fn broken<const N: usize>(&self, state: &State<N>) -> Option<&'static str> {
        let is_lost =
            |it: &Shard| it.vote.is_some() && it.record != Record::Final && !it.has_changes;
        let is_aborted =
            state.shards.iter().any(is_lost) || state.coordinator == Coordinator::Aborted;
        let is_acknowledged = state.coordinator == Coordinator::Committed;
        let is_seen = is_acknowledged || state.shards.iter().any(|it| it.has_changes);
        let salvage = state.copy(!self.has(Flaw::SalvageSkipsUndecided));
        // With all prepares, a backup waits for the outcome.
        let backup_waits = state.are_all_prepared() && !self.has(Flaw::BackupSkipsUndecided);
        let is_wrong = |copy: [bool; N]| copy != [true; N] && (is_seen || copy != [false; N]);
        match () {
            () if is_seen && is_aborted => Some("atomicity"),
            () if state.is_in_backup && is_aborted => Some("backup"),
            () if !backup_waits && is_wrong(state.copy(false)) => Some("backup"),
            () if is_wrong(salvage) || (is_aborted && salvage != [false; N]) => Some("salvage"),
            () => None,
        }
    }

    /// The number of states, or all promises that any of them breaks.
    fn check<const N: usize>(&self) -> Result<usize, Vec<&'static str>> {
        let first = (0..1 << N).map(|locked: usize| State::<N> {
            shards: std::array::from_fn(|at| match locked >> at & 1 {
                0 => Shard::default(),
                _ => Shard { record: Record::Locks, had_locks: true, ..Shard::default() },
            }),
            coordinator: Coordinator::default(),
            has_forgotten: false,
            verdicts: [false; 2],
            is_in_backup: false,
        });
        let graph = Graph::of(first, |state| self.next(state));
        let mut broken: Vec<_> = graph.states.iter().filter_map(|it| self.broken(it)).collect();
        let is_clean = |it: &State<N>| it.shards.iter().all(|it| it.record == Record::Nothing);
        // Neither the coordinator helps, nor a request that it has sent.
        let votes = |it: &State<N>| it.shards.map(|it| it.vote);
        let is_of_leaders =
            |a: &State<N>, b: &State<N>| a.coordinator == b.coordinator && votes(a) == votes(b);
        broken.extend((!graph.always_ends(is_clean, is_of_leaders)).then_some("progress"));
        broken.sort_unstable();
        broken.dedup();
        if broken.is_empty() { Ok(graph.states.len()) } else { Err(broken) }
    }
}

impl<const N: usize> State<N> {
    fn are_all_prepared(&self) -> bool {
        self.shards.iter().all(|it| it.record == Record::Final)
    }

    /// The shards in which a copy of this state has the changes.
    fn copy(&self, trusts_prepares: bool) -> [bool; N] {
        let commits = self.shards.iter().any(|it| it.record == Record::Commit)
            || (trusts_prepares && self.are_all_prepared());
        self.shards.map(|it| it.has_changes || (commits && it.record == Record::Final))
    }
}

#[test]
fn no_state_breaks_a_promise() {
    assert_eq!([Model(None).check::<2>(), Model(None).check::<3>()], [Ok(3330), Ok(46_382)]);
}

#[test]
fn each_rule_is_needed() {
    for (flaw, promise) in [
        (Flaw::WitnessTakesLatePrepare, "atomicity"),
        (Flaw::WitnessForgetsCommit, "atomicity"),
        (Flaw::WitnessForgetsEarly, "atomicity"),
        (Flaw::DeciderForgetsEarly, "atomicity"),
        (Flaw::ForgottenCommitIsAbort, "atomicity"),
        (Flaw::InquiryAbortsFinal, "atomicity"),
        (Flaw::MissingVoteAborts, "atomicity"),
        (Flaw::LateVoteAborts, "atomicity"),
        (Flaw::NobodyPolls, "progress"),
        (Flaw::BackupSkipsUndecided, "backup"),
        (Flaw::BackupTrustsPrepares, "backup"),
        (Flaw::SalvageSkipsUndecided, "salvage"),
    ] {
        let result = Model(Some(flaw)).check::<2>();
        assert!(result.as_ref().is_err_and(|it| it.contains(&promise)), "{flaw:?}: {result:?}");
    }
    assert!(Model(Some(Flaw::OneWitnessCommits)).check::<3>().is_err());
}
