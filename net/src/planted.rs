//! The bugs that tests can plant in this crate (`crates/sim/FAULTS.md`).

coracle_raft::planted_bugs! {
    AmnesiacAdmitted "amnesiac-admitted"
        "A node whose disk is another one is let in again, though it may have forgotten votes and \
         entries (Raft paper fig. 2, persistent state).";
    StrangerUnchecked "stranger-unchecked"
        "A node that was never met is let in with any disk, though the configuration names one of \
         its starts.";
    RemovedIdAdmitted "removed-id-admitted"
        "A node with the id of a removed one is let in.";
    RefusalsOfFounders "refusals-of-founders"
        "A refused node counts the refusals among the nodes of the first start, not among the \
         current ones.";
    VoteBeforeAnswers "vote-before-answers"
        "A starting node makes links before all peers have answered \
         (docs/internals/old-copies.md).";
    EndsForgotten "ends-forgotten"
        "Each start takes the end of the log for that of all earlier starts, so an old copy passes \
         at its second start (docs/internals/old-copies.md).";
    ForkUnnoticed "fork-unnoticed"
        "Nodes that have worked with different copies of a third node's disk make links \
         (docs/internals/old-copies.md).";
    LossNoticeOvertakesRelay "loss-notice-overtakes-relay"
        "A core hears of the end of a link before the last messages that its sibling has got on \
         it (docs/internals/links.md).";
    RelayHidesLostLink "relay-hides-lost-link"
        "The cores behind a relay do not hear that its link has ended (docs/internals/links.md).";
}
