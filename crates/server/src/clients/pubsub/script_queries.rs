//! Answers what scripts ask of their node: `INFO` at once, and `PUBSUB` and the receivers of a
//! message by a query to all cores.

use coracle_engine::command::Reach;
use coracle_engine::{NodeQuery, Reply};

use super::queries::{self, Merge};
use super::{PubSub, QUERIES_MAX, Waiter};
use crate::admin::Outcome;
use crate::call::Call;
use crate::clients::Context;
use crate::clients::commands::keyless;
use crate::clients::state::ClientState;

/// Queries that one turn begins.
const TURN_MAX: usize = 16;

impl PubSub {
    /// Whether a query can begin. Scripts leave room for one of a client.
    pub(super) fn has_script_query(&self) -> bool {
        !self.script_queries.is_empty()
            && self.open_queries + 1 < QUERIES_MAX
            && self.has_room()
            && !self.is_starting()
    }
}

/// Begins the oldest queries.
#[inline]
pub(super) fn begin(context: &mut Context<'_>) {
    for _ in 0..TURN_MAX {
        if !context.pubsub.has_script_query() {
            return;
        }
        ask(context.pubsub.script_queries.pop_front().expect("it has one"), context);
    }
}

fn ask(query: NodeQuery, context: &mut Context<'_>) {
    let args = query.args();
    let call = &Call::find(&args).expect("the engine has looked it up");
    let request = match call.treatment.reach {
        Reach::AllCores => queries::request(call, None),
        Reach::Subscribers => Ok(queries::receivers(call)),
        _ => {
            // The script runs even if its client has left.
            let (config, users) = (&context.shared.config, context.shared.users.current());
            let (via, nowhere) = (query.via(), Default::default());
            let state =
                &mut ClientState::with_addresses(0, via, nowhere, context.now, config, &users);
            state.selection = query.selection();
            let Outcome::Reply(reply) = keyless::execute(call, state, context) else {
                unreachable!("INFO waits for nothing")
            };
            Err(reply)
        }
    };
    match request {
        Ok(request) => context.pubsub.send(request, |merge| Waiter::Script(query, merge)),
        Err(reply) => context.core.answer_node_query(query, Ok(reply)),
    }
}

/// Takes the answers of the cores.
pub(super) fn finish(
    query: NodeQuery,
    merge: Merge,
    answers: &[Vec<u8>],
    context: &mut Context<'_>,
) {
    context.pubsub.open_queries -= 1;
    let result = match merge.reply(answers) {
        limit @ Reply::Error(_) => Err(limit),
        reply => Ok(reply),
    };
    context.core.answer_node_query(query, result);
}
