//! The bugs that tests can plant in this crate (`crates/sim/FAULTS.md`).

crate::planted_bugs! {
    // Elections.
    VoteBeforePersist "vote-before-persist"
        "A vote is answered before it is on disk (Raft paper fig. 2, persistent state).";
    VoteTwiceInTerm "vote-twice-in-term"
        "A replica that has voted gives another candidate of the term its vote too (Raft paper \
         §5.2).";
    HardStateForgotten "hard-state-forgotten"
        "A restarted replica forgets its term and vote, and may vote again (Raft paper fig. 2, \
         persistent state).";
    PreVoteCountedAsVote "pre-vote-counted-as-vote"
        "A late answer to a pre-vote counts as a vote, though it promises nothing (thesis §9.6).";
    UpToDateByLength "up-to-date-by-length"
        "Of two logs the longer one is taken for the newer one, whatever the terms (Raft paper \
         §5.4.1).";
    UpToDateByTerm "up-to-date-by-term"
        "Of two logs that end in the same term the shorter one may win (Raft paper §5.4.1).";
    CheckQuorumOff "check-quorum-off"
        "A leader that hears no quorum goes on leading, for ever (thesis §6.2).";

    // Replication.
    AckBeforePersist "ack-before-persist"
        "An append is acknowledged before its entries are on disk (Raft paper fig. 2).";
    UnwrittenCounted "unwritten-counted"
        "A leader counts itself for entries that its own disk does not hold yet (thesis §10.2.1).";
    OldTermCounted "old-term-counted"
        "Entries of earlier terms are committed by counting replicas (Raft paper §5.4.2, fig. 8).";
    PrevTermIgnored "prev-term-ignored"
        "A follower looks only whether it has an entry before those sent, not of which term (Raft \
         paper §5.3).";
    ConflictKept "conflict-kept"
        "A follower keeps entries that contradict the leader's and acknowledges them (Raft paper \
         §5.3).";
    MatchTruncates "match-truncates"
        "An append that came late and agrees with the log cuts off what follows it (Raft paper \
         fig. 2, AppendEntries 3).";
    HeartbeatCommitUncapped "heartbeat-commit-uncapped"
        "A heartbeat tells a follower to commit more than it is known to agree with (Raft paper \
         fig. 2, AppendEntries 5).";

    // Reads.
    ReadBeforeOwnCommit "read-before-own-commit"
        "A new leader serves reads before it has committed an entry of its term (thesis §6.4, \
         step 1).";
    ReadWithoutQuorum "read-without-quorum"
        "A leader serves reads without making sure that it still leads (thesis §6.4, step 3).";
    ReadConfirmedByOldRound "read-confirmed-by-old-round"
        "A read is confirmed by echoes of a round that was sent before the read arrived (thesis \
         §6.4, step 3).";
    FollowerReadsOwnCommit "follower-reads-own-commit"
        "A follower serves a read at its own commit index without asking the leader (thesis §6.4).";

    // Damage.
    FetchedEntryUnproven "fetched-entry-unproven"
        "An entry that cannot be read is replaced by what another replica has at its index, of \
         whichever term (Raft paper §5.3, log matching).";
    LostEndUnproven "lost-end-unproven"
        "A leader drops the end of its log that it cannot read although another replica may hold \
         it (Raft paper §5.4.3, leader completeness).";
    ForgottenAsNew "forgotten-as-new"
        "A replica on a new or damaged disk takes part as if the group were new, too (Liskov and \
         Cowling, Viewstamped Replication Revisited, §4.3).";

    // Changes of members.
    LostAsksFounders "lost-asks-founders"
        "A replica that has lost its disk goes by the terms of its first members, though the group \
         has others by now (Viewstamped Replication Revisited, §7).";
    LostWaitsForAll "lost-waits-for-all"
        "A replica that has lost its disk waits for each of its first members, also for those that \
         were removed (docs/internals/decisions/repair.md).";
    NewReplicaVotes "new-replica-votes"
        "A new replica of a group votes before it holds what was committed (Raft paper §5.4.1).";

    // Slow disks.
    DiskJudgedAlone "disk-judged-alone"
        "Timeouts that include a write are the same however slow all disks are \
         (docs/internals/failover.md).";

    // Eager commits.
    LearnerGetsUnsynced "learner-gets-unsynced"
        "A sole replica adds a learner while a crash would undo its commits \
         (docs/internals/eager-commits.md).";

    // Full disks.
    GivenUpUnasked "given-up-unasked"
        "A follower deletes its data before a quorum without it has all of that \
         (docs/internals/full-disks.md).";
}
