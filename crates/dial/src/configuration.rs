//! Reads and stores the configurations of a cluster, with `KV.CONFIG`.

use coracle_control::Configuration;
use coracle_engine::Reply;

use crate::connection::Connection;
use crate::error::{ClientError, explain};
use crate::error_kind::ErrorKind;
use crate::retry::Resend;
use crate::url::endpoint;

/// How often a configuration is sent whose answer was lost.
const SENDS_MAX: usize = 4;

/// Why a configuration could not be read or stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Error {
    /// There is no reply.
    Client(ClientError),
    /// The text of an error reply.
    Refused(String),
    /// The reply is not understood, perhaps because it is of another version.
    Malformed(String),
}

/// What has become of a configuration that was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stored {
    /// It is stored.
    Yes,
    /// Another one has taken its number.
    Conflict,
    /// The controller has stopped answering since.
    Unknown,
}

/// The configurations of the cluster that a client or a connection leads to.
pub trait Configurations {
    /// Executes one command. A single connection ignores `resend`.
    ///
    /// # Errors
    /// If there is no reply.
    fn ask(&mut self, args: &[&[u8]], resend: Resend) -> Result<Reply, ClientError>;

    /// The newest one that the node knows; `None` before the first. This needs no controller.
    ///
    /// # Errors
    /// If the node does not tell.
    fn known_configuration(&mut self) -> Result<Option<Configuration>, Error> {
        decode(self.ask(&[b"KV.CONFIG", b"GET"], Resend::Always))
    }

    /// The one with this number from the controller, unless there is none yet.
    ///
    /// # Errors
    /// If the controller does not tell.
    fn configuration(&mut self, number: u64) -> Result<Option<Configuration>, Error> {
        decode(self.ask(&[b"KV.CONFIG", b"GET", number.to_string().as_bytes()], Resend::Always))
    }

    /// Replaces `known` by the newest one of the controller.
    ///
    /// # Errors
    /// If the controller does not tell. `known` may be newer than before all the same.
    fn update_configuration(&mut self, known: &mut Configuration) -> Result<(), Error> {
        while let Some(next) = self.configuration(known.number + 1)? {
            *known = next;
        }
        Ok(())
    }

    /// Stores `next`. Sending it again is safe, because each number is written once.
    ///
    /// # Errors
    /// If it was certainly not stored, for another reason than a conflict.
    fn store_configuration(&mut self, next: &Configuration) -> Result<Stored, Error> {
        let json = next.encode();
        for sent_before in 0..SENDS_MAX {
            let refusal = match self.ask(&[b"KV.CONFIG", b"SET", &json], Resend::IfNotExecuted) {
                Ok(Reply::Status("OK")) => return Ok(Stored::Yes),
                Ok(Reply::Null) => Some(Ok(Stored::Conflict)),
                Ok(Reply::Error(text)) => match ErrorKind::of(&text) {
                    ErrorKind::Uncertain => None,
                    ErrorKind::Outdated => Some(Ok(Stored::Conflict)),
                    _ => Some(Err(Error::Refused(text))),
                },
                Ok(other) => Some(Err(Error::Malformed(format!("{other:?}")))),
                Err(ClientError::Lost(_)) => None,
                Err(error) => Some(Err(Error::Client(error))),
            };
            // A refusal says nothing about an earlier send.
            if let Some(refusal) = refusal.filter(|_| sent_before == 0) {
                return refusal;
            }
            if let Ok(Some(stored)) = self.configuration(next.number) {
                let is_ours = without_starts(&stored) == without_starts(next);
                return Ok(if is_ours { Stored::Yes } else { Stored::Conflict });
            }
        }
        Ok(Stored::Unknown)
    }
}

impl Configurations for Connection {
    fn ask(&mut self, args: &[&[u8]], _: Resend) -> Result<Reply, ClientError> {
        self.call(args).map_err(|error| ClientError::Lost(explain(&error)))
    }
}

impl Error {
    /// What has happened.
    pub fn into_cause(self) -> String {
        match self {
            Self::Client(error) => error.into_cause(),
            Self::Refused(text) | Self::Malformed(text) => text,
        }
    }
}

/// The ports of all cores, which describe the cluster whatever `plain_port_mode` says.
pub fn core_endpoints(configuration: &Configuration) -> impl Iterator<Item = String> {
    configuration.nodes.iter().flat_map(|(&id, node)| {
        let ports = (node.core_port..=u16::MAX).take(configuration.cores_of(id).into());
        ports.map(|port| endpoint(&node.host, port))
    })
}

/// Clears the starts for a comparison: the node that stores a configuration fills in the newest
/// that it knows.
pub fn without_starts(configuration: &Configuration) -> Configuration {
    let mut configuration = configuration.clone();
    configuration.nodes.values_mut().for_each(|node| node.start = None);
    configuration
}

fn decode(outcome: Result<Reply, ClientError>) -> Result<Option<Configuration>, Error> {
    match outcome.map_err(Error::Client)? {
        Reply::Null => Ok(None),
        Reply::Bulk(json) => match Configuration::decode(&json) {
            Ok(read) => Ok(Some(read).filter(|read| read.number > 0)),
            Err(error) => Err(Error::Malformed(error.to_string())),
        },
        Reply::Error(text) => Err(Error::Refused(text)),
        other => Err(Error::Malformed(format!("{other:?}"))),
    }
}
