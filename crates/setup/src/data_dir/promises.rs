//! `LEASES`: an empty marker file which says that the last process may have granted leader leases,
//! that is, promised to vote for nobody else.
//!
//! A process with lease reads keeps the promises of the one before it by not voting at first. One
//! without them is not to pay for that at every start, so it waits only if it finds this file.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::OpenOptionsExt as _;
use std::time::Duration;

use coracle_engine::PROMISE_MS;

use super::DataDir;
use super::files::{disk, exists, sync_dir};
use crate::fatal::Fatal;

const LEASES: &str = "LEASES";

impl DataDir {
    /// Records whether this process grants leases, before its cores start. If it grants none and
    /// the last one did, this waits until those have expired.
    pub fn settle_promises(&self, has_leases: bool) -> Result<(), Fatal> {
        let path = self.path.join(LEASES);
        if has_leases {
            let mut options = OpenOptions::new();
            let made = options.write(true).create(true).truncate(false).mode(0o600).open(&path);
            made.and_then(|_| sync_dir(&self.path)).map_err(disk("cannot write", &path))?;
        } else if exists(&path)? {
            // A time service may speed up the clock of a sleep by a tenth.
            std::thread::sleep(Duration::from_millis(PROMISE_MS + PROMISE_MS / 5));
            fs::remove_file(&path).map_err(disk("cannot remove", &path))?;
        }
        Ok(())
    }
}
