//! Gives connections what workers and the controller have found out about libraries.

use coracle_engine::{Reply, Token};

use super::library_checks;
use crate::clients::context::Context;
use crate::clients::{Clients, changes};
use crate::scripts::LibraryChange;

impl Clients {
    /// Takes the result of a worker that has run the libraries in the command with `token`.
    pub(crate) fn libraries_described(
        &mut self,
        token: Token,
        result: Result<LibraryChange, Reply>,
        context: &mut Context<'_>,
    ) {
        let author = context.changes.authors.remove(&token).expect("it has sent the task");
        match result {
            Ok(change) => changes::begin_for_libraries(token, change, author, context),
            Err(refusal) => self.reply(token, refusal, context),
        }
    }

    /// Takes the engine's reply with [`library_checks::TOKEN`].
    pub(in crate::clients) fn library_version_read(
        &mut self,
        reply: &Reply,
        context: &mut Context<'_>,
    ) {
        if library_checks::answered(reply, context) {
            self.end_library_checks(context);
        }
    }

    /// Wakes the commands whose wait for libraries is over. It is due with each tick.
    pub(in crate::clients) fn end_library_checks(&mut self, context: &mut Context<'_>) {
        for (client, is_current) in library_checks::take_finished(context) {
            self.wake(client, |waiting| waiting.end_library_check(is_current));
        }
    }
}
