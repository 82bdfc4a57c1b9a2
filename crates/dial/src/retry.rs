//! When a command is sent again, and for how long.

use std::time::{Duration, Instant};

use coracle_engine::command::{CommandId, Scope, lookup};

use crate::error_kind::ErrorKind;

const PAUSE: Duration = Duration::from_millis(50);

/// When a command is sent again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resend {
    /// It is sent once.
    Never,
    /// After `TRYAGAIN` or `CLUSTERDOWN`, which guarantee that it was not executed.
    IfNotExecuted,
    /// Also after `UNCERTAIN` or a lost connection. The command must be idempotent.
    Always,
}

/// What is known of a command after a transient failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Transient {
    NotExecuted,
    MaybeExecuted,
}

/// The timeouts of a client.
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    /// For a connection, and for each step until it is ready. Default: 3 s.
    pub connect: Duration,
    /// For a reply. Default: 30 s. Unless it is less, a command that may be large gets a minute
    /// while its node answers on another connection.
    pub reply: Duration,
    /// For a cluster that answers with transient errors, until it serves. Default: 5 s.
    pub retry: Duration,
}

/// Paces the attempts at something until a deadline.
#[derive(Clone, Copy, Debug)]
pub struct Retry {
    timeout: Duration,
    began: Instant,
}

impl Resend {
    /// For a command that a user has typed: `Always` if it changes nothing. A read that blocks
    /// would miss what was written in between.
    pub fn of_command(args: &[&[u8]]) -> Self {
        let spec = args.first().and_then(|name| lookup(name));
        let only_reads = spec.is_some_and(|spec| spec.has_flag("readonly")) && !may_block(args);
        if only_reads { Self::Always } else { Self::IfNotExecuted }
    }

    pub(crate) const fn follows(self, failure: Transient) -> bool {
        matches!((self, failure), (Self::Always, _) | (Self::IfNotExecuted, Transient::NotExecuted))
    }
}

impl Transient {
    /// `None` for an error reply that another attempt would not change.
    pub(crate) fn of(error: &str) -> Option<Self> {
        match ErrorKind::of(error) {
            ErrorKind::Uncertain => Some(Self::MaybeExecuted),
            kind => kind.is_retryable().then_some(Self::NotExecuted),
        }
    }
}

impl Default for Timeouts {
    fn default() -> Self {
        Self {
            connect: Duration::from_secs(3),
            reply: Duration::from_secs(30),
            retry: Duration::from_secs(5),
        }
    }
}

impl Retry {
    /// Begins with the first attempt.
    pub fn within(timeout: Duration) -> Self {
        Self { timeout, began: Instant::now() }
    }

    /// Gives it its whole time again, after progress.
    pub fn renew(&mut self) {
        self.began = Instant::now();
    }

    /// Waits before the next attempt. Returns false at once if the time is over.
    #[must_use]
    pub fn pause(&self) -> bool {
        let has_time = self.began.elapsed() < self.timeout;
        if has_time {
            std::thread::sleep(PAUSE);
        }
        has_time
    }
}

/// Whether the work of a command may grow with its data.
pub(crate) fn may_be_large(args: &[&[u8]]) -> bool {
    let spec = args.first().and_then(|name| lookup(name));
    spec.is_some_and(|spec| spec.scope != Scope::Node && !spec.has_flag("fast"))
}

/// Whether a node may keep a command for as long as its arguments say.
pub(crate) fn may_block(args: &[&[u8]]) -> bool {
    args.first().and_then(|name| lookup(name)).is_some_and(|spec| match spec.id {
        CommandId::XRead | CommandId::XReadGroup => {
            args.iter().any(|arg| arg.eq_ignore_ascii_case(b"block"))
        }
        _ => spec.has_flag("blocking"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_idempotent_command_follows_an_unknown_outcome() {
        let cases = [
            ("TRYAGAIN later", [false, true, true]),
            ("CLUSTERDOWN no leader", [false, true, true]),
            ("UNCERTAIN outcome unknown", [false, false, true]),
            ("OOM command not allowed", [false; 3]),
            ("ERR TRYAGAIN", [false; 3]),
        ];
        for (error, want) in cases {
            let follows =
                |resend: Resend| Transient::of(error).is_some_and(|it| resend.follows(it));
            let found = [Resend::Never, Resend::IfNotExecuted, Resend::Always].map(follows);
            assert_eq!(found, want, "{error}");
        }
    }

    #[test]
    fn a_typed_command_is_idempotent_if_it_reads_without_blocking() {
        let cases = [
            ("get a", Resend::Always),
            ("XREAD STREAMS s 0", Resend::Always),
            ("XREAD BLOCK 0 STREAMS s $", Resend::IfNotExecuted),
            ("INCR a", Resend::IfNotExecuted),
            ("unknown", Resend::IfNotExecuted),
        ];
        for (line, want) in cases {
            let args: Vec<_> = line.split(' ').map(str::as_bytes).collect();
            assert_eq!(Resend::of_command(&args), want, "{line}");
        }
    }
}
