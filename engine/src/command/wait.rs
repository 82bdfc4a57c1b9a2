//! The arguments of `WAIT numreplicas timeout` (Redis, "WAIT").

use crate::command::arguments::integer;
use crate::command::encoding::{Header, Op};
use crate::command::{Command, parse_integer};
use crate::{Reply, SlotId, WallMillis};

/// A call of `WAIT`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wait {
    /// The number of replicas beside the leader that must have the client's writes.
    pub replicas: u64,
    /// The timeout in milliseconds; 0: none.
    pub timeout_ms: u64,
}

impl Wait {
    /// The error is the reply to the client.
    pub fn parse(replicas: &[u8], timeout: &[u8]) -> Result<Self, Reply> {
        let replicas = integer(replicas)?.max(0).cast_unsigned();
        let Some(timeout) = parse_integer(timeout) else {
            return Err(Reply::error("ERR timeout is not an integer or out of range"));
        };
        let negative = |_| Reply::error("ERR timeout is negative");
        Ok(Self { replicas, timeout_ms: timeout.try_into().map_err(negative)? })
    }

    /// The command for a core. Its answer is the number of those replicas.
    pub fn command(self, at: WallMillis) -> Command {
        let header = Header::new(Op::Wait, SlotId::new(0).expect("slot 0 exists"), at);
        header.encode(&[&self.replicas.to_le_bytes(), &self.timeout_ms.to_le_bytes()])
    }
}
