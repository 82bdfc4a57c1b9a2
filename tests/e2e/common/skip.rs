//! Reports what a test could not do. The tests of other crates include this file too.

use std::fs::OpenOptions;
use std::io::{self, Write as _};

/// Reports that a test, or a part of it, cannot run on this machine. The test still passes.
pub(crate) fn skip(test: &str, why: &str) {
    // Not by a macro, whose output the test harness captures.
    let _ = io::stderr().write_all(format!("\n!! SKIPPED {test}: {why}\n").as_bytes());
    // Nextest captures that too, so the test command reads a file.
    if let Some(path) = std::env::var_os("SKIPPED_TESTS") {
        let mut file = OpenOptions::new().append(true).open(path).expect("the list of skips");
        file.write_all(format!("{test}: {why}\n").as_bytes()).expect("report a skip");
    }
}
