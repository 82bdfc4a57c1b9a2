//! Libraries that are loaded into nodes under test.

use std::path::{Path, PathBuf};
use std::process::Command;

/// Compiles the C file of this folder with that name into `dir`.
pub fn build(name: &str, dir: &Path) -> PathBuf {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/e2e/common/{name}.c"));
    let library = dir.join(format!("{name}.so"));
    let mut compiler = Command::new("cc");
    compiler.args(["-shared", "-fPIC", "-O1", "-o"]).args([&library, &source]).arg("-ldl");
    let status = compiler.status().expect("a C compiler, which building this project needs, too");
    assert!(status.success(), "{name}.c cannot be compiled");
    library
}
