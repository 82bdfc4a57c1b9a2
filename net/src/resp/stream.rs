//! Parsing of a request that is too large to be kept in one buffer until it is complete.

use super::ProtocolError;
use super::number::{Length, read_length};

/// The most arguments that the protocol allows, as in Redis.
const COUNT_MAX: usize = i32::MAX as usize;
/// The longest argument that the protocol allows, as in Redis with its default settings.
const LENGTH_MAX: usize = 512 << 20;

/// A part of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestPart<'a> {
    /// The request has so many arguments.
    Count(usize),
    /// An argument of this length begins.
    Length(usize),
    /// The next bytes of that argument.
    Bytes(&'a [u8]),
    /// That argument is complete.
    End {
        /// So is the request.
        is_last: bool,
    },
}

/// Incremental parser of one request that is an array with at least one argument. Unlike with
/// [`RequestParser`](super::RequestParser), the caller removes each part from its input at once.
#[derive(Debug, Default)]
pub struct RequestStream {
    /// Arguments that are not complete; 0 before the count.
    left: usize,
    /// The length of the current argument, and its bytes that have not come.
    argument: Option<(usize, usize)>,
}

impl RequestStream {
    /// The part at the beginning of `input`, and its bytes. `None` if more are needed.
    pub fn parse<'a>(
        &mut self,
        input: &'a [u8],
    ) -> Result<Option<(RequestPart<'a>, usize)>, ProtocolError> {
        let Some(&first) = input.first() else { return Ok(None) };
        Ok(match self.argument {
            None if self.left == 0 => {
                let invalid = ProtocolError::InvalidMultibulkLength;
                let Some((count, next)) = number(input, COUNT_MAX, &invalid)? else {
                    return Ok(None);
                };
                if first != b'*' || count == 0 {
                    return Err(invalid);
                }
                self.left = count;
                Some((RequestPart::Count(count), next))
            }
            None if first != b'$' => return Err(ProtocolError::ExpectedBulk { got: first }),
            None => number(input, LENGTH_MAX, &ProtocolError::InvalidBulkLength)?.map(|it| {
                self.argument = Some((it.0, it.0));
                (RequestPart::Length(it.0), it.1)
            }),
            Some((len_bytes, 0)) => match input {
                [b'\r'] => None,
                [b'\r', b'\n', ..] => {
                    (self.left, self.argument) = (self.left - 1, None);
                    Some((RequestPart::End { is_last: self.left == 0 }, 2))
                }
                _ => return Err(ProtocolError::MissingLineEnd { len_bytes }),
            },
            Some((length, missing)) => {
                let bytes = input.get(..missing).unwrap_or(input);
                self.argument = Some((length, missing - bytes.len()));
                Some((RequestPart::Bytes(bytes), bytes.len()))
            }
        })
    }
}

/// The number behind the first byte of a line, and where the next line begins.
fn number(
    input: &[u8],
    max: usize,
    invalid: &ProtocolError,
) -> Result<Option<(usize, usize)>, ProtocolError> {
    match read_length(input, 1) {
        Length::Number { value, next } => match usize::try_from(value) {
            Ok(value) if value <= max => Ok(Some((value, next))),
            _ => Err(invalid.clone()),
        },
        Length::Incomplete => Ok(None),
        Length::Invalid => Err(invalid.clone()),
    }
}
