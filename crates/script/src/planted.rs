//! The bugs that tests can plant in this crate (`crates/sim/FAULTS.md`).

coracle_raft::planted_bugs! {
    ViewSurvivesRawset "view-survives-rawset"
        "The views of globals and libraries are used again after a script has written to one \
         (docs/internals/lua.md).";
    ArgvSurvivesRun "argv-survives-run"
        "A run without arguments finds the `ARGV` of the run before it \
         (docs/internals/lua.md).";
    LibraryKeepsState "library-keeps-state"
        "A function finds what an earlier call has left in the variables of its library \
         (docs/internals/lua.md).";
    HostOutlivesRun "host-outlives-run"
        "A Lua state keeps its pointer to the host of a run that has ended \
         (docs/internals/lua.md).";
    RefusalSwallowed "refusal-swallowed"
        "A run goes on, or ends with an ordinary error, after Lua was refused memory \
         (docs/internals/lua.md).";
    UnpackTrustsLength "unpack-trusts-length"
        "`unpack` checks the indexes that it is passed, but not the length of its table \
         (docs/internals/lua.md).";
    TableLoopUnchecked "table-loop-unchecked"
        "`table.insert` and `table.remove` go through the length of a sparse table without a \
         check of the time (docs/internals/lua.md).";
    LibraryReloaded "library-reloaded"
        "A library is dropped after a call that was stopped, or once libraries take 16 MiB, and \
         its top level runs again (docs/internals/lua.md).";
}
