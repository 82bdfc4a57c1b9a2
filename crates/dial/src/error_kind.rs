//! The kinds of error replies in the Redis protocol, and the only parser of their texts.
//!
//! The first word of an error reply is its code. Redis gives some errors that clients must tell
//! apart the generic code `ERR`, so for those the following words are part of the protocol too.

/// How a node begins its errors while it waits for its cluster.
pub const NO_CLUSTER: &str = "CLUSTERDOWN this node has no cluster yet";
/// How a node begins its reply to a client that lacks TLS.
pub const TLS_REQUIRED: &str = "ERR this node requires TLS";

/// The meaning of an error reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind<'a> {
    /// `MOVED slot owner`: another endpoint serves the key.
    Moved {
        /// Its `HOST:PORT`; `None` if the reply is malformed.
        owner: Option<&'a str>,
    },
    /// `TRYAGAIN`: the command was not executed, and may succeed later.
    TryAgain,
    /// `CLUSTERDOWN`: the command was not executed, because its shard has no leader.
    ClusterDown,
    /// [`NO_CLUSTER`]: the command was not executed, because the node waits for its cluster.
    NoCluster,
    /// `UNCERTAIN`: the command may have been executed, or may be later.
    Uncertain,
    /// `OUTDATED`: another configuration was stored first.
    Outdated,
    /// `CROSSSLOT`: this port does not take a command on these keys together.
    CrossSlot,
    /// `OOM`: the memory or disk budget is used up.
    OutOfMemory,
    /// `LOADING`: a restore or an import holds the cluster, and this client is not its loader.
    Loading,
    /// `BUSYKEY`: the key of a `RESTORE` exists.
    BusyKey,
    /// `VIEWLOST`: the leader has no such view for a backup, or cannot open one.
    ViewLost,
    /// [`TLS_REQUIRED`].
    TlsRequired,
    /// `NOAUTH`: the node needs a password.
    NoAuth,
    /// `WRONGPASS`: the password is wrong.
    WrongPass,
    /// `NOPERM`: the user lacks the right to a command, key or channel.
    NoPermission,
    /// `ERR AUTH …`: the client has sent a password, and the node has none.
    UnexpectedPassword,
    /// `ERR unknown command …`.
    UnknownCommand,
    /// `ERR wrong number of arguments …`.
    WrongArity {
        /// The command as the reply names it: `get`, `client|kill`. `None` if more text follows,
        /// as it does for a call of a script.
        command: Option<&'a str>,
    },
    /// `ERR syntax error`.
    Syntax,
    /// Any other error.
    Other,
}

impl<'a> ErrorKind<'a> {
    /// Classifies the text of an error reply, without its leading `-`.
    // Inlined because the server counts every error reply.
    #[inline]
    pub fn of(text: &'a str) -> Self {
        let (code, message) = text.split_once(' ').unwrap_or((text, ""));
        match code {
            "MOVED" => Self::Moved { owner: message.split(' ').nth(1) },
            "TRYAGAIN" => Self::TryAgain,
            "CLUSTERDOWN" if text.starts_with(NO_CLUSTER) => Self::NoCluster,
            "CLUSTERDOWN" => Self::ClusterDown,
            "UNCERTAIN" => Self::Uncertain,
            "OUTDATED" => Self::Outdated,
            "CROSSSLOT" => Self::CrossSlot,
            "OOM" => Self::OutOfMemory,
            "LOADING" => Self::Loading,
            "BUSYKEY" => Self::BusyKey,
            "VIEWLOST" => Self::ViewLost,
            "NOAUTH" => Self::NoAuth,
            "WRONGPASS" => Self::WrongPass,
            "NOPERM" => Self::NoPermission,
            "ERR" if message == "syntax error" => Self::Syntax,
            "ERR" if message.starts_with("AUTH") => Self::UnexpectedPassword,
            "ERR" if message.starts_with("unknown command") => Self::UnknownCommand,
            "ERR" if text.starts_with(TLS_REQUIRED) => Self::TlsRequired,
            "ERR" => {
                message.strip_prefix("wrong number of arguments").map_or(Self::Other, |rest| {
                    let name =
                        rest.strip_prefix(" for '").and_then(|it| it.strip_suffix("' command"));
                    Self::WrongArity { command: name }
                })
            }
            _ => Self::Other,
        }
    }

    /// Whether the command was certainly not executed, and may succeed if it is sent again.
    pub const fn is_retryable(self) -> bool {
        matches!(self, Self::TryAgain | Self::ClusterDown | Self::NoCluster)
    }

    /// Whether the client lacks the node's password.
    pub const fn needs_password(self) -> bool {
        matches!(self, Self::NoAuth | Self::WrongPass)
    }
}

#[cfg(test)]
mod tests {
    use super::ErrorKind::{self, *};

    #[test]
    fn the_code_decides_and_not_what_follows_it() {
        let arity = "ERR wrong number of arguments for 'get' command";
        let cases = [
            ("MOVED 12 db:7101", Moved { owner: Some("db:7101") }),
            ("MOVED 12", Moved { owner: None }),
            ("TRYAGAIN later", TryAgain),
            ("CLUSTERDOWN Hash slot not served", ClusterDown),
            ("UNCERTAIN outcome unknown: lost", Uncertain),
            ("CLUSTERDOWN this node has no cluster yet; it waits", NoCluster),
            ("VIEWLOST the shard has another leader", ViewLost),
            ("ERR this node requires TLS", TlsRequired),
            ("ERR unknown command 'VIEWLOST '", UnknownCommand),
            ("OUTDATED", Outdated),
            ("CROSSSLOT Keys in request", CrossSlot),
            ("OOM command not allowed", OutOfMemory),
            ("LOADING a restore or import is filling the cluster", Loading),
            ("BUSYKEY Target key name already exists.", BusyKey),
            ("NOAUTH Authentication required.", NoAuth),
            ("WRONGPASS invalid username-password pair", WrongPass),
            ("NOPERM No permissions to access a key", NoPermission),
            ("ERR AUTH <password> called without any password", UnexpectedPassword),
            ("ERR unknown command 'NOAUTH'", UnknownCommand),
            (arity, WrongArity { command: Some("get") }),
            (&format!("{arity} script: 1"), WrongArity { command: None }),
            ("ERR syntax error", Syntax),
            ("ERR no such key: TRYAGAIN", Other),
            ("OOMPH", Other),
            ("", Other),
        ];
        for (text, kind) in cases {
            assert_eq!(ErrorKind::of(text), kind, "{text}");
        }
    }
}
