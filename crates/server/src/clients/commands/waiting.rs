//! A command that was read and has not begun. A connection has at most one, and takes no other
//! meanwhile.

use std::time::Instant;

use coracle_engine::command::{Command, ReplyShape};

use crate::call::KeptCall;
use crate::clients::key_events::feeds::Wait;
use crate::clients::packed::Packed;
use crate::clients::transaction::Cost;
use crate::failure::Failure;

/// What a command waits for.
#[derive(Debug)]
pub(crate) enum Reason {
    // Admission finds the end of these.
    /// The lease on the node's copies.
    Copies,
    Paused,
    EarlierReplies,
    /// A worker takes a job with one command and records it with another, so pops end a while
    /// before a node stops. They wait, since an error may end a worker, and a null would be wrong.
    NodeStopping,
    Settings,
    /// Its start, room in it, or the delivery of a script's messages.
    Broadcast,

    // These end by themselves, within a bounded time.
    /// A thread works on a large command.
    Authorizing,
    Decoding,
    LoginDelay(Instant),
    /// The other nodes are asked for its script.
    ScriptLookup,
    /// The cores are asked for the target of its `REDIRECT`. The wait for the feeds follows.
    TargetSearch(Wait),
    Feeds(Wait),
}

/// The result of a handler. With an error the command has not begun, and comes again.
pub(crate) type Begun = Result<(), Reason>;

/// What a command remembers of its earlier admissions.
#[derive(Default)]
pub(crate) struct Progress {
    /// The generation of its user's rights that allows it.
    pub(crate) authorized_at: Option<u32>,
    /// It has passed the check of rights before, and monitors have seen it.
    pub(crate) was_allowed: bool,
    pub(crate) preparation: Preparation,
    /// `None` unless it is large.
    pub(crate) body: Option<Box<Body>>,
}

/// The result of a command's login delay, script lookup, or wait for feeds. None has two of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Preparation {
    #[default]
    None,
    Done,
    NoTarget,
}

/// A large command, as far as threads have got with it.
pub(crate) enum Body {
    /// With the right that a thread has missed, if any.
    Arguments(Packed, Option<Failure>),
    /// A thread or a handler has it.
    Gone,
    Command(Result<Command, Failure>),
    Queued(Result<(Packed, Cost), Failure>),
    Exec(Result<(Command, ReplyShape), Failure>),
}

/// What a thread returns.
pub(crate) struct Returned {
    pub(crate) body: Body,
    /// The generation of rights by which it has allowed the command.
    pub(crate) authorized_at: Option<u32>,
}

pub(crate) struct Waiting {
    call: KeptCall,
    /// `None` once that is over.
    reason: Option<Reason>,
    progress: Progress,
}

impl Waiting {
    pub(crate) const fn new(call: KeptCall, reason: Reason, progress: Progress) -> Self {
        Self { call, reason: Some(reason), progress }
    }

    pub(crate) const fn call(&self) -> &KeptCall {
        &self.call
    }

    pub(crate) const fn is_large(&self) -> bool {
        self.progress.body.is_some()
    }

    pub(crate) const fn is_paused(&self) -> bool {
        matches!(self.reason, Some(Reason::Paused))
    }

    /// Whether it is to pass admission again.
    pub(crate) fn is_due(&mut self, now: impl FnOnce() -> Instant) -> bool {
        use Reason::*;
        if matches!(self.reason, Some(LoginDelay(due)) if due <= now()) {
            self.end(Preparation::Done);
        }
        matches!(
            self.reason,
            None | Some(Copies | Paused | EarlierReplies | NodeStopping | Settings | Broadcast)
        )
    }

    pub(crate) fn into_parts(self) -> (KeptCall, Progress) {
        (self.call, self.progress)
    }

    pub(crate) fn take_from_thread(&mut self, Returned { body, authorized_at }: Returned) {
        (self.progress.body, self.reason) = (Some(Box::new(body)), None);
        self.progress.authorized_at = authorized_at.or(self.progress.authorized_at);
    }

    pub(crate) fn end_script_lookup(&mut self) {
        if matches!(self.reason, Some(Reason::ScriptLookup)) {
            self.end(Preparation::Done);
        }
    }

    pub(crate) fn end_target_search(&mut self, is_found: bool) {
        match self.reason.take() {
            Some(Reason::TargetSearch(wait)) if is_found => self.reason = Some(Reason::Feeds(wait)),
            Some(Reason::TargetSearch(_)) => self.end(Preparation::NoTarget),
            other => self.reason = other,
        }
    }

    pub(crate) const fn awaits_feeds(&self) -> bool {
        matches!(self.reason, Some(Reason::TargetSearch(_) | Reason::Feeds(_)))
    }

    /// Ends a wait for feeds if it `is_over`, and returns whether it did.
    pub(crate) fn end_feeds_if(&mut self, is_over: impl FnOnce(&mut Wait) -> bool) -> bool {
        let Some(Reason::Feeds(wait)) = &mut self.reason else { return false };
        is_over(wait).then(|| self.end(Preparation::Done)).is_some()
    }

    fn end(&mut self, preparation: Preparation) {
        (self.reason, self.progress.preparation) = (None, preparation);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::call::Call;

    fn waiting(reason: Reason) -> Waiting {
        Waiting::new(KeptCall::new(&Call::find(&[b"PING"]).unwrap()), reason, Progress::default())
    }

    #[test]
    fn only_its_own_event_ends_a_wait() {
        let now = Instant::now();
        let due = now + Duration::from_secs(1);
        let mut login = waiting(Reason::LoginDelay(due));
        login.end_script_lookup();
        login.end_target_search(true);
        assert!(!login.end_feeds_if(|_| true) && !login.is_due(|| now));
        assert!(login.is_due(|| due));
        assert_eq!(login.into_parts().1.preparation, Preparation::Done);
    }

    #[test]
    fn decoding_keeps_the_generation_that_has_authorized_a_command() {
        let mut large = waiting(Reason::Authorizing);
        assert!(!large.is_due(Instant::now));
        for authorized_at in [Some(3), None] {
            large.take_from_thread(Returned { body: Body::Gone, authorized_at });
        }
        assert!(large.is_due(Instant::now) && large.is_large());
        assert_eq!(large.into_parts().1.authorized_at, Some(3));
    }
}
