//! What client-side caching needs to know about a command, and asks of its execution.

use crate::command::encoding::{CommandView, Op};
use crate::command::{Access, Command};

impl Command {
    /// Whether its reply may depend on keys that a client caches. This takes constant time.
    pub fn may_read(&self) -> bool {
        matches!(self.op, Op::Exec | Op::Script)
            || (self.access() == Access::Read && !self.is_keyspace_wide())
    }

    /// The keys of its reads, without those of scripts and of `WATCH`.
    pub fn read_keys(&self) -> impl Iterator<Item = &[u8]> {
        let is_read = |step: &CommandView<'_>| {
            step.op.access() == Access::Read && !matches!(step.op, Op::Unchanged | Op::Version)
        };
        self.view().steps().filter(is_read).flat_map(|step| step.own_keys())
    }

    /// The keys that its scripts declare.
    pub fn script_keys(&self) -> impl Iterator<Item = &[u8]> {
        self.view().steps().filter(|step| step.op == Op::Script).flat_map(|step| step.own_keys())
    }

    /// The declared keys that it may change.
    pub fn written_keys(&self) -> impl Iterator<Item = &[u8]> {
        self.view().steps().filter(CommandView::may_write).flat_map(|step| step.own_keys())
    }

    /// Its declared keys without those of `WATCH`, each with whether it may be changed.
    pub fn key_accesses(&self) -> impl Iterator<Item = (&[u8], bool)> {
        let has_keys = !self.is_keyspace_wide();
        let steps = self.view().steps().take_while(move |_| has_keys);
        steps.filter(|step| !matches!(step.op, Op::Unchanged | Op::Version)).flat_map(|step| {
            let may_write = step.may_write();
            step.own_keys().map(move |key| (key, may_write))
        })
    }

    /// The keys from which a blocking command takes elements.
    pub fn awaited_keys(&self) -> impl Iterator<Item = &[u8]> {
        self.keys().take(if self.op() == Op::LMove { 1 } else { usize::MAX })
    }

    /// Has its events carry this number, which is not 0. Only a coordinator logs that, so the
    /// command takes longer.
    pub fn set_writer(&mut self, writer: u64) {
        if !self.is_keyspace_wide() && self.view().may_write() {
            self.writer = writer;
            if !self.blocks() {
                self.set_coordinated();
            }
        }
    }

    /// Has [`script_reads`](crate::Effects::script_reads) tell which keys its scripts
    /// have read.
    pub const fn report_script_reads(&mut self) {
        self.reports_reads = true;
    }

    pub(crate) const fn writer(&self) -> u64 {
        self.writer
    }

    pub(crate) const fn reports_reads(&self) -> bool {
        self.reports_reads
    }

    /// Whether it must not be delegated, because its encoding lacks what is asked for here.
    pub(crate) const fn is_tracked(&self) -> bool {
        self.writer != 0 || self.reports_reads
    }
}
