//! The plan for pipelines in connection order. Only the profiles with such pipelines draw it.

use std::fmt;

use coracle_engine::CoreConfig;

use crate::queue::Micros;

/// Parameters of the clients in connection order, which come on top of those with transactions.
#[derive(Clone, Copy, Debug)]
pub struct PipelinePlan {
    /// Number of such clients.
    pub clients: usize,
    /// Mean time between two waves. In a wave all clients send at about the same time, so that few
    /// commands are enough to meet each other and the faults.
    pub every: Micros,
    /// Length of a wave.
    pub wave: Micros,
    /// Share of waves at which a fault is aimed.
    pub threatened: f64,
    /// Nothing goes wrong, so no command may fail.
    pub is_calm: bool,
    /// Operators change nothing.
    pub is_steady: bool,
    /// Replies often find no room, so that commands wait at gates.
    pub has_back_pressure: bool,
    /// Size limits are 512 times lower, so that batches meet them, but no single command does.
    pub has_tiny_limits: bool,
    /// Clients use sessions often, and acknowledge numbers that they have yet to use.
    pub has_careless_sessions: bool,
    /// A shorter deadline of commands, in ticks, which even an election exceeds.
    pub deadline_ticks: Option<u32>,
    /// A lower limit of the reads, and of the commands without a leader, that may wait in a core.
    pub waiting_max: Option<usize>,
    /// Size above which the records of a turn are split over several writes.
    pub batch_bytes: usize,
    /// The run checks that no state of a transaction remains, which takes longer than all the rest.
    pub awaits_cleanup: bool,
}

impl PipelinePlan {
    pub(crate) fn configure(&self, config: &mut CoreConfig) {
        if let Some(ticks) = self.deadline_ticks {
            config.forward_timeout_ticks = ticks;
        }
        if let Some(max) = self.waiting_max {
            (config.reads_max, config.parked_max) = (max, max);
        }
    }
}

impl fmt::Display for PipelinePlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (clients, kib) = (self.clients, self.batch_bytes >> 10);
        write!(f, "{clients} clients in connection order, writes of {kib} KiB")?;
        self.deadline_ticks.iter().try_for_each(|it| write!(f, ", deadlines of {it} ticks"))?;
        self.waiting_max.iter().try_for_each(|it| write!(f, ", {it} may wait"))?;
        let traits = [
            (self.has_back_pressure, "back-pressure"),
            (self.has_tiny_limits, "tiny limits"),
            (self.has_careless_sessions, "careless sessions"),
            (self.is_steady, "no moves"),
        ];
        traits.iter().filter(|(is_on, _)| *is_on).try_for_each(|(_, name)| write!(f, ", {name}"))
    }
}
