//! The arguments of `WAIT numreplicas timeout` and of `WAITAOF` (Redis, "WAIT", "WAITAOF").

use crate::command::arguments::integer;
use crate::command::encoding::{Header, Op};
use crate::command::{Command, CommandId, Spec, parse_integer};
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
    /// The flag of an [`Op::Wait`] whose answer has the form of `WAITAOF`.
    pub(crate) const AOF: u8 = 1;

    /// Parses `WAIT` or `WAITAOF`; `args[0]` is the name. Both wait for the same, because a replica
    /// counts only once it has a write on its disk. The error is the reply to the client.
    pub fn of_call(args: &[&[u8]]) -> Result<Self, Reply> {
        match *args {
            [_, local, _, _] if !matches!(integer(local)?, 0 | 1) => {
                Err(Reply::error("ERR value is out of range, value must between 0 and 1"))
            }
            [_, _, replicas, _] if parse_integer(replicas).is_none_or(|count| count < 0) => {
                Err(Reply::error("ERR value is out of range, must be positive"))
            }
            [_, replicas, timeout] | [_, _, replicas, timeout] => Self::parse(replicas, timeout),
            _ => Err(Reply::error("ERR syntax error")),
        }
    }

    /// The error is the reply to the client.
    pub fn parse(replicas: &[u8], timeout: &[u8]) -> Result<Self, Reply> {
        let replicas = integer(replicas)?.max(0).cast_unsigned();
        let Some(timeout) = parse_integer(timeout) else {
            return Err(Reply::error("ERR timeout is not an integer or out of range"));
        };
        let negative = |_| Reply::error("ERR timeout is negative");
        Ok(Self { replicas, timeout_ms: timeout.try_into().map_err(negative)? })
    }

    /// The command for a core. Its answer is the number of those replicas, in the form of `spec`.
    pub fn command(self, spec: &Spec, at: WallMillis) -> Command {
        let flags = if spec.id == CommandId::WaitAof { Self::AOF } else { 0 };
        let header = Header::new(Op::Wait, SlotId::new(0).expect("slot 0 exists"), at);
        Header { flags, ..header }
            .encode(&[&self.replicas.to_le_bytes(), &self.timeout_ms.to_le_bytes()])
    }
}
