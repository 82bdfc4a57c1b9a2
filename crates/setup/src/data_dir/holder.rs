//! Who holds the lock of a data directory. A process id means something only in its own namespace,
//! so `LOCK.host` names that and the host. `LOCK` has the id alone, because scripts read it.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use super::files::LOCK;

/// Three lines: the process id, its namespace, and the name of the host.
pub(super) const HOST: &str = "LOCK.host";

/// Records this process as the holder. If the disk is full, only an error text gets less exact.
pub(super) fn record(dir: &Path) {
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let text = format!("{}\n{}\n{host}\n", std::process::id(), namespace());
    let file =
        File::options().write(true).create(true).truncate(true).mode(0o600).open(dir.join(HOST));
    let _ = file.and_then(|mut file| file.write_all(text.as_bytes()));
}

/// The holder, as the subject of a sentence.
pub(super) fn describe(dir: &Path) -> String {
    let (pid, record) = (read(dir.join(LOCK)), read(dir.join(HOST)));
    match record.lines().collect::<Vec<_>>()[..] {
        [of, theirs, host] if of == pid && theirs != namespace() => {
            format!("the node on the host or container {host}")
        }
        _ => format!("process {pid}"),
    }
}

fn namespace() -> String {
    let link = fs::read_link("/proc/self/ns/pid").unwrap_or_default();
    let boot = procfs::sys::kernel::random::boot_id().unwrap_or_default();
    format!("{} {}", boot.trim(), link.display())
}

/// The start of a file; nothing if it cannot be read.
fn read(path: impl AsRef<Path>) -> String {
    let mut text = String::new();
    let _ = File::open(path).and_then(|file| file.take(512).read_to_string(&mut text));
    text.trim().to_owned()
}
