//! Holds a command until the node has the libraries that the controller had after its arrival.
//!
//! The commands of a core share one read at a time, which is only of the version.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use coracle_engine::{Document, Reply, Token, command};

use crate::clients::changes;
use crate::clients::context::Context;

/// How long a command waits. This is longer than an election.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// Marks the engine's replies to these reads.
pub(crate) const TOKEN: Token = Token(changes::TOKEN.0 - 1);

/// The commands of one core that wait.
#[derive(Default)]
pub(crate) struct LibraryChecks {
    /// By the slot of their connection.
    open: BTreeMap<usize, Check>,
    is_reading: bool,
}

struct Check {
    client_id: u64,
    stage: Stage,
    deadline: Instant,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Unasked,
    Asked,
    /// The node must get this version.
    Answered(u64),
}

/// Begins the wait of the client with this slot and id.
pub(crate) fn begin((slot, client_id): (usize, u64), context: &mut Context<'_>) {
    let check = Check { client_id, stage: Stage::Unasked, deadline: Instant::now() + WAIT_MAX };
    context.library_checks.open.insert(slot, check);
    read(context);
}

/// Takes the engine's reply with [`TOKEN`], and returns whether it has a version. The next tick
/// retries a failure.
pub(crate) fn answered(reply: &Reply, context: &mut Context<'_>) -> bool {
    let (checks, version) = (&mut *context.library_checks, command::parse_document_version(reply));
    checks.is_reading = false;
    checks.advance(Stage::Asked, version.map_or(Stage::Unasked, Stage::Answered));
    version.is_some()
}

/// The clients whose wait is over, each with whether the node has the newest libraries.
pub(crate) fn take_finished(context: &mut Context<'_>) -> Vec<((usize, u64), bool)> {
    let (shared, mut finished) = (context.shared, Vec::new());
    let own = shared.scripts.libraries().version();
    context.library_checks.open.retain(|&slot, check| {
        let is_current = matches!(check.stage, Stage::Answered(needed) if needed <= own);
        let is_over = is_current || check.deadline <= Instant::now();
        if is_over {
            shared.library_sync.checked(is_current);
            finished.push(((slot, check.client_id), is_current));
        }
        !is_over
    });
    read(context);
    finished
}

fn read(context: &mut Context<'_>) {
    let checks = &mut *context.library_checks;
    if !checks.is_reading && checks.advance(Stage::Unasked, Stage::Asked) {
        checks.is_reading = true;
        let command = command::read_document_version(Document::Libraries, context.now);
        changes::submit(TOKEN, command, context);
    }
}

impl LibraryChecks {
    /// Returns whether any was at that stage.
    fn advance(&mut self, from: Stage, to: Stage) -> bool {
        let due = self.open.values_mut().filter(|check| check.stage == from);
        due.map(|check| check.stage = to).count() > 0
    }
}
