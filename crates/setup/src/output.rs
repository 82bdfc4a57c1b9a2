//! Output of commands on stdout, and escaping of untrusted text.

use std::io::{self, Write as _};
use std::process;

pub use coracle_text::{one_line, printable};

use crate::fatal::{Exit, Fatal};

/// Writes to stdout. Returns `false` if its reader is gone, for example `head`. Any other failure,
/// for example a full disk, ends the process with an error, because its result is lost.
pub fn print(text: &[u8]) -> bool {
    let mut stdout = io::stdout().lock();
    match stdout.write_all(text).and_then(|()| stdout.flush()) {
        Ok(()) => true,
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => false,
        Err(error) => {
            let _ = Fatal::failed("cannot write to stdout", error.to_string(), "").report();
            process::exit(Exit::Failed.code().into())
        }
    }
}
