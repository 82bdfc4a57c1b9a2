//! A Unix socket that tells each caller the health of the node, in one line.
//!
//! The health check of a container does not see the node's flags, so it could know neither its
//! ports nor its certificates or its password.

use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::FileTypeExt as _;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::time::Duration;

use coracle_setup::fatal::Fatal;

use crate::shared::{Health, Shared};

/// How long a caller waits, and the pause after a failed accept.
const PATIENCE: Duration = Duration::from_secs(3);

/// Serves until the process ends. Without the socket, the node serves all the same.
pub(crate) fn serve(path: &Path, shared: &Shared) {
    let is_socket = path.symlink_metadata().is_ok_and(|it| it.file_type().is_socket());
    let is_refused = |error: io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
    if is_socket && UnixStream::connect(path).is_err_and(is_refused) {
        // An earlier process has left it. If it stays, `bind` says why.
        let _ = std::fs::remove_file(path);
    }
    let listener = UnixListener::bind(path).inspect_err(|error| {
        let path = path.display();
        tracing::warn!(target: "node", "cannot listen at {path}: {error}; correct `health_socket`");
    });
    for caller in listener.iter().flat_map(UnixListener::incoming) {
        let line = Health::for_container(&shared.sample()).line();
        match caller {
            // The line fits into the socket's buffer, and the caller may be gone.
            Ok(mut caller) => drop(caller.write_all(line.as_bytes())),
            Err(_) => std::thread::sleep(PATIENCE),
        }
    }
}

/// Succeeds if the node with this `health_socket` serves.
pub fn check_health(path: &Path) -> Result<(), Fatal> {
    let mut line = String::new();
    let asked = UnixStream::connect(path).and_then(|node| {
        node.set_read_timeout(Some(PATIENCE))?;
        node.take(1024).read_to_string(&mut line)
    });
    match asked {
        Ok(_) if line == Health::Ok.line() => Ok(()),
        Ok(_) => Err(Fatal::failed("the node does not serve", line.trim_end(), "")),
        Err(error) => Err(Fatal::failed(
            format!("no node answers at {}", path.display()),
            error.to_string(),
            "look at its log: it may be starting, or waiting for `coracle ctl init`",
        )),
    }
}
