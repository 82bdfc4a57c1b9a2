//! What a core knows about the memory for replies. `core::requests::back_pressure` explains it.

use std::collections::{BTreeMap, BTreeSet};

use crate::command::{Access, Command};
use crate::planted::{Bug, planted};
use crate::request::{ClientCommand, Origin, Task, TaskOutcome};
use crate::{BucketId, ClientId, CoreAddr, RoomRequest, SlotId, Token};

/// The gates of a core's clients, and the room that is left for long replies.
#[derive(Debug)]
pub(crate) struct Room {
    /// Replies with more bytes are long.
    pub(crate) long_bytes: usize,
    /// Bytes of long replies that the driver still takes.
    pub(crate) free_bytes: usize,
    /// For each client that has one, the first command that may not begin.
    gates: BTreeMap<ClientId, Token>,
    /// Lanes whose reads in flight come back unexecuted. All of them do, so none overtakes another.
    pub(crate) recalled: BTreeSet<(ClientId, BucketId)>,
    pub(crate) requests: Vec<RoomRequest>,
    /// Commands of other cores whose long replies are being made: bytes and deadline.
    pub(crate) owed: BTreeMap<(CoreAddr, u64), (usize, u64)>,
}

impl Default for Room {
    fn default() -> Self {
        let (gates, recalled, requests, owed) = Default::default();
        Self { long_bytes: 64 << 10, free_bytes: usize::MAX, gates, recalled, requests, owed }
    }
}

impl Room {
    pub(crate) const fn is_long(&self, bytes: usize) -> bool {
        bytes > self.long_bytes
    }

    /// Whether a command may not begin. Tokens wrap, so they are compared as serial numbers.
    #[inline]
    pub(crate) fn is_gated(&self, client: ClientId, token: Token) -> bool {
        let is_behind = |gate: &Token| (token.0.wrapping_sub(gate.0) as u32).cast_signed() >= 0;
        self.gates.get(&client).is_some_and(is_behind)
    }

    /// As [`Room::is_gated`], for a command of any origin.
    pub(crate) fn gates(&self, origin: &Origin) -> bool {
        matches!(origin, Origin::Client(id) if self.is_gated(id.client, id.token))
    }

    pub(crate) fn set_gate(&mut self, client: ClientId, gate: Option<Token>) {
        match gate {
            Some(token) => self.gates.insert(client, token),
            None => self.gates.remove(&client),
        };
    }

    /// Moves the gate back to a command, unless it is before that already.
    pub(crate) fn close_gate(&mut self, client: ClientId, token: Token) {
        if !self.is_gated(client, token) {
            self.gates.insert(client, token);
        }
    }

    /// Lets a command wait until the driver has reserved `bytes` for it.
    pub(crate) fn request(&mut self, command: &ClientCommand, bytes: usize) {
        let ClientCommand { client, token, .. } = *command;
        self.close_gate(client, token);
        self.requests.push(RoomRequest { client, token, bytes });
    }

    #[inline]
    pub(crate) fn is_recalled(&self, origin: &Origin) -> bool {
        lane_of(origin).is_some_and(|lane| self.recalled.contains(&lane))
    }

    /// Keeps the later reads of a client from passing one that comes back.
    pub(crate) fn recall_lane(&mut self, origin: &Origin) {
        self.recalled.extend(lane_of(origin).filter(|_| !planted(Bug::LargeOvertaken)));
    }

    /// Counts a reply, and returns whether it has room.
    #[inline]
    pub(crate) fn takes(&mut self, bytes: usize) -> bool {
        let left = self.free_bytes.saturating_sub(bytes);
        !self.is_long(bytes) || std::mem::replace(&mut self.free_bytes, left) > 0
    }

    /// Counts a reply. Returns the refusal that replaces it, if it is the long reply to a read of a
    /// client and finds no room.
    #[inline]
    pub(crate) fn refusal(&mut self, task: &Task, bytes: usize) -> Option<TaskOutcome> {
        if !self.is_long(bytes) || !task.origin.is_own_client() || !is_data_read(&task.command) {
            return None;
        }
        if self.takes(bytes) {
            return None;
        }
        self.recall_lane(&task.origin);
        Some(TaskOutcome::NeedsRoom(bytes))
    }
}

/// Whether a command only reads values or elements of clients, so that its reply may be dropped.
fn is_data_read(command: &Command) -> bool {
    command.access() == Access::Read
        && command.slot() != SlotId::CONTROLLER
        && command.view().returns_data()
}

fn lane_of(origin: &Origin) -> Option<(ClientId, BucketId)> {
    let Origin::Client(command) = origin else { return None };
    Some((command.client, command.bucket?))
}
