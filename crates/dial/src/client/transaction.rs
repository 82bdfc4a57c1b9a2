//! Follows a transaction that is sent command by command. It lives in one connection: on any other
//! its remaining commands would be executed one by one, or without their `WATCH`.

use coracle_engine::Reply;
use coracle_engine::command::CommandId::{Discard, Exec, KvOnce, Multi, Reset, Unwatch, Watch};

use crate::selection::id;

/// The reply to all commands of a transaction that is [`Transaction::Lost`].
pub(super) const LOST: &str = "EXECABORT not sent: the transaction has lost its connection; end it \
                               with EXEC or DISCARD, and begin again";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transaction {
    None,
    /// After `WATCH`, and before `MULTI`.
    Watching,
    /// After `MULTI`.
    Open,
    /// Nothing is sent until the command that would have ended it.
    Lost,
}

impl Transaction {
    /// Notes that a connection is closed.
    pub(super) fn lose(&mut self) {
        if *self != Self::None {
            *self = Self::Lost;
        }
    }

    /// Notes a command, with its reply if it got one.
    pub(super) fn note(&mut self, args: &[&[u8]], reply: Option<&Reply>) {
        let command = match id(args) {
            // Key, client, number and acknowledged number come before the command.
            Some(KvOnce) => args.get(5..).and_then(id),
            command => command,
        };
        *self = match (*self, command, reply) {
            (_, Some(Multi | Watch), None) => Self::Lost,
            (_, Some(Multi), Some(Reply::Status("OK"))) => Self::Open,
            (_, Some(Watch), Some(Reply::Status("OK"))) => Self::Watching,
            (Self::Open | Self::Lost, Some(Exec | Discard), _)
            | (Self::Watching, Some(Unwatch), _)
            | (_, Some(Reset), _) => Self::None,
            (unchanged, ..) => unchanged,
        };
    }
}
