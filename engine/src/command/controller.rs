//! Commands on the controller. Its keys are `{config}/1`, `{config}/2`, … and each is written once,
//! so of two changes to the same configuration only the first one is stored.

use coracle_control::Configuration;

use crate::command::Command;
use crate::command::encoding::{Header, Op};
use crate::command::flags::set;
use crate::{SlotId, WallMillis};

/// The controller's only other key: the counter of client ids for sessions.
pub(crate) const CLIENTS_KEY: &[u8] = b"{config}/clients";

/// The command that reads a configuration. Its answer is JSON, or null if there is none yet.
pub fn read_configuration(number: u64, at: WallMillis) -> Command {
    Header::new(Op::Get, SlotId::CONTROLLER, at).encode(&[key(number).as_bytes()])
}

/// The command that stores a configuration. Its answer is OK, or null if the number is taken.
pub(crate) fn store_configuration(configuration: &Configuration, at: WallMillis) -> Command {
    let header = Header { flags: set::NX, ..Header::new(Op::Set, SlotId::CONTROLLER, at) };
    header.encode(&[key(configuration.number).as_bytes(), &configuration.encode()])
}

/// The command that counts one more client.
pub(super) fn new_client(at: WallMillis) -> Command {
    Header::new(Op::NewClient, SlotId::CONTROLLER, at).encode(&[CLIENTS_KEY, &1i64.to_le_bytes()])
}

fn key(number: u64) -> String {
    format!("{}/{number}", SlotId::CONTROLLER_TAG)
}
