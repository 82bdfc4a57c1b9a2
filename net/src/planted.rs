//! The bugs that tests can plant in this crate (`sim/FAULTS.md`).

coracle_raft::planted_bugs! {
    AmnesiacAdmitted "amnesiac-admitted"
        "A node whose disk is another one is let in again, though it may have forgotten votes and \
         entries (Raft paper fig. 2, persistent state).";
}
