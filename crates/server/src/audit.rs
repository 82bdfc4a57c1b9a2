//! The log of who has flushed keys, or changed users, settings, libraries or the configuration.
//!
//! A flush is logged before it is executed, so that no crash and no lost connection hides its
//! author. A change of users or settings is logged once it is stored: only then are its arguments
//! known to be rules and values, and no mistyped password.

use coracle_engine::command::CommandId;

use crate::call::Call;
use crate::clients::state::ClientState;
use crate::command_text::REDACTED;

/// Bytes that are logged of a command's arguments.
const TEXT_BYTES_MAX: usize = 512;

/// A command with its sender.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    user: String,
    client: String,
    database: u8,
    command: String,
}

impl Entry {
    #[cold]
    pub(crate) fn of(call: &Call<'_>, state: &ClientState) -> Self {
        let mut command = call.row.name.replace('|', " ").to_ascii_uppercase();
        // These are a whole configuration, hashes of passwords, and a binary payload.
        let is_document = matches!(
            call.id,
            CommandId::KvConfigSet | CommandId::KvUsersImport | CommandId::FunctionRestore
        );
        for (at, &arg) in call.rest().iter().enumerate().filter(|_| !is_document) {
            if command.len() >= TEXT_BYTES_MAX {
                command += " ...";
                break;
            }
            let is_secret = call.id == CommandId::AclSetUser && at > 0 && has_password(arg);
            let shown = if is_secret { REDACTED } else { &arg[..arg.len().min(TEXT_BYTES_MAX)] };
            command += &format!(" {}", shown.escape_ascii());
        }
        let (user, client) = (state.user.name().to_owned(), state.peer.to_string());
        Self { user, client, database: state.selection.database().get(), command }
    }

    /// Logs it with what has become of it.
    #[cold]
    pub(crate) fn log(&self, event: &str) {
        let Self { user, client, database, command } = self;
        tracing::info!(target: "audit", user, client, database, command, "{event}");
    }
}

/// Whether a rule adds or removes a password or its hash.
fn has_password(rule: &[u8]) -> bool {
    rule.trim_ascii_start().first().is_some_and(|first| b"><#!".contains(first))
}
