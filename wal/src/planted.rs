//! The bugs that tests can plant in this crate (`crates/sim/FAULTS.md`).

coracle_raft::planted_bugs! {
    // The log on disk.
    DurableOutOfOrder "durable-out-of-order"
        "A write that completes first makes the writes before it count as durable (Redpanda, \
         NATS: acknowledged before durable).";
    FailedWriteAcked "failed-write-acked"
        "A write that the disk has refused counts as durable (fsyncgate, hashicorp/raft#503).";
    HardStateNotRestated "hard-state-not-restated"
        "Terms and votes are not written again in a new segment, and go with the old ones \
         (docs/internals/wal-format.md).";
    BaseNotRestated "base-not-restated"
        "Where a log starts is not written again in a new segment, and goes with the old ones \
         (docs/internals/wal-format.md).";
    SegmentRecycledInUse "segment-recycled-in-use"
        "A segment is used again while one group still needs it (docs/internals/wal-format.md).";
    PayloadChecksumIgnored "payload-checksum-ignored"
        "Recovery believes payloads that were only half written or have rotted (Alagappan et al., \
         FAST 2018).";
    TornTailTakenForDamage "torn-tail-taken-for-damage"
        "A write that power loss cut short is taken for damage of what was acknowledged (Alagappan \
         et al., FAST 2018).";
    DamageTakenForTornTail "damage-taken-for-torn-tail"
        "Damage in the middle of the log is taken for its end, and what was acknowledged after it \
         is dropped (NATS 2.12.1).";
    WatermarkNotWritten "watermark-not-written"
        "Batches do not say what was durable before them, so damage looks like a torn write \
         (Alagappan et al., FAST 2018).";
    LogStartTooLate "log-start-too-late"
        "A segment names a start of the log proper that is one segment too new, and recovery skips \
         what it needs (docs/internals/wal-format.md).";
    ValuesRetiredTooEarly "values-retired-too-early"
        "A segment is used again though it holds values that the index refers to \
         (docs/internals/wal-format.md).";
    ValueReadUnchecked "value-read-unchecked"
        "A value is read from the log without looking whether it is what was written (Alagappan \
         et al., FAST 2018).";
    DamageNotReported "damage-not-reported"
        "A group that lost records to damage takes part as if it were whole (etcd#14102).";
    EchoedVoteDropped "echoed-vote-dropped"
        "A vote that stood in a damaged batch is not taken from the batch that repeats it \
         (Alagappan et al., FAST 2018).";

    // Checkpoint files.
    CheckpointRenamedBeforeSync "checkpoint-renamed-before-sync"
        "A checkpoint gets its final name before its content is on disk \
         (docs/internals/checkpoint-format.md).";
    CheckpointRemovesBoth "checkpoint-removes-both"
        "A new checkpoint removes both older ones, and nothing is left if it rots \
         (docs/internals/checkpoint-format.md).";

    IncarnationNotRestated "incarnation-not-restated"
        "The start of a segment repeats terms and votes without their incarnations \
         (docs/internals/wal-format.md).";
    RecoveryWithoutSync "recovery-without-sync"
        "Recovery takes what a killed process has written and not synced for durable \
         (docs/internals/wal-format.md).";
    PositionBeforeDurable "position-before-durable"
        "The end of the records is reported before they are durable, so peers take a power loss \
         for a rollback (docs/internals/old-copies.md).";
}
