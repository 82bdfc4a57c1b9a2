//! Stores the changes of documents that this core's clients ask for, one after the other.
//!
//! Each reads the newest version of its document from the controller, and stores the next one by
//! compare-and-set. If another core came first, it begins again. Its reply waits until no
//! node serves by an older version (`copies`). The connection takes no other command meanwhile.

pub(super) mod abandon;
mod library_results;

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use coracle_acl::{User, Users};
use coracle_engine::command::{self, Command};
use coracle_engine::{
    ClientId, Document, Input, ReadMode, Reply, Request, StoredDocument, Token, Via,
};
use coracle_setup::data_dir::{StoredLibraries, StoredSettings};
use coracle_setup::error_kind::ErrorKind;

use self::abandon::Abandon;
use super::context::Context;
use crate::admin::{Changed, SettingsChange, UserChange};
use crate::audit::Entry;
use crate::copies::Subject;
use crate::scripts::LibraryChange;

/// Changes that one core may have under way.
const OPEN_MAX: usize = 256;
/// How long after its arrival a change may begin another attempt.
const RETRY_MAX: Duration = Duration::from_secs(10);
/// How long the nodes may take to save a change, or their leases to end.
const SPREAD_MAX: Duration = Duration::from_secs(5);
/// The engine's name for this queue. No connection has it.
const CLIENT: ClientId = ClientId(0);
/// Marks the engine's replies to this queue.
pub(super) const TOKEN: Token = Token(u64::MAX);
/// Marks its reply to the end of a load.
pub(super) const ABANDON_TOKEN: Token = Token(TOKEN.0 - 1);

/// What a client wants to have stored.
pub(super) enum Change {
    /// With the client's user, as this node knew it then.
    Users(UserChange, Arc<User>),
    Settings(SettingsChange),
    Libraries {
        change: LibraryChange,
        may_be_repeated: bool,
    },
}

impl Change {
    const fn document(&self) -> Document {
        match self {
            Self::Users(..) => Document::Users,
            Self::Settings(_) => Document::Settings,
            Self::Libraries { .. } => Document::Libraries,
        }
    }
}

/// The command that waits for a change, and for an `EXEC` the position in its reply.
type Waiter = (Token, Option<usize>);

/// The changes of one core that are not answered yet.
#[derive(Default)]
pub(crate) struct Changes {
    /// Those whose libraries a worker is still running. A connection has at most one.
    pub(super) authors: HashMap<Token, Author>,
    /// The first one has a command in the engine.
    queue: VecDeque<Queued>,
    /// The version that this command stores, and the reply for it; `None` if it is the read.
    storing: Option<(u64, Reply)>,
    spreading: Vec<Spreading>,
    /// Replies for the next tick.
    refused: Vec<(Waiter, Reply)>,
    /// The end of a load, which is a change of the configuration.
    pub(super) abandon: Option<Abandon>,
}

/// Who has asked for a change of libraries.
pub(super) struct Author {
    pub(super) entry: Entry,
    pub(super) is_cluster_client: bool,
}

struct Queued {
    waiter: Waiter,
    change: Change,
    entry: Entry,
    deadline: Instant,
}

/// A change that is stored.
struct Spreading {
    waiter: Waiter,
    subject: Subject,
    version: u64,
    reply: Reply,
    deadline: Instant,
}

/// What a change makes of the newest version.
struct Applied {
    base_version: u64,
    /// `None` if nothing has to be stored.
    next: Option<StoredDocument>,
    reply: Reply,
}

/// Takes a change. [`take_finished`] returns its reply.
pub(super) fn begin(waiter: Waiter, change: Change, entry: Entry, context: &mut Context<'_>) {
    let changes = &mut *context.changes;
    if let Some(refusal) = context.core.document_refusal() {
        return changes.refused.push((waiter, refusal));
    }
    if changes.queue.len() + changes.spreading.len() >= OPEN_MAX {
        let text = format!(
            "TRYAGAIN {OPEN_MAX} changes of users, settings or libraries wait on this core"
        );
        return changes.refused.push((waiter, Reply::Error(text)));
    }
    changes.queue.push_back(Queued { waiter, change, entry, deadline: Instant::now() + RETRY_MAX });
    if changes.queue.len() == 1 {
        attempt(context);
    }
}

/// [`begin`] for the libraries.
pub(super) fn begin_for_libraries(
    token: Token,
    change: LibraryChange,
    author: Author,
    context: &mut Context<'_>,
) {
    let change = Change::Libraries { change, may_be_repeated: author.is_cluster_client };
    begin((token, None), change, author.entry, context);
}

/// Takes the engine's reply with [`TOKEN`].
pub(super) fn answered(answer: Reply, context: &mut Context<'_>) {
    let storing = context.changes.storing.take();
    let Queued { change, entry, .. } =
        context.changes.queue.front().expect("it has sent the command");
    let document = change.document();
    match (&storing, &answer) {
        (Some(_), Reply::Error(text)) if ErrorKind::of(text) == ErrorKind::Uncertain => {
            entry.log(&format!("{document} may have changed"));
        }
        (None, _) | (_, Reply::Null | Reply::Error(_)) => {}
        _ => entry.log(&format!("{document} have changed")),
    }
    let result = match (storing, answer) {
        (_, Reply::Error(text)) => Err(unavailable(document, text)),
        (Some(_), Reply::Null) if !is_planted!("concurrent-change-is-lost") => {
            return attempt(context);
        }
        (Some(stored), _) => Ok(stored),
        (None, answer) => match apply(change, &answer, context) {
            Ok(Applied { next: Some(next), reply, .. }) => {
                context.changes.storing = Some((next.version, reply));
                return submit(
                    TOKEN,
                    command::store_document(document, &next, context.now),
                    context,
                );
            }
            Ok(Applied { base_version, reply, .. }) => Ok((base_version, reply)),
            Err(refusal) => Err(refusal),
        },
    };
    let changes = &mut *context.changes;
    let Queued { waiter, change, .. } = changes.queue.pop_front().expect("it was the first");
    match result {
        Ok((version, reply)) => {
            if let Change::Settings(change) = change {
                change.finish(&context.shared.memory, &context.shared.settings);
            }
            let (subject, deadline) = (Subject::Document(document), Instant::now() + SPREAD_MAX);
            changes.spreading.push(Spreading { waiter, subject, version, reply, deadline });
        }
        Err(refusal) => changes.refused.push((waiter, refusal)),
    }
    attempt(context);
}

/// Has a change of the pause answered once it holds. A connection has at most one.
pub(super) fn await_pause(token: Token, version: u64, context: &mut Context<'_>) {
    let (waiter, subject, deadline) = ((token, None), Subject::Pause, Instant::now() + SPREAD_MAX);
    context.changes.spreading.push(Spreading {
        waiter,
        subject,
        version,
        reply: Reply::OK,
        deadline,
    });
}

/// The replies that are due. Called at each tick.
pub(super) fn take_finished(context: &mut Context<'_>) -> Vec<(Token, Reply)> {
    let mut finished = std::mem::take(&mut context.changes.refused);
    context.changes.spreading.retain(|change| {
        let Spreading { waiter, subject, version, deadline, .. } = *change;
        let holds = context.shared.copies.holds(subject, version);
        if !holds && Instant::now() < deadline {
            return true;
        }
        let reply = match holds || matches!(change.reply, Reply::Error(_)) {
            true => change.reply.clone(),
            false => Reply::Error(format!(
                "ERR the change is stored, but nodes that do not answer or cannot save it may \
                 still use older {subject}; see 'coracle ctl status'"
            )),
        };
        finished.push((waiter, reply));
        false
    });
    let complete = |((token, position), reply)| context.pubsub.complete(token, position, reply);
    let mut finished: Vec<_> = finished.into_iter().filter_map(complete).collect();
    let followed = context.shared.configuration_of_all().min(context.core.config().map.number());
    if let Some(reply) = context.changes.abandon.as_ref().and_then(|it| it.reply(followed)) {
        context.changes.abandon = None;
        finished.push(reply);
    }
    finished
}

/// Begins an attempt for the first change that still has time.
fn attempt(context: &mut Context<'_>) {
    let (changes, now) = (&mut *context.changes, Instant::now());
    while let Some(late) = changes.queue.pop_front_if(|change| change.deadline <= now) {
        let document = late.change.document();
        let text = format!("TRYAGAIN {document} are unchanged: other changes took too long");
        changes.refused.push((late.waiter, Reply::Error(text)));
    }
    if let Some(first) = changes.queue.front() {
        submit(TOKEN, command::read_document(first.change.document(), context.now), context);
    }
}

/// Applies a change to what was read, or to the node's copy. That is the newer one if the
/// controller has lost its own.
fn apply(change: &Change, answer: &Reply, context: &Context<'_>) -> Result<Applied, Reply> {
    let document = change.document();
    let unreadable =
        || Reply::Error(format!("ERR this version cannot read the {document} of the controller"));
    let stored = command::parse_document(answer).ok_or_else(unreadable)?;
    match change {
        Change::Users(change, sender) => {
            let mut newest = context.shared.users.current();
            if stored.version > newest.version() {
                newest = Arc::new(Users::decode(&stored.bytes).map_err(|_| unreadable())?);
            }
            change.check_sender(sender, &newest)?;
            let Changed { next, reply } = change.apply(&newest, &context.shared.peer_secrets())?;
            let next = next.map(|it| StoredDocument {
                version: it.version(),
                bytes: it.encode().as_bytes().into(),
            });
            Ok(Applied { base_version: newest.version(), next, reply })
        }
        Change::Settings(change) => {
            let mut newest = context.shared.settings.stored();
            if stored.version > newest.version {
                newest = StoredSettings::decode(&stored).ok_or_else(unreadable)?;
            }
            let next = change.apply(&newest).map(|next| next.encode());
            Ok(Applied { base_version: newest.version, next, reply: Reply::OK })
        }
        Change::Libraries { change, may_be_repeated } => {
            let mut newest = context.shared.scripts.libraries().current().stored().clone();
            if stored.version > newest.version {
                newest = StoredLibraries::decode(&stored).ok_or_else(unreadable)?;
            }
            // A refusal waits too: who is told that a library exists will call it next.
            let (next, reply) =
                change.apply(&newest, *may_be_repeated).unwrap_or_else(|refusal| (None, refusal));
            Ok(Applied { base_version: newest.version, next: next.map(|it| it.encode()), reply })
        }
    }
}

/// Sends a command to the controller, on behalf of no connection.
pub(super) fn submit(token: Token, command: Command, context: &mut Context<'_>) {
    let (via, read_mode, at) = (Via::Plain, ReadMode::Leader, context.now);
    let request = Request { client: CLIENT, token, via, read_mode, at, command };
    context.core.handle(Input::Request(request));
}

/// Says what an error of the controller means for the change.
fn unavailable(document: Document, text: String) -> Reply {
    let query = match document {
        Document::Users => "ACL LIST",
        Document::Libraries => "FUNCTION LIST",
        _ => "CONFIG GET",
    };
    Reply::Error(match ErrorKind::of(&text) {
        ErrorKind::Uncertain => format!("{text}; {query} shows whether {document} have changed"),
        kind if kind.is_retryable() => format!(
            "TRYAGAIN {document} are unchanged: a change needs a majority of the controller's \
             nodes; see 'coracle ctl status' ({text})"
        ),
        _ => text,
    })
}
