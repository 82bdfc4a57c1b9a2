//! An observer of what happens in a cluster.

use coracle_raft::Record;

use coracle_engine::{Core, CoreAddr, Effects};

/// Observes the cores and disks of a [`super::Cluster`] as the cluster runs.
pub trait Watch {
    /// A core has recovered from its disk and started.
    fn started(&mut self, at: CoreAddr, core: &Core);
    /// A core was stopped; what is not durable is lost.
    fn stopped(&mut self, at: CoreAddr);
    /// A core has taken some inputs and was drained; `effects` are not executed yet.
    fn drained(&mut self, at: CoreAddr, core: &Core, effects: &Effects);
    /// A batch is durable; its core will be told.
    fn durable(&mut self, at: CoreAddr, records: &[Record]);
}
