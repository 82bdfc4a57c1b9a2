//! Stores the changes of users that the clients of this core ask for, one after the other.
//!
//! Each reads the newest users from the controller, and stores the next version by compare-and-set.
//! If another core came first, it begins again. Its reply waits until all reachable nodes use that
//! version. The connection takes no other command meanwhile.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coracle_acl::{User, Users};
use coracle_engine::command::{self, Command};
use coracle_engine::{
    ClientId, FeatureLevel, Input, ReadMode, Reply, Request, StoredUsers, Token, Via,
};
use coracle_setup::error_kind::ErrorKind;

use super::context::Context;
use crate::admin::{Changed, UserChange};

/// Changes that one core may have under way.
const OPEN_MAX: usize = 256;
/// How long after its arrival a change may begin another attempt.
const RETRY_MAX: Duration = Duration::from_secs(10);
/// How long the nodes may take to save a change.
const SPREAD_MAX: Duration = Duration::from_secs(5);
/// The engine's name for this queue. No connection has it.
const CLIENT: ClientId = ClientId(0);
/// Marks the engine's replies to this queue.
pub(super) const TOKEN: Token = Token(u64::MAX);

/// The changes of one core that are not answered yet.
#[derive(Default)]
pub(crate) struct UserChanges {
    /// The first one has a command in the engine.
    queue: VecDeque<Queued>,
    /// The version that this command stores, and the reply for it; `None` if it is the read.
    storing: Option<(u64, Reply)>,
    spreading: Vec<Spreading>,
    /// Replies for the next tick.
    refused: Vec<(Token, Reply)>,
}

struct Queued {
    token: Token,
    change: UserChange,
    /// Its user, as this node knew it then.
    sender: Arc<User>,
    deadline: Instant,
}

/// A change that is stored.
struct Spreading {
    token: Token,
    version: u64,
    reply: Reply,
    deadline: Instant,
}

/// Takes a change whose reply is for `token`.
pub(super) fn begin(
    token: Token,
    change: UserChange,
    sender: Arc<User>,
    context: &mut Context<'_>,
) {
    let changes = &mut *context.user_changes;
    if context.core.config().map.level() < FeatureLevel::V5 {
        let text = "TRYAGAIN users can be stored once all nodes have started with this version; \
                    see 'coracle ctl status'";
        return changes.refused.push((token, Reply::error(text)));
    }
    if changes.queue.len() + changes.spreading.len() >= OPEN_MAX {
        let text = format!("TRYAGAIN {OPEN_MAX} changes of users are under way on this core");
        return changes.refused.push((token, Reply::Error(text)));
    }
    changes.queue.push_back(Queued { token, change, sender, deadline: Instant::now() + RETRY_MAX });
    if changes.queue.len() == 1 {
        attempt(context);
    }
}

/// Takes the engine's reply with [`TOKEN`].
pub(super) fn answered(answer: Reply, context: &mut Context<'_>) {
    let result = match (context.user_changes.storing.take(), answer) {
        (_, Reply::Error(text)) => Err(unavailable(text)),
        (Some(_), Reply::Null) => return attempt(context),
        (Some(stored), _) => Ok(stored),
        (None, answer) => match apply(&answer, context) {
            Ok((_, Changed { next: Some(next), reply })) => {
                let (version, bytes) = (next.version(), next.encode().as_bytes().into());
                context.user_changes.storing = Some((version, reply));
                let command = command::store_users(&StoredUsers { version, bytes }, context.now);
                return submit(command, context);
            }
            Ok((version, Changed { next: None, reply })) => Ok((version, reply)),
            Err(refusal) => Err(refusal),
        },
    };
    let changes = &mut *context.user_changes;
    let Queued { token, .. } = changes.queue.pop_front().expect("it has sent the command");
    match result {
        Ok((version, reply)) => {
            let deadline = Instant::now() + SPREAD_MAX;
            changes.spreading.push(Spreading { token, version, reply, deadline });
        }
        Err(refusal) => changes.refused.push((token, refusal)),
    }
    attempt(context);
}

/// The replies that are due. Called at each tick.
pub(super) fn take_finished(context: &mut Context<'_>) -> Vec<(Token, Reply)> {
    let mut finished = std::mem::take(&mut context.user_changes.refused);
    context.user_changes.spreading.retain(|change| {
        let reply = match context.shared.user_sync().behind(change.version, context.me.node) {
            None => change.reply.clone(),
            Some(_) if Instant::now() < change.deadline => return true,
            Some(node) => Reply::Error(format!(
                "ERR the change is stored, but node {} still uses older users; its log says why",
                node.get()
            )),
        };
        finished.push((change.token, reply));
        false
    });
    finished
}

/// Begins an attempt for the first change that still has time.
fn attempt(context: &mut Context<'_>) {
    let (changes, now) = (&mut *context.user_changes, Instant::now());
    while let Some(late) = changes.queue.pop_front_if(|change| change.deadline <= now) {
        let text = "TRYAGAIN users are unchanged: other changes of them took too long";
        changes.refused.push((late.token, Reply::error(text)));
    }
    if !changes.queue.is_empty() {
        submit(command::read_users(context.now), context);
    }
}

/// Applies the first change to what was read. Also returns the version that it is based on.
fn apply(answer: &Reply, context: &Context<'_>) -> Result<(u64, Changed), Reply> {
    let unreadable = || Reply::error("ERR this version cannot read the users of the controller");
    let stored = command::parse_users(answer).ok_or_else(unreadable)?;
    // The node's own are newer than the controller's if that has lost them.
    let mut newest = context.shared.users().current();
    if stored.version > newest.version() {
        newest = Arc::new(Users::decode(&stored.bytes).map_err(|_| unreadable())?);
    }
    let first = context.user_changes.queue.front().expect("it has sent the read");
    first.change.check_sender(&first.sender, &newest)?;
    Ok((newest.version(), first.change.apply(&newest, &context.shared.peer_secrets())?))
}

fn submit(command: Command, context: &mut Context<'_>) {
    let (via, read_mode, at) = (Via::Plain, ReadMode::Leader, context.now);
    let request = Request { client: CLIENT, token: TOKEN, via, read_mode, at, command };
    context.core.handle(Input::Request(request));
}

/// Says what an error of the controller means for the change.
fn unavailable(text: String) -> Reply {
    Reply::Error(match ErrorKind::of(&text) {
        ErrorKind::Uncertain => format!("{text}; ACL LIST shows whether users have changed"),
        kind if kind.is_retryable() => format!(
            "TRYAGAIN users are unchanged: a change needs a majority of the controller's nodes; \
             see 'coracle ctl status' ({text})"
        ),
        _ => text,
    })
}
