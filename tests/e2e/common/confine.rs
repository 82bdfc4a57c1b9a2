//! Programs that run their arguments under a seccomp filter. The tests of `replica` include this
//! too.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// How default profiles refuse a call: with `EPERM`.
pub(crate) const REFUSE: &str = "REFUSE(1)";

/// Builds one in `dir`, from rules in the macros of `confine.c`.
pub(crate) fn with_rules(rules: &str, dir: &Path) -> PathBuf {
    fs::create_dir_all(dir).expect("create a folder");
    fs::write(dir.join("rules.h"), rules).expect("write");
    fs::write(dir.join("confine.c"), include_str!("confine.c")).expect("write");
    let status = Command::new("cc").current_dir(dir).args(["-o", "confine", "confine.c"]).status();
    assert!(status.expect("a C compiler").success());
    dir.join("confine")
}

/// One that answers the calls of io_uring with `action`, and allows all others.
pub(crate) fn without_io_uring(action: &str, dir: &Path) -> PathBuf {
    let rules =
        ["setup", "enter", "register"].map(|it| format!("ON(SYS_io_uring_{it}, {action}),"));
    with_rules(&(rules.concat() + "ALLOW"), dir)
}
