//! The calls of a script that only its node can answer: `INFO`, `PUBSUB`, and the number of
//! receivers of a message. Each is asked once in an attempt.

use crate::Reply;
use crate::command::error::CommandError;
use crate::command::{CommandId, Spec, VALUE_BYTES_MAX};
use crate::execute::questions::{NodeCall, Question};
use crate::execute::workspace::Workspace;

/// Calls that are asked after one pass.
const CALLS_MAX: usize = 8192;

impl Workspace {
    /// Lets the running script call `INFO` and `PUBSUB`. With `counts_receivers`, its `PUBLISH`
    /// returns their number instead of 0. The driver must then answer
    /// [`Effects::node_queries`](crate::Effects::node_queries).
    pub fn allow_node_queries(&mut self, counts_receivers: bool) {
        self.script.may_ask_node = true;
        self.script.counts_receivers = counts_receivers;
    }

    /// The reply to `PUBLISH` or `SPUBLISH`, whose message is sent after the commit.
    pub(super) fn count_receivers(&mut self, spec: &Spec, channel: &[u8]) -> Reply {
        if !self.script.counts_receivers {
            return Reply::Integer(0);
        }
        // Scripts stop when nobody listens. This one is to go on, and name all its channels.
        self.ask_node(spec, &[channel]).unwrap_or(Reply::Integer(1))
    }

    /// Executes `INFO` or `PUBSUB` with these arguments.
    pub(super) fn call_node(&mut self, spec: &Spec, args: &[&[u8]]) -> Result<Reply, CommandError> {
        if args.iter().map(|arg| 4 + arg.len()).sum::<usize>() > VALUE_BYTES_MAX {
            let text = format!("the names of one command may have at most {VALUE_BYTES_MAX} bytes");
            return Err(CommandError::limit(text));
        }
        Ok(self.ask_node(spec, args).unwrap_or_else(|| empty_reply(spec, args)))
    }

    fn ask_node(&mut self, spec: &Spec, args: &[&[u8]]) -> Option<Reply> {
        let call: NodeCall =
            [spec.name.as_bytes()].iter().chain(args).map(|&it| it.into()).collect();
        let answer_of = |it: &Self| it.script.answers.as_ref()?.get(&call).cloned();
        let mut answer = answer_of(self);
        if answer.is_none() && self.should_wait() {
            self.wait(vec![Question::Node(call.clone())], Vec::new());
            answer = answer_of(self);
        }
        self.pass.progress.answered_calls += usize::from(answer.is_some());
        if answer.is_none() && self.pass.node_calls.insert(call.clone()) {
            self.pass.bytes += 2 * call.iter().map(|it| size_of_val(it) + it.len()).sum::<usize>();
            self.ask(Question::Node(call));
        }
        answer
    }
}

/// The first calls for the node, if a pass has no other questions. Those come first, because a
/// script that has guessed its keys may name wrong channels.
pub(crate) fn due_calls(questions: &[(usize, Question)]) -> Option<Vec<(usize, NodeCall)>> {
    let calls = questions.iter().map(|(position, question)| match question {
        Question::Node(call) => Some((*position, call.clone())),
        _ => None,
    });
    calls.take(CALLS_MAX).collect()
}

/// A reply of the right form, with which a script gets to its further calls.
fn empty_reply(spec: &Spec, args: &[&[u8]]) -> Reply {
    match args.first().and_then(|name| spec.subcommand(name)).map(|it| it.name) {
        _ if spec.id == CommandId::Info => Reply::Verbatim(String::new()),
        Some("pubsub|numpat") => Reply::Integer(0),
        Some("pubsub|numsub" | "pubsub|shardnumsub") => {
            let pair = |name: &&[u8]| [Reply::Bulk(name.to_vec()), Reply::Integer(0)];
            Reply::Array(args[1..].iter().flat_map(pair).collect())
        }
        _ => Reply::Array(Vec::new()),
    }
}
