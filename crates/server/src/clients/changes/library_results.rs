//! Gives connections what workers have found out about libraries.

use coracle_engine::{Reply, Token};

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
}
