//! The bugs that tests can plant in this crate (`sim/FAULTS.md`).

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
}
