//! The questions of a pass that the driver answers. The attempt keeps its locks and its keys.

use std::sync::Arc;

use crate::core::Core;
use crate::core::coordinator::attempt::{Attempt, Work};
use crate::core::coordinator::stages::{Failure, Stage};
use crate::execute::REPLY_BYTES_MAX;
use crate::execute::questions::NodeCall;
use crate::{NodeQuery, Reply};

impl Core {
    /// Gives a script the reply to its call. `Err` is a limit, and refuses the whole script.
    pub fn answer_node_query(&mut self, query: NodeQuery, result: Result<Reply, Reply>) {
        self.advance_attempt(query.attempt, |attempt, work| {
            attempt.unanswered -= 1;
            if attempt.stage == Stage::AskingNode {
                let kept = result.and_then(|reply| attempt.keep_answer(query.call, reply));
                attempt.note_failure(kept.err().map(|limit| Failure::Refused(limit.into())));
                attempt.end_stage_if_answered(work);
            }
        });
    }
}

impl Attempt {
    /// Each call comes with the position of its command.
    pub(super) fn ask_node(&mut self, calls: Vec<(usize, NodeCall)>, work: &mut Work<'_>) {
        self.stage = Stage::AskingNode;
        self.unanswered += calls.len();
        for (position, call) in calls {
            let via = self.batch[position].task.via;
            let selection = self.batch[position].task.command.first_script_selection();
            work.shared.node_queries.push(NodeQuery { attempt: self.id, call, via, selection });
        }
    }

    fn keep_answer(&mut self, call: NodeCall, reply: Reply) -> Result<(), Reply> {
        let bytes = reply.bytes() + call.iter().map(|arg| arg.len()).sum::<usize>();
        if self.reading.bytes + bytes > 2 * REPLY_BYTES_MAX {
            return Err(Reply::Error(format!(
                "ERR not executed: the values of the script and its replies of INFO and PUBSUB \
                 have more than {} bytes; ask for less",
                2 * REPLY_BYTES_MAX
            )));
        }
        self.reading.bytes += bytes;
        Arc::make_mut(self.reading.answers.get_or_insert_default()).insert(call, reply);
        Ok(())
    }
}
