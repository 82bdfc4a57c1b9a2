//! The bugs that tests can plant in this crate (`sim/FAULTS.md`).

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
}
