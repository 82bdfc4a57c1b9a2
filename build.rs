//! Has the linker put the hot functions of a node together. `docs/internals/decisions/build.md`
//! says why.

use std::env;

fn main() {
    println!("cargo::rerun-if-changed=src/hot_code.ld");
    let variable = |name| env::var(name).unwrap_or_default();
    // The list is of `dist`, the only profile that optimizes this package.
    let is_dist = variable("OPT_LEVEL") != "0";
    // LLD and GNU ld read such a script, but mold and gold do not.
    let has_default_linker = variable("RUSTC_LINKER").is_empty()
        && !variable("CARGO_ENCODED_RUSTFLAGS").contains("link");
    if is_dist && has_default_linker {
        println!("cargo::rustc-link-arg-bins=-T{}/src/hot_code.ld", variable("CARGO_MANIFEST_DIR"));
    }
}
