//! The answer to a delegation, as it is sent and kept in a receipt.
//!
//! It is a list of encoded replies. The first is the number of a [`Note`] on the first command that
//! was not executed or on the whole batch, or 0. Each executed command follows with its reply and
//! the number of its publications, and each of those with its step, whether it is sharded, channel
//! and message.

use crate::core::coordinator::script_notes::Note;
use crate::execute::passes::Executed;
use crate::store::{append_reply, take_reply};
use crate::{Publication, Reply};

/// Bytes of an answer, about. The receipts of a bucket have room for a hundred of them.
pub(super) const BYTES_MAX: usize = 256 << 10;

/// The bytes that a result adds to an answer, about.
pub(super) fn bytes(result: &Executed) -> usize {
    let each = |(_, it): &(_, Publication)| 32 + it.channel.len() + it.message.len();
    result.reply.bytes_up_to(BYTES_MAX + 1) + result.publications.iter().map(each).sum::<usize>()
}

/// An answer without results.
pub(super) fn begin(note: Option<Note>) -> Vec<u8> {
    let mut answer = Vec::with_capacity(256);
    append_reply(&Reply::Integer(note.map_or(0, |note| note as i64)), &mut answer);
    answer
}

pub(super) fn append(Executed { reply, publications }: &Executed, answer: &mut Vec<u8>) {
    let mut put = |reply: &Reply| append_reply(reply, answer);
    put(reply);
    put(&Reply::count(publications.len()));
    for (step, Publication { channel, message, is_sharded }) in publications {
        put(&Reply::count(*step));
        put(&Reply::Boolean(*is_sharded));
        put(&Reply::Bulk(channel.to_vec()));
        put(&Reply::Bulk(message.to_vec()));
    }
}

/// Decodes untrusted bytes.
pub(super) fn decode(mut bytes: &[u8]) -> Option<(Option<Note>, Vec<Executed>)> {
    let number = |bytes: &mut &[u8]| match take_reply(bytes)? {
        Reply::Integer(number) => usize::try_from(number).ok(),
        _ => None,
    };
    let publication = |bytes: &mut &[u8]| match (
        number(bytes)?,
        take_reply(bytes)?,
        take_reply(bytes)?,
        take_reply(bytes)?,
    ) {
        (step, Reply::Boolean(is_sharded), Reply::Bulk(channel), Reply::Bulk(message)) => {
            let (channel, message) = (channel.into(), message.into());
            Some((step, Publication { channel, message, is_sharded }))
        }
        _ => None,
    };
    let (note, mut results) = (Note::of_code(u8::try_from(number(&mut bytes)?).ok()?), Vec::new());
    while !bytes.is_empty() {
        let (reply, count) = (take_reply(&mut bytes)?, number(&mut bytes)?);
        let publications = (0..count).map(|_| publication(&mut bytes)).collect::<Option<_>>()?;
        results.push(Executed { reply, publications });
    }
    Some((note, results))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_reply_of_a_script_is_read_back() {
        let deep = (0..65).fold(Reply::Null, |inner, _| Reply::Array(vec![inner]));
        let replies = [
            Reply::OK,
            Reply::OwnedStatus("PONG".into()),
            Reply::error("TRYAGAIN made up"),
            Reply::Boolean(true),
            Reply::Verbatim("text".into()),
            Reply::Map(vec![(Reply::Double(1.5), Reply::Set(vec![Reply::Bulk(vec![0xFF])]))]),
            deep,
        ];
        let message = Publication { channel: [1].into(), message: [2].into(), is_sharded: true };
        let results =
            replies.map(|reply| Executed { reply, publications: vec![(3, message.clone())] });
        let mut bytes = begin(Some(Note::TextWanted));
        results.iter().for_each(|result| append(result, &mut bytes));
        assert_eq!(decode(&bytes[..bytes.len() - 1]), None);
        assert_eq!(decode(&bytes), Some((Some(Note::TextWanted), results.into())));
        assert_eq!(decode(&begin(None)), Some((None, Vec::new())));
    }
}
