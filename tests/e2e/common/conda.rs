//! Programs that the test command installs from conda-forge.

use std::path::{Path, PathBuf};

/// The path of `rclone`, `valkey-server` or `redis-server` (version 8). `None`, and `test` is
/// reported as skipped, where it is not installed.
pub fn program(test: &str, name: &str) -> Option<PathBuf> {
    program_in(test, name, name)
}

/// The same for a second version of a program, whose prefix has another name.
pub fn program_in(test: &str, prefix: &str, name: &str) -> Option<PathBuf> {
    let prefixes = Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("conda");
    let program = prefixes.join(prefix).join("bin").join(name);
    if program.is_file() {
        return Some(program);
    }
    let why = format!("no {prefix}; `cargo xtask soak environment` installs it with micromamba");
    super::skip(test, &why);
    None
}
