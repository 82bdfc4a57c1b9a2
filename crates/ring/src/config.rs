//! Configuration of a ring: the sizes of its queues and receive buffers.

use crate::error::SetupError;

/// The sizes of a ring's queues and receive buffers.
#[derive(Clone, Copy, Debug)]
pub struct RingConfig {
    /// Size of the submission queue, and completions taken per wait; the kernel rounds it up to a
    /// power of two. Not a limit of operations in flight. Default: 1024. Range: 8..=32768.
    pub entries: u32,
    /// Receive buffers shared by all sockets. The kernel takes them in turn: together they should
    /// fit into a CPU's L2 cache. Default: 64. A power of two in 1..=32768.
    pub recv_buffer_count: u16,
    /// Size of each receive buffer. Default: 32768. Range: 64..=1048576.
    pub recv_buffer_bytes: u32,
}

impl Default for RingConfig {
    fn default() -> Self {
        Self { entries: 1024, recv_buffer_count: 64, recv_buffer_bytes: 32768 }
    }
}

impl RingConfig {
    /// Checks every field against its range.
    ///
    /// # Errors
    /// [`SetupError::Config`] with the value and what is allowed.
    pub fn validate(&self) -> Result<(), SetupError> {
        let count = self.recv_buffer_count;
        let checks = [
            ("entries", self.entries, (8..=32768).contains(&self.entries), "in 8..=32768"),
            (
                "recv_buffer_count",
                count.into(),
                count.is_power_of_two() && count <= 32768,
                "a power of two in 1..=32768",
            ),
            (
                "recv_buffer_bytes",
                self.recv_buffer_bytes,
                (64..=1 << 20).contains(&self.recv_buffer_bytes),
                "in 64..=1048576",
            ),
        ];
        for (field, value, valid, must_be) in checks {
            if !valid {
                return Err(SetupError::Config { field, value: value.into(), must_be });
            }
        }
        Ok(())
    }
}
