//! The bugs that tests can plant in this crate (`crates/sim/FAULTS.md`).

coracle_raft::planted_bugs! {
    // Reads.
    ReadBeforeApplied "read-before-applied"
        "A confirmed read is answered before the entries up to its index are applied (thesis §6.4, \
         step 4).";
    ReadContextReused "read-context-reused"
        "Requests for a read index share one number, so that a late answer to one confirms another \
         (etcd#20418).";
    EpochKept "epoch-kept"
        "A core confirms the reads of a leader although its replica has entered a newer term \
         (thesis §6.4, step 3).";
    SharedRoundReused "shared-round-reused"
        "A read is confirmed by a round that its core sent before the read arrived (thesis §6.4, \
         step 3).";
    FollowerAsksOldLeader "follower-asks-old-leader"
        "A follower takes its read index from the leader of an earlier term than its own \
         (docs/internals/reads.md).";
    DeposedLeaderAnswers "deposed-leader-answers"
        "A replica that does not lead any more tells a follower its commit index \
         (docs/internals/reads.md).";
    AnswerBeforeOwnCommit "answer-before-own-commit"
        "A leader tells a follower its commit index before it has committed in its term (thesis \
         §6.4, step 1).";
    AnyPairIsQuorum "any-pair-is-quorum"
        "A leader and one other replica confirm a read although they are no quorum \
         (docs/internals/reads.md).";
    FollowerKeepsOwnTime "follower-keeps-own-time"
        "A follower shows a key that has expired by its leader's log time \
         (docs/internals/reads.md).";
    SpanningReadUnconfirmed "spanning-read-unconfirmed"
        "A read of several shards trusts the leaders on its core without a round (thesis §6.4, \
         step 3).";
    SpanningReadUnchecked "spanning-read-unchecked"
        "A read of several shards ignores the entries that were committed and not applied when it \
         read (docs/internals/reads.md).";
    SpanningReadIgnoresLock "spanning-read-ignores-lock"
        "A read of several shards shows a locked key, whose transaction may be committed \
         (docs/internals/reads.md).";
    PipelinedReadUnordered "pipelined-read-unordered"
        "A read overtakes writes that the same connection has sent before it (Redis, \
         \"Pipelining\").";
    PipelineScattered "pipeline-scattered"
        "Commands that follow one which lost its leader find their way alone, and may overtake it \
         (Redis, \"Pipelining\").";
    RunScattered "run-scattered"
        "Commands for the leader on another node are sent without waiting for each other, and find \
         their way alone when it changes (Redis, \"Pipelining\").";

    // Leases.
    LeaseByTicks "lease-by-ticks"
        "A lease is counted in ticks, so it does not run out while its process stands still \
         (thesis §6.4.1).";
    LeaseFromAnswer "lease-from-answer"
        "A lease counts from when the promise arrived, not from when it was asked for (thesis \
         §6.4.1).";
    LeaseIgnoresDrift "lease-ignores-drift"
        "A lease is as long as its promise, although clocks run apart (thesis §6.4.1).";
    LeaseOutlivesTransfer "lease-outlives-transfer"
        "A leader uses its lease after it has told another replica to campaign (openraft#1747).";
    LeaseOutlivesDisk "lease-outlives-disk"
        "A leader relies on the promise of a follower that has lost its disk \
         (docs/internals/decisions/consensus.md).";
    PromiseBroken "promise-broken"
        "A follower votes and campaigns when its election timeout is over, though its promise is \
         not (sofa-jraft#25).";
    PromiseForgotten "promise-forgotten"
        "A follower votes at once after a restart (thesis §6.4.1).";
    PromiseEndsWithTerm "promise-ends-with-term"
        "A follower that hears of a newer term is free to vote (thesis §6.4.1).";
    PromisedAfterVote "promised-after-vote"
        "A core promises for a replica that has voted earlier in the same turn (thesis §6.4.1).";
    PromisedForever "promised-forever"
        "The leases of other groups keep a group whose leader has stepped down from electing one \
         (cockroach#133672).";

    // Fates of writes.
    ReplyBeforeCommit "reply-before-commit"
        "A write is answered when it is appended, not when it is committed (Raft paper §5.3).";
    ProposalMatchedByIndex "proposal-matched-by-index"
        "A write gets its answer from whatever entry is committed at its index, of whichever term \
         (thesis §6.3).";
    DeposedLeaderRetries "deposed-leader-retries"
        "A leader that falls sends its open writes to the next one, though they may be committed \
         (thesis §6.3).";
    TimedOutWriteRetried "timed-out-write-retried"
        "A write that no majority has confirmed in time is tried again, though it may be committed \
         (TiDB 2.1.7, automatic retry).";
    LostForwardRetried "lost-forward-retried"
        "A forwarded write whose link broke is sent again, though it may be executed \
         (redisraft#13).";
    ForwardOutlivesTerm "forward-outlives-term"
        "A leader appends a forwarded write that was meant for another term \
         (docs/internals/forwarding.md).";
    ResolvedWriteAppended "resolved-write-appended"
        "A leader appends a forwarded write after it has said that it was not executed \
         (docs/internals/forwarding.md).";
    ReceiptsAcknowledgedEarly "receipts-acknowledged-early"
        "A forwarded write drops the receipts of earlier ones that are not answered (thesis §6.3).";
    DroppedReceiptForgotten "dropped-receipt-forgotten"
        "A write whose receipt was dropped is taken for one that was not executed (thesis §6.3).";
    TermEndLosesAll "term-end-loses-all"
        "A leader that hears of the end of its term sends all its open writes to the next one \
         (docs/internals/forwarding.md).";
    UncertainCalledRetryable "uncertain-called-retryable"
        "A write of unknown fate is answered as certainly not executed (redisraft#23).";

    // The state machine, checkpoints, snapshots.
    EntryAppliedTwice "entry-applied-twice"
        "After a restart entries that a checkpoint holds already are applied again (etcd#13766).";
    ExpiryByWallClock "expiry-by-wall-clock"
        "Keys expire by each replica's wall clock, not by the time in the log \
         (docs/internals/decisions/time.md).";
    FlushForgetsExpiry "flush-forgets-expiry"
        "A flush drops the keys, but not when they were to expire (Redis, \"FLUSHALL\").";
    FlushAppliedTwice "flush-applied-twice"
        "After a restart a flush is applied again to a bucket whose checkpoint is newer \
         (etcd#13766).";
    FlushSparesBucket "flush-spares-bucket"
        "A flush leaves out the last bucket of its group (Redis, \"FLUSHALL\").";
    FlushOvertakes "flush-overtakes"
        "A flush does not wait for commands before it that wait for a value (Raft paper §5.3, \
         entries are applied in log order).";
    ScanInTableOrder "scan-in-table-order"
        "The cursor of a scan counts positions of a hash table, and keys are missed when it grows \
         (Redis, \"SCAN\", guarantees).";
    ScanUnconfirmed "scan-unconfirmed"
        "A scan is answered by a replica that has not made sure that it leads (thesis §6.4, step \
         3).";
    CheckpointLacksExpiries "checkpoint-lacks-expiries"
        "A checkpoint leaves out when keys expire (Raft paper §7: a snapshot is the whole state).";
    CheckpointIndexTooHigh "checkpoint-index-too-high"
        "A checkpoint claims entries that were not applied when it was taken, and recovery skips \
         them (etcd#13766).";
    SnapshotIndexTooLow "snapshot-index-too-low"
        "A bucket that is sent late names an older index than it was taken at, and its receiver \
         applies entries twice (Raft paper §7).";
    SnapshotKeepsOldKeys "snapshot-keeps-old-keys"
        "A snapshot is laid over what the follower held, and deleted keys come back (Raft paper \
         fig. 13, InstallSnapshot 7).";
    ViewMissesChanges "view-misses-changes"
        "A checkpoint or snapshot that is taken in parts lacks what was changed before its part \
         came (Raft paper §7: a snapshot is the state at one index).";
    CompactedPastCheckpoint "compacted-past-checkpoint"
        "The log is cut at the newest checkpoint, so that there is no way back from a damaged one \
         to the one before (Raft paper §7).";
    StateReleasedTooEarly "state-released-too-early"
        "Records of a bucket's only checkpoint are released because another bucket has a newer one \
         (docs/internals/wal-format.md).";
    DivergenceForgotten "divergence-forgotten"
        "That a replica has diverged is let go with the log in which it was written down, and the \
         replica serves again after a restart (docs/internals/decisions/repair.md).";
    ValuesReleasedEarly "values-released-early"
        "Old segments are used again as soon as the index needs nothing in them, although the \
         checkpoints that a restart would begin from still do \
         (docs/internals/decisions/checkpoints.md).";
    ArrivingValuesReleased "arriving-values-released"
        "Segments with long values of a bucket that is still arriving are used again: no index \
         refers to them yet (seed 12013716).";
    CheckpointFinishedEarly "checkpoint-finished-early"
        "A checkpoint becomes valid before everything that it refers to is durable in the log \
         (docs/internals/checkpoint-format.md).";
    SnapshotLacksExpiries "snapshot-lacks-expiries"
        "A snapshot for a follower does not carry when keys expire (Raft paper §7).";
    StalledBucketOvertaken "stalled-bucket-overtaken"
        "A command is applied although one before it in its bucket waits for a value (Raft paper \
         §5.3, entries are applied in log order).";
    MovedOverNewer "moved-over-newer"
        "A value that is moved out of an old segment replaces one that was written meanwhile \
         (Bitcask merge races).";

    // The comparison of replicas.
    UnaskedDeleteSkipped "unasked-delete-skipped"
        "A replica does not delete what no client of its own asks it to delete (Raft paper §2, \
         replicated state machines).";
    DivergedReplicaServes "diverged-replica-serves"
        "A replica that is known to hold something else than the others goes on serving \
         (docs/internals/decisions/repair.md).";

    // Damage.
    RepairTakesAnyVersion "repair-takes-any-version"
        "A damaged value is replaced by whatever another replica has for its key by then \
         (Alagappan et al., FAST 2018: an entry is repaired by the same entry).";
    LostWithoutProof "lost-without-proof"
        "A command goes on without the value that it changes although no other replica has shown \
         a later one (Alagappan et al., FAST 2018).";
    LostEntrySkipped "lost-entry-skipped"
        "An entry that cannot be read is passed over as if it were empty (Alagappan et al., FAST \
         2018).";

    // Sessions.
    SnapshotLacksSessions "snapshot-lacks-sessions"
        "A snapshot for a follower leaves out the sessions (thesis §6.3).";
    MoveLosesSessions "move-loses-sessions"
        "A shard moves to a new replica without its sessions (docs/sessions.md).";
    CheckpointLacksSessions "checkpoint-lacks-sessions"
        "A checkpoint leaves out the sessions (thesis §6.3).";
    ReplySavedBeforeCommit "reply-saved-before-commit"
        "A leader answers a retry as soon as the first attempt is in its log (thesis §6.3).";
    RepliesTrimmedEarly "replies-trimmed-early"
        "A newer command drops replies that are not acknowledged (thesis §6.3).";
    EvictionForgotten "eviction-forgotten"
        "The retry of an evicted session is taken for a new session (thesis §6.3).";

    // Transactions.
    ReadIgnoresLock "read-ignores-lock"
        "A read returns the old value of a key that a prepared transaction has locked (Peng and \
         Dabek, OSDI 2010, §2.2).";
    WriteIgnoresLock "write-ignores-lock"
        "A write on a locked key enters the log (docs/internals/transactions.md).";
    LockedWhenApplied "locked-when-applied"
        "A leader knows a lock only once its prepare is applied (docs/internals/transactions.md).";
    NewLeaderWritesAtOnce "new-leader-writes-at-once"
        "A new leader takes writes before it knows the locks of earlier terms \
         (docs/internals/transactions.md).";
    ConditionIgnoresLog "condition-ignores-log"
        "A leader compares versions, though writes on those keys are not applied yet \
         (docs/internals/transactions.md).";
    ReadsNotVerified "reads-not-verified"
        "Values of several shards are returned without a second look at their versions (Afek et \
         al., JACM 1993, double collect).";
    MissingKeyUnversioned "missing-key-unversioned"
        "A key that is missing twice is taken to have been missing in between (the ABA problem).";
    ParticipantAbortsAlone "participant-aborts-alone"
        "A shard aborts a prepared transaction after a timeout, without asking (Bernstein et al. \
         1987, §7.4).";
    LatePrepareAccepted "late-prepare-accepted"
        "An abort does not block a prepare that comes after it (docs/internals/transactions.md).";
    UnknownDecisionRetried "unknown-decision-retried"
        "A coordinator takes a decision without an answer for an abort (Bernstein et al. 1987, \
         §7.4).";
    DecisionForgottenEarly "decision-forgotten-early"
        "A decision is dropped although a participant may lack it (Mohan et al. 1986, presumed \
         abort).";
    WitnessTakesLatePrepare "witness-takes-late-prepare"
        "A witness takes a final prepare after it has said that it has none \
         (docs/internals/one-round.md).";
    LateVoteSaysYes "late-vote-says-yes"
        "A final prepare counts because it is in the log, although its witness has not taken it \
         (docs/internals/one-round.md).";
    WitnessForgetsCommit "witness-forgets-commit"
        "A witness keeps no record of a commit, so it seems never to have been prepared \
         (docs/internals/one-round.md).";
    InquiryAbortsFinal "inquiry-aborts-final"
        "An inquiry aborts a final prepare, whose client may have its reply \
         (docs/internals/one-round.md).";
    MissingVoteAborts "missing-vote-aborts"
        "A coordinator that lacks a vote aborts without the deciding bucket \
         (docs/internals/one-round.md).";
    FirstWitnessCommits "first-witness-commits"
        "Recovery commits as soon as one witness has its prepare (docs/internals/one-round.md).";
    BackupSkipsUndecided "backup-skips-undecided"
        "A backup leaves out a transaction that all shards have prepared and none has finished \
         (docs/internals/backups.md).";
    BackupTrustsPrepares "backup-trusts-prepares"
        "A backup has a transaction that all shards have prepared, and that is then withdrawn \
         (docs/internals/backups.md).";
    SalvageSkipsUndecided "salvage-skips-undecided"
        "A salvage aborts a transaction that all shards have prepared (docs/internals/salvage.md).";
    PrepareOutlivesLog "prepare-outlives-log"
        "The index points into a prepare whose segment the log has given up since \
         (docs/internals/one-round.md).";
    LookalikeCounts "lookalike-counts"
        "A pass counts although it has taken a missing key for one with a similar name \
         (docs/internals/scripts.md).";
    OlderPrepareWaits "older-prepare-waits"
        "Prepares wait for locks whatever their age, and so for each other \
         (docs/internals/one-round.md).";
    TentativeFetchTrusted "tentative-fetch-trusted"
        "A batch that changes nothing is answered from a sibling's unsynced keys \
         (docs/internals/eager-commits.md).";
    ExpiryFailsLockHolder "expiry-fails-lock-holder"
        "A key that expires fails the transaction that has locked and then read it \
         (docs/internals/transactions.md).";
    ReadChasesClock "read-chases-clock"
        "A read waits for the keys that have expired while it waited for a clock entry \
         (docs/internals/waits.md).";
    LockedKeyExpires "locked-key-expires"
        "A key is removed at its expiry while a transaction has locked it \
         (docs/internals/transactions.md).";
    CheckpointLacksTransactions "checkpoint-lacks-transactions"
        "A checkpoint leaves out prepared transactions and decisions (Raft paper §7).";
    SnapshotLacksTransactions "snapshot-lacks-transactions"
        "A snapshot for a follower leaves out prepared transactions and decisions (Raft paper §7).";
    ExtensionDropped "extension-dropped"
        "A bucket drops the second prepare of a transaction, because the first one had locked keys \
         of other buckets only (docs/internals/transactions.md).";
    FetchWaitsWithLocks "fetch-waits-with-locks"
        "An attempt that holds locks lets its fetch wait for one that is still taking its own \
         (Coffman et al. 1971, circular wait).";
    LocksStarveReads "locks-starve-reads"
        "A lock is applied right behind the end of another, although reads wait for that key \
         (docs/internals/transactions.md).";
    WatchFailsUncommitted "watch-fails-uncommitted"
        "A transaction is told that a watched key has changed, by a command of its batch that is \
         not committed (docs/internals/transactions.md).";
    GuessNotChecked "guess-not-checked"
        "A pass counts although a key that it took to be missing exists \
         (docs/internals/transactions.md).";
    UndeclaredKeyUnchecked "undeclared-key-unchecked"
        "A key that a script reads without declaring it is no condition of the commit (Kung and \
         Robinson 1981, the read set).";
    ProbeIgnoresVersion "probe-ignores-version"
        "A leader answers a probe from a newer collection than the one that was fetched \
         (docs/internals/transactions.md).";

    // Collections.
    EditKeepsVersion "edit-keeps-version"
        "A write on a collection leaves the version of its key as it was, so that transactions \
         miss it (docs/internals/transactions.md).";
    EditsOnExpiredRows "edits-on-expired-rows"
        "A transaction that found a collection expired adds its rows to the old ones (Redis, \
         \"EXPIRE\").";
    EditsExpireWhileLocked "edits-expire-while-locked"
        "The edits of a transaction are dropped if their collection's time has passed while it was \
         locked (docs/internals/transactions.md).";
    FetchesMixed "fetches-mixed"
        "Two fetches from one shard count as one consistent read (Afek et al., JACM 1993, double \
         collect).";
    FullNodeRefusesPops "full-node-refuses-pops"
        "A pop counts as adding data, because a session may save its reply (Redis, \"maxmemory\").";
    PopOutgrowsReply "pop-outgrows-reply"
        "A pop removes more elements than a reply may hold (docs/limits.md).";
    PopByTreeShape "pop-by-tree-shape"
        "A set that fits one leaf pops its first members, although leaves differ between replicas \
         (Raft paper §2, replicated state machines).";
    CloneCountedTwice "clone-counted-twice"
        "The rows that a checkpoint shares with a bucket count twice against the memory budget \
         (docs/limits.md).";
    CloneFreedAtOnce "clone-freed-at-once"
        "A large collection is freed in one turn, by whoever drops its last clone \
         (docs/internals/decisions/runtime.md).";
    SnapshotLosesRows "snapshot-loses-rows"
        "A snapshot has only the first part of a collection that spans pieces (Raft paper §7).";
    CheckpointLosesRows "checkpoint-loses-rows"
        "A checkpoint has only the first part of a collection that spans pieces (Raft paper §7).";

    // Queues.
    PushOvertakes "push-overtakes"
        "A push does not wait for the earlier writes of its connection in other buckets \
         (docs/blocking.md).";
    DepartedWaiterPops "departed-waiter-pops"
        "A blocked command takes an element after its client has closed the connection \
         (docs/blocking.md).";
    WakeUpLost "wake-up-lost"
        "A key is not polled again for the waiters behind one that was woken \
         (docs/internals/decisions/blocking.md).";
    KeyPriorityIgnored "key-priority-ignored"
        "A waiter pops the key that woke it, although an earlier key has elements (Redis, \
         \"BLPOP\").";
    UnknownPopRepeated "unknown-pop-repeated"
        "A waiter tries again after a try whose outcome is unknown (docs/blocking.md).";

    // Backups.
    BackupWithoutSeal "backup-without-seal"
        "A backup takes each shard as it is when it is asked, without a pause or a second look \
         (docs/internals/backups.md).";
    SealIgnoresWrites "seal-ignores-writes"
        "A seal trusts that its shard is still paused, and does not compare the last write \
         (Afek et al., JACM 1993, double collect).";
    BackupIgnoresPrepares "backup-ignores-prepares"
        "A backup leaves out the changes of transactions that are decided and not finished \
         (docs/internals/backups.md).";

    // Moves.
    MembershipForgotten "membership-forgotten"
        "A checkpoint releases the record of the membership at the log's base (Raft paper §7).";
    RemovalTermForgotten "removal-term-forgotten"
        "A removed replica deletes its term with its data, and follows a deposed leader afterwards \
         (docs/internals/decisions/moves.md).";
    DeletedByConfiguration "deleted-by-configuration"
        "A replica deletes its data as soon as a configuration puts its shard elsewhere \
         (docs/internals/decisions/moves.md).";
    ReplacementForever "replacement-forever"
        "A disk that has replaced another counts as lost also for groups that are created later \
         (docs/internals/decisions/repair.md).";
    OldConfigurationFollowed "old-configuration-followed"
        "A leader with an outdated configuration reverses a newer move \
         (docs/internals/decisions/moves.md).";

    RunPassesScript "run-passes-script"
        "A command begins while a script before it is in flight, and misses a write to a key that \
         the script has not declared (docs/internals/pipelines.md).";
    ReadRunKeepsSuffix "read-run-keeps-suffix"
        "A read run repeats a read whose key has changed, and keeps the older results behind it \
         (docs/internals/pipelines.md).";
    UncertainRunContinues "uncertain-run-continues"
        "A pipeline goes on behind a write whose outcome is unknown (docs/internals/pipelines.md).";
    RefusalOvertaken "refusal-overtaken"
        "A pipeline goes on behind a write that was refused for now (docs/internals/pipelines.md).";
    FallbackPassesCut "fallback-passes-cut"
        "Commands leave a failed batch, and the rest of their run stays in the queue \
         (docs/internals/pipelines.md).";
    YoungerPrepareRefused "younger-prepare-refused"
        "Batches of several cores do not queue by age, and keep aborting each other \
         (docs/internals/one-round.md).";
    OverlapLoggedByGroup "overlap-logged-by-group"
        "Overlapped writes are logged group by group, although the log splits them over several \
         disk writes (docs/internals/pipelines.md).";
    LimitCaughtByPcall "limit-caught-by-pcall"
        "A script that meets a limit keeps its other writes (docs/limits.md).";
    UnboundedExecLogged "unbounded-exec-logged"
        "A transaction on one bucket is logged although it may meet a limit halfway \
         (docs/internals/decisions/limits.md).";
    FreeMemorySpentTwice "free-memory-spent-twice"
        "Each core takes all free memory of its node, whatever the others take \
         (docs/internals/decisions/memory.md).";
    DeadFollowerStaysFull "dead-follower-stays-full"
        "The report of a full follower stops growth even after the follower has fallen silent \
         (docs/internals/decisions/memory.md).";
    FormerCheckpointAdopted "former-checkpoint-adopted"
        "A replica that was rebuilt in place starts from a checkpoint of its predecessor \
         (docs/internals/checkpoint-format.md).";
    FormerCheckpointIsFallback "former-checkpoint-is-fallback"
        "A predecessor's checkpoint counts as the older one of a replica's two \
         (docs/internals/checkpoint-format.md).";
    OpenCheckpointCounts "open-checkpoint-counts"
        "A new replica is written to a checkpoint that began before it \
         (docs/internals/checkpoint-format.md).";
    CheckpointNumbersRestart "checkpoint-numbers-restart"
        "Checkpoints are numbered from 1 again when all files are lost, below the incarnations \
         (docs/internals/checkpoint-format.md).";
    EffectGuessed "effect-guessed"
        "A replica that cannot read a string applies `PFADD` as if it were a HyperLogLog \
         (docs/internals/decisions/repair.md).";
    ValueVersionUnchecked "value-version-unchecked"
        "A record with the right key and length is taken for the value that the index means \
         (docs/internals/decisions/repair.md).";
    ReplayUsesNewLimit "replay-uses-new-limit"
        "Applying an entry has the limits of a large command, and executes what was refused \
         (docs/internals/decisions/limits.md).";
    LargeOvertaken "large-overtaken"
        "Later reads of a pipeline pass one that is too large for a step \
         (docs/internals/large-commands.md).";
    HeartbeatOutlivesAttempt "heartbeat-outlives-attempt"
        "A leader never recovers a transaction that was renewed once \
         (docs/internals/large-commands.md).";
    PieceStagedTwice "piece-staged-twice"
        "A piece without an answer is sent again under a new number \
         (docs/internals/large-commands.md).";
    PieceReopensAbort "piece-reopens-abort"
        "A late piece begins a transaction again that its deciding bucket has aborted \
         (docs/internals/large-commands.md).";
    StagedKeysFreedEarly "staged-keys-freed-early"
        "Writes follow the outcome of a staged transaction, ahead of its pieces \
         (docs/internals/large-commands.md).";
    FinishCountsPerShard "finish-counts-per-shard"
        "An entry finishes a piece in the first bucket that has one, whichever that is here \
         (docs/internals/large-commands.md).";
    OldReadPassesHalfKey "old-read-passes-half-key"
        "A read that has waited for an earlier lock sees a key that is half changed \
         (docs/internals/large-commands.md).";
    ForgetBeforeLastPiece "forget-before-last-piece"
        "A late abort drops the remaining pieces of a commit whose decision is forgotten \
         (docs/internals/large-commands.md).";
    CutDuringFinish "cut-during-finish"
        "A backup leaves out the pieces that are not applied yet (docs/internals/backups.md).";
    SalvageSkipsPiece "salvage-skips-piece"
        "A salvage commits a staged transaction of which pieces are lost \
         (docs/internals/salvage.md).";
    HeaderKeepsNameSlot "header-keeps-name-slot"
        "A command on a colocated database names the slot that its key has in database 0 \
         (docs/internals/decisions/databases.md).";
    UnwrittenBatchUnconfirmed "unwritten-batch-unconfirmed"
        "A batch that has read its own replica and writes nothing is answered without a round \
         (docs/internals/leader-execution.md).";
    CommitOutlivesTerm "commit-outlives-term"
        "What a deposed leader has computed by its own log time is sent to the next leader \
         (docs/internals/leader-execution.md).";
    ResolveAsksOneBucket "resolve-asks-one-bucket"
        "The receipt of a delegation is kept in another bucket than its sender asks \
         (docs/internals/leader-execution.md).";
    FenceCheckedOnArrival "fence-checked-on-arrival"
        "A delegation is appended although a `Resolve` has passed it in its queue \
         (docs/internals/leader-execution.md).";
    ReceiptSaysOk "receipt-says-ok"
        "The receipt of a delegation lacks the replies to its commands \
         (docs/internals/leader-execution.md).";
    OverrunKeepsCopies "overrun-keeps-copies"
        "A script that is too long for a core keeps what it has written there \
         (docs/internals/leader-execution.md).";
    AnyCommandAcknowledges "any-command-acknowledges"
        "Any command of its connection ends a hold (docs/internals/holds.md).";
    AnyCloseAcknowledges "any-close-acknowledges"
        "Any orderly close of its connection ends a hold (docs/internals/holds.md).";
    CoordinatorHoldsNothing "coordinator-holds-nothing"
        "A coordinated pop stores no hold (docs/internals/holds.md).";
    UncertainPopForgotten "uncertain-pop-forgotten"
        "A pop with an unknown outcome counts as delivered (docs/internals/holds.md).";
    UnsentReplyReleased "unsent-reply-released"
        "A reply that has not left when its connection ends counts as delivered \
         (docs/internals/holds.md).";
    RestartReleasesHolds "restart-releases-holds"
        "A core takes the holds of its earlier start for delivered (docs/internals/holds.md).";
    AbandonedAlwaysRequeued "abandoned-always-requeued"
        "An element that may be delivered returns to any queue (docs/internals/holds.md).";
    TroubleIgnored "trouble-ignored"
        "A worker that leaves because its node has failed it releases its job \
         (docs/internals/holds.md).";
    DeliveredReplyReturned "delivered-reply-returned"
        "A hold whose release is late or lost returns to its queue (docs/internals/holds.md).";
    RequeueIgnoresCounter "requeue-ignores-counter"
        "An element returns although its hold was renewed (docs/internals/holds.md).";
    ReserveIgnoresSplice "reserve-ignores-splice"
        "Coordinated pushes may use the memory of workers (docs/internals/failover.md).";
    SlowNodeLeads "slow-node-leads"
        "A slow node keeps its leaderships (docs/internals/failover.md).";
    OnlyLeadersRecord "only-leaders-record"
        "Followers keep no events for the time when they lead \
         (docs/internals/key-events.md).";
    CursorFollowsApplied "cursor-follows-applied"
        "A cursor passes entries that wait for a value \
         (docs/internals/key-events.md).";
    FloorIgnoresSnapshots "floor-ignores-snapshots"
        "A journal claims to have the events that a snapshot has replaced \
         (docs/internals/key-events.md).";
    FloorOffByOne "floor-off-by-one"
        "A cursor just before the last dropped entry gets no gap \
         (docs/internals/key-events.md).";
    NotesAtPrepare "notes-at-prepare"
        "The events of a transaction are recorded before its decision \
         (docs/internals/key-events.md).";
    DeadKeyReplacedSilently "dead-key-replaced-silently"
        "A transaction overwrites an expired key without the event `expired` \
         (docs/internals/key-events.md).";
    NarrowAnswerMovesCursor "narrow-answer-moves-cursor"
        "A poll for fewer events than are wanted now moves the cursor \
         (docs/internals/key-events.md).";

    // Nodes with different numbers of cores.
    RoundCoversNode "round-covers-node"
        "The answer of one core confirms a read round for all cores of its node \
         (docs/internals/decisions/core-counts.md).";
    PromiseCoversNode "promise-covers-node"
        "A core that renews its lease also keeps the shards of its siblings from electing \
         (docs/internals/decisions/core-counts.md).";
    TimeToEqualCores "time-to-equal-cores"
        "Log time is sent only to cores of the same number \
         (docs/internals/decisions/core-counts.md).";

    // Refusals, limits and redelivery.
    WritePassesRefusal "write-passes-refusal"
        "A write is executed behind a refused read, or a limit (docs/internals/pipelines.md).";
    JudgedByStoreAlone "judged-by-store-alone"
        "A leader appends a write that fits its store, whatever the entries before it will do \
         (docs/internals/large-commands.md).";
    UnreadReplyAcknowledged "unread-reply-acknowledged"
        "A pipelined pop ends the holds of the pops before it (docs/internals/holds.md).";

    // Sentinels.
    EachNodeSucceeds "each-node-succeeds"
        "Each node that misses the master appoints itself (docs/internals/sentinel.md).";
    OldMasterNamed "old-master-named"
        "A node that was away names a master before it has heard the others \
         (docs/internals/sentinel.md).";
    AnyMissingLeaderUnfits "any-missing-leader-unfits"
        "A shard that is down for all makes all nodes unfit (docs/internals/sentinel.md).";
    MasterReturns "master-returns"
        "The best node becomes the master again whenever it is fit (docs/internals/sentinel.md).";
    MasterLostWithOneLink "master-lost-with-one-link"
        "A master is replaced although other nodes hear it (docs/internals/sentinel.md).";

    // Scripts that wait for their keys.
    WaitOutlivesAttempt "wait-outlives-attempt"
        "A script that still waits for an aborted attempt takes the job of a later one \
         (docs/internals/scripts.md).";
    StaleErrorReported "stale-error-reported"
        "The error of a script counts although its keys have changed (docs/internals/scripts.md).";
    ScriptWaitsForDeadShard "script-waits-for-dead-shard"
        "A script holds up its queue while it waits for a shard without a leader \
         (docs/internals/scripts.md).";
    TimeNotRevised "time-not-revised"
        "A script keeps its `TIME` although it has read a newer key (docs/internals/scripts.md).";
    ToldTimeRestamped "told-time-restamped"
        "A leader's stamp replaces the `TIME` that a commit carries (docs/internals/scripts.md).";

    // Listings and flushes.
    GuardIgnoresPrepares "guard-ignores-prepares"
        "A listing counts although a prepared transaction may have changed its keys \
         (docs/internals/guards.md).";
    VanishedKeyListed "vanished-key-listed"
        "A script lists a key that has expired before it reads it (docs/internals/guards.md).";
    GuardMissesRemoval "guard-misses-removal"
        "A key that is removed behind the walk stays listed (docs/internals/guards.md).";
    ReadIndexPassesFlush "read-index-passes-flush"
        "A follower gets a read index while a flush holds its shard (docs/internals/guards.md).";
    CutSplitsFlush "cut-splits-flush"
        "A backup has a flush in only some shards (docs/internals/backups.md).";

    // Deposed leaders.
    ConfirmationOutlivesTerm "confirmation-outlives-term"
        "The read that is to confirm a leader's term is served after it has become a follower \
         (docs/internals/leader-execution.md).";

    // Eager commits.
    ReadShowsUnsynced "read-shows-unsynced"
        "A read of a key is answered before its version is durable \
         (docs/internals/eager-commits.md).";
    MissShowsUnsyncedDelete "miss-shows-unsynced-delete"
        "A key is reported missing before its removal is durable \
         (docs/internals/eager-commits.md).";
    VoteLeavesBeforeSync "vote-leaves-before-sync"
        "Another core gets a vote before its entry is durable (docs/internals/eager-commits.md).";
    DecisionLeavesBeforeSync "decision-leaves-before-sync"
        "Another core is told a decision that is not durable (docs/internals/eager-commits.md).";
    EventLeavesBeforeSync "event-leaves-before-sync"
        "A feed gets the events of entries that are not durable \
         (docs/internals/eager-commits.md).";
    WritePassesUnsynced "write-passes-unsynced"
        "A write goes to another log before the writes that it follows are durable \
         (docs/internals/eager-commits.md).";
    CheckpointTrustsAppend "checkpoint-trusts-append"
        "A checkpoint is finished with entries that are committed, but not durable \
         (docs/internals/eager-commits.md).";
    StretchPassesUnappended "stretch-passes-unappended"
        "A pipeline goes on to another shard although its last write is not in the log \
         (docs/internals/eager-commits.md).";
    AppliesSpanWrites "applies-span-writes"
        "The entries of a one-phase commit are divided among disk writes \
         (docs/internals/eager-commits.md).";
    SecondShardRefuses "second-shard-refuses"
        "A one-phase commit appends its first entry before the other shards have admitted theirs \
         (docs/internals/eager-commits.md).";
    CutBetweenApplies "cut-between-applies"
        "The shards of a one-phase commit do not commit in one step \
         (docs/internals/eager-commits.md).";

    // Doing each thing once.
    PeekPassesAnsweredSet "peek-passes-answered-set"
        "A sole replica answers a read at once although it has not applied all that is committed \
         (docs/internals/reads.md).";
    CopyInstalledForOtherEntry "copy-installed-for-other-entry"
        "A replica takes a coordinator's copy of a collection for other edits of its key \
         (docs/internals/transactions.md).";
    HsetKeepsDuplicate "hset-keeps-duplicate"
        "An `HSET` that names a new field twice adds it twice (docs/internals/collections.md).";
    LoneLeafStaleChecksum "lone-leaf-stale-checksum"
        "A collection of one leaf keeps its checksum when it is edited \
         (docs/internals/collections.md).";
    AbortedPassCounts "aborted-pass-counts"
        "A pass that has exceeded its step is committed as far as it got \
         (docs/internals/large-commands.md).";

    // Shared syncs.
    EarlyTryNotRearmed "early-try-not-rearmed"
        "A line is not polled again after a promised element has not come \
         (docs/internals/shared-syncs.md).";
    RefusedPushWakesForEver "refused-push-wakes-for-ever"
        "A promise is made before its push is admitted, so each retry costs an empty pop \
         (docs/internals/shared-syncs.md).";
    PreviewIgnoresLaterWrite "preview-ignores-later-write"
        "The version of a preview holds although a write has followed the outcome \
         (docs/internals/shared-syncs.md).";
    PreviewShowsAbort "preview-shows-abort"
        "A preview has the changes of an aborted transaction (docs/internals/shared-syncs.md).";

    // Reads on other cores.
    ConfirmedBeforeAllHaveRead "confirmed-before-all-have-read"
        "A core confirms its share of a read while another has not read yet \
         (docs/internals/reads.md).";
    SiblingReusesRound "sibling-reuses-round"
        "A share is confirmed by a round that was sent before all cores had read \
         (docs/internals/reads.md).";
    ConfirmedOnOtherReplica "confirmed-on-other-replica"
        "A share is confirmed by a replica that does not have its versions \
         (docs/internals/reads.md).";
    SiblingIgnoresLock "sibling-ignores-lock"
        "A read that a sibling has sent shows a locked key (docs/internals/reads.md).";

    // Delegations to siblings, and several in flight.
    SiblingTimeoutRepeatsBatch "sibling-timeout-repeats-batch"
        "Commands are executed again because the sibling that has them is slow \
         (docs/internals/leader-execution.md).";
    SecondDelegationOvertakes "second-delegation-overtakes"
        "A connection has commands in two delegations (docs/internals/leader-execution.md).";
    ReturnedSuffixOvertaken "returned-suffix-overtaken"
        "The commands that a delegation returns get behind later ones \
         (docs/internals/leader-execution.md).";
    DelegationCircles "delegation-circles"
        "A core delegates the commands that were delegated to it \
         (docs/internals/leader-execution.md).";

    // Leaders by core.
    BalanceUsesFoundersCores "balance-uses-founders-cores"
        "Leaders are balanced as if all nodes had the founders' number of cores \
         (docs/internals/decisions/core-counts.md).";
    RebalanceNeverSettles "rebalance-never-settles"
        "The controller stores leaders that it finds uneven again \
         (docs/internals/decisions/core-counts.md).";

    // Safety, repairs and upgrades.
    LaggingVoterCounts "lagging-voter-counts"
        "A voter that lacks committed entries counts as healthy \
         (docs/internals/decisions/safety.md).";
    DownNodeHasSpace "down-node-has-space"
        "A leader takes writes that only a node that is down would have room for \
         (docs/internals/decisions/safety.md).";
    StepIgnoresZones "step-ignores-zones"
        "A step of a move gives one zone a majority (docs/internals/decisions/safety.md).";
    RepairFillsSurvivors "repair-fills-survivors"
        "The moves of the auto policy take all memory of a node \
         (docs/internals/decisions/safety.md).";
    PolicyTrustsOneLink "policy-trusts-one-link"
        "The auto policy drains a node that only the controller's leader does not hear \
         (docs/internals/decisions/safety.md).";
    OnlyOwnConsentCounts "only-own-consent-counts"
        "The feature level rises although another node holds it \
         (docs/internals/decisions/upgrades.md).";
    LevelRisesWithoutNode "level-rises-without-node"
        "The feature level rises while a node is down, which may have gone back \
         (docs/internals/decisions/upgrades.md).";

    // Expiry of fields.
    ConditionIgnoresSweep "condition-ignores-sweep"
        "A transaction commits its edits of a hash behind a sweep that is not applied yet \
         (docs/internals/field-expiry.md).";
    SweepIgnoresLock "sweep-ignores-lock"
        "Fields are removed from a hash that a transaction has locked \
         (docs/internals/field-expiry.md).";
    SweepKeepsVersion "sweep-keeps-version"
        "A hash keeps its version when fields expire (docs/internals/field-expiry.md).";
    ExecSeesDueFields "exec-sees-due-fields"
        "A transaction on one bucket is appended without a sweep of its keys \
         (docs/internals/field-expiry.md).";
    AnsweringReplicaSweeps "answering-replica-sweeps"
        "The replica that answers a transaction removes the fields that are due by a clock of \
         its own, which is a minute ahead (Valkey #3060).";
    ReadTakesNewTime "read-takes-new-time"
        "A read waits for the fields that have come due since it arrived \
         (docs/internals/field-expiry.md).";
    SweepLeavesRestVisible "sweep-leaves-rest-visible"
        "A sweep in the background does not hide the due fields that it leaves \
         (docs/internals/field-expiry.md).";
    UnappliedExpiryIgnored "unapplied-expiry-ignored"
        "A write sees what has expired by a time that an unapplied entry sets \
         (docs/internals/field-expiry.md).";
    HsetKeepsTime "hset-keeps-time" "HSET leaves the time of a field (Redis, \"HEXPIRE\").";
    IncrementDropsTime "increment-drops-time"
        "An increment removes the time of its field (Redis #14218).";

    // Held expiry.
    NewLeaderReleasesExpiry "new-leader-releases-expiry"
        "A new leader corrects the Unix time of a shard that holds expiry (RedisShake #981).";
    DeliveryTimesBecomeZero "delivery-times-become-0"
        "While expiry is held, XCLAIM cuts the time of a delivery down to the shard's \
         (docs/internals/following.md).";

    // Waits, and commands on the whole keyspace.
    HoldStopsSweep "hold-stops-sweep"
        "The hold of a guard stops the sweep that its own command waits for \
         (docs/internals/waits.md).";
    FetchWaitsForLockedSweep "fetch-waits-for-locked-sweep"
        "A fetch that holds locks waits for the due fields of a hash whose lock waits for those \
         (docs/internals/waits.md).";
    OldQueueKeepsLargeTurn "old-queue-keeps-large-turn"
        "A large command waits for ever behind those that keep coming to an older queue \
         (docs/internals/waits.md).";
    GuardsQueueApart "guards-queue-apart"
        "Two guards take turns in different shards, and each gets a barrier that the other needs \
         (docs/internals/waits.md).";
    SizeUnguarded "size-unguarded"
        "DBSIZE adds the counts that shards had at different moments (docs/internals/guards.md).";
    RandomKeyUnguarded "random-key-unguarded"
        "RANDOMKEY finds no key because it has moved between shards (docs/internals/guards.md).";
    ListingShowsDueHash "listing-shows-due-hash"
        "A listing returns a hash whose last field has expired (docs/internals/field-expiry.md).";
    ConditionIgnoresEndedHash "condition-ignores-ended-hash"
        "A transaction brings back a hash that a listing has missed since its last field expired \
         (docs/internals/field-expiry.md).";

    // Hidden fields.
    WriteSeesHiddenField "write-sees-hidden-field"
        "A write on a coordinator's copy finds a field that is hidden \
         (docs/internals/field-expiry.md).";
    EntrySeesHiddenField "entry-sees-hidden-field"
        "A write is appended behind a sweep that only hides fields \
         (docs/internals/field-expiry.md).";
    HidingOutlivesRestart "hiding-outlives-restart"
        "A leader that has loaded a locked hash trusts that its due fields are still hidden \
         (docs/internals/field-expiry.md).";
    // Sessions in pipelines.
    WritePassesSessionRefusal "write-passes-session-refusal"
        "A write is executed behind one that its session has refused \
         (docs/internals/pipelines.md).";
    WriteFollowsSession "write-follows-session"
        "A write begins before it is known whether a session refuses the one before it \
         (docs/internals/pipelines.md).";
    // The split.
    WholeCoreCreatesChild "whole-core-creates-child"
        "A message creates a replica that the split then makes again (CockroachDB #7600; TiKV \
         #8084).";
    RepeatedSplitForgets "repeated-split-forgets"
        "A split that is repeated after a crash drops the votes and entries of the new groups \
         (docs/internals/split.md).";
    RefilledReplicaSplits "refilled-replica-splits"
        "A replica that was filled after the split makes new ones that vote, although its lost \
         disk has had them (docs/internals/split.md).";
    SplitKeepsReads "split-keeps-reads"
        "A leader serves the reads that have waited for the split, without their buckets (TiKV \
         #1682).";
    WriteFollowsSplit "write-follows-split"
        "A whole group appends writes behind its split (docs/internals/split.md).";
    SplitKeepsLocks "split-keeps-locks"
        "A group splits while a transaction is prepared in it (docs/internals/split.md).";
    WholeReplicaTakesShard "whole-replica-takes-shard"
        "A whole replica takes the snapshot of one shard for that of all its buckets (TiKV #529).";
    WholeGroupMovesOn "whole-group-moves-on"
        "A whole group follows a placement that is meant for its first shard (TiKV #17602).";
    GroupingUnchecked "grouping-unchecked"
        "A group takes a request from a core that means other buckets by it \
         (docs/internals/split.md).";
    SplitLogReleased "split-log-released"
        "A whole group's log goes before checkpoints hold the new groups \
         (docs/internals/split.md).";
    // Lanes of groups.
    BatchResolvedInOneBucket "batch-resolved-in-one-bucket"
        "Of a forwarded batch in doubt, only the first bucket is asked for its receipts \
         (docs/internals/forwarding.md).";
    // Full nodes.
    FullDisksBecomeMajority "full-disks-become-majority"
        "Groups that each have one full disk fill both, which are the majority of a third \
         (docs/internals/full-disks.md).";
    ReserveNeverRegained "reserve-never-regained"
        "Garbage behind live values is not freed, so small writes use up the reserve of a full \
         disk for good (docs/internals/full-disks.md).";
    BookkeepingUnbounded "bookkeeping-unbounded"
        "A full node takes any number of times to live, and of other writes that add no new data \
         (docs/operations/memory.md).";
    BurstTakesReserve "burst-takes-reserve"
        "A follower stores all that arrives until its driver looks at the disk again \
         (docs/internals/full-disks.md).";
    RebuildIgnoresVotes "rebuild-ignores-votes"
        "A full follower deletes its replica while another one cannot vote, so that no leader can \
         be elected (docs/internals/full-disks.md).";
    FullFollowerStays "full-follower-stays"
        "A follower that a full disk has left behind keeps its data after that was deleted \
         (docs/internals/full-disks.md).";
}
