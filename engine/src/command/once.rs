//! The arguments of `KV.ONCE key client number acknowledged command [argument ...]`.

use crate::Reply;
use crate::command::error::CommandError;
use crate::command::parse_integer;
use crate::command::tag::{SessionLimits, SessionTag};

/// A call of `KV.ONCE`.
#[derive(Clone, Copy, Debug)]
pub struct Once<'a> {
    /// The key that clients route it by.
    pub key: &'a [u8],
    /// The client id and the sequence numbers.
    pub tag: SessionTag,
    /// The name and the arguments of the command to execute; never empty.
    pub command: &'a [&'a [u8]],
}

impl<'a> Once<'a> {
    /// `args[0]` is the name. The error is the reply to the client.
    pub fn parse(args: &'a [&'a [u8]]) -> Result<Self, Reply> {
        let Some((&[_, key, client, number, acknowledged], command @ [_, ..])) =
            args.split_first_chunk()
        else {
            return Err(CommandError::WrongArity("kv.once").into());
        };
        let tag = SessionTag {
            client: unsigned("client", client)?,
            number: unsigned("number", number)?,
            acknowledged: unsigned("acknowledged", acknowledged)?,
            limits: SessionLimits::default(),
        };
        if tag.number <= tag.acknowledged {
            return Err(already_acknowledged(tag.number, tag.acknowledged));
        }
        Ok(Self { key, tag, command })
    }

    /// Refuses a command whose first key is not [`Once::key`].
    pub fn check_key(&self, first: Option<&[u8]>) -> Result<(), Reply> {
        let text = "ERR the key of KV.ONCE must be the first key of its command or transaction";
        if first == Some(self.key) { Ok(()) } else { Err(Reply::error(text)) }
    }
}

pub(crate) fn already_acknowledged(number: u64, acknowledged: u64) -> Reply {
    Reply::Error(format!(
        "SESSIONACKED number {number} is not above the acknowledged {acknowledged}; use a new one"
    ))
}

fn unsigned(name: &str, text: &[u8]) -> Result<u64, Reply> {
    let number = parse_integer(text).and_then(|number| u64::try_from(number).ok());
    number.ok_or_else(|| Reply::Error(format!("ERR '{name}' of KV.ONCE must be an integer from 0")))
}
