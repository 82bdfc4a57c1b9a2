//! Blocking connections for requests outside the load: greeting, cluster layout, and the check for
//! lost writes.

use std::io;
use std::time::Duration;

use coracle_dial::{Connection, DialError, Dialer};
use coracle_engine::Reply;

use crate::address::Address;
use crate::options::UsageError;

/// How long an endpoint may take to answer a greeting.
const GREETING_TIMEOUT: Duration = Duration::from_secs(2);
/// More than the longest string of Redis.
const REPLY_BYTES_MAX: usize = 1 << 30;

/// Error: the endpoints do not answer. The text says which, and why.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unreachable: {0}")]
pub struct Unreachable(pub String);

/// Greets every endpoint. Returns those that answer, and an error for each of the others. A wrong
/// password, certificate or database is one error here, and not one for each request.
pub(crate) fn greet(
    endpoints: &[String],
    database: u32,
    dialer: &Dialer,
) -> anyhow::Result<(Vec<String>, Vec<Unreachable>)> {
    let (mut answering, mut silent) = (Vec::new(), Vec::new());
    for endpoint in endpoints {
        match dialer.open(endpoint, GREETING_TIMEOUT) {
            Ok(stream) => match select(&mut Connection::new(stream, REPLY_BYTES_MAX), database) {
                Ok(None) => answering.push(endpoint.clone()),
                Ok(Some(refusal)) => {
                    let what = format!("{endpoint} refuses database {database}: {refusal}");
                    return Err(UsageError(what).into());
                }
                Err(error) => silent.push(Unreachable(format!("{endpoint}: {error}"))),
            },
            Err(DialError::Refused { cause, fix }) if !fix.is_empty() => {
                return Err(UsageError(format!("{endpoint}: {cause}; {fix}")).into());
            }
            Err(error) => silent.push(Unreachable(format!("{endpoint}: {error}"))),
        }
    }
    if answering.is_empty() {
        let reasons: Vec<_> = silent.into_iter().map(|error| error.0).collect();
        return Err(Unreachable(reasons.join("; ")).into());
    }
    Ok((answering, silent))
}

/// Connects and logs in; `timeout` also bounds every later wait for an answer.
pub(crate) fn connect(to: &Address, timeout: Duration, dialer: &Dialer) -> io::Result<Connection> {
    let stream = dialer.open_at(to.socket, &to.host, timeout).map_err(io::Error::other)?;
    Ok(Connection::new(stream, REPLY_BYTES_MAX))
}

/// Returns the server's refusal, if there is one.
pub(crate) fn select(connection: &mut Connection, database: u32) -> io::Result<Option<String>> {
    if database == 0 {
        return Ok(None);
    }
    connection.send(&[b"SELECT", database.to_string().as_bytes()]);
    Ok(match connection.receive()? {
        Reply::Error(refusal) => Some(refusal),
        _ => None,
    })
}
