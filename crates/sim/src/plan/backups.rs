//! The plan for backups. Only the profiles with backups draw it.

use std::fmt;

use crate::queue::Micros;

/// Parameters of the clients that make backups.
#[derive(Clone, Copy, Debug)]
pub struct BackupPlan {
    /// Number of such clients. The seals of one end the pauses of the other.
    pub clients: u32,
    /// Mean time between two attempts of a client.
    pub every: Micros,
}

impl fmt::Display for BackupPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} clients with backups every {} ms", self.clients, self.every / 1000)
    }
}
