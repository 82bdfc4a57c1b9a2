//! Lets a driver see what a script has done in the one run that takes effect.

use crate::{Publication, Workspace};

/// A command that has this many messages and traces gets no further trace.
const TRACES_MAX: usize = 1024;

impl Workspace {
    /// Marks a trace in [`Effects::publications`](crate::Effects::publications).
    pub const TRACE_STEP: usize = u32::MAX as usize;

    /// Attaches bytes to the running script. If this run takes effect, they reach its client's core
    /// as the message of a publication with [`Self::TRACE_STEP`]. They count against no limit of
    /// the script.
    pub fn trace(&mut self, bytes: Vec<u8>) {
        if !bytes.is_empty() && self.pass.publications.len() < TRACES_MAX {
            let trace =
                Publication { channel: [].into(), message: bytes.into(), is_sharded: false };
            self.pass.publications.push((Self::TRACE_STEP, trace));
        }
    }
}
