//! Mutual authentication of two members: challenge and response, with an HMAC of the secret.
//!
//! Both send a challenge. The dialling member answers with its introduction, and gets the other's
//! or a refusal. An introduction is signed together with the challenge and the sender's side.

use coracle_net::frame::Challenge;
use coracle_raft::{NodeId, Payload};
use hmac_sha256::HMAC;

use crate::codec::{Reader, Writer};
use crate::options::{Options, is_address};

const PROTOCOL: u8 = 1;

pub(super) fn introduce(
    options: &Options,
    to: NodeId,
    challenge: &Challenge,
    has_dialled: bool,
) -> Payload {
    let fields = Writer::tagged(PROTOCOL)
        .bytes(&options.cluster)
        .u32(options.id)
        .u32(to.get())
        .bytes(&options.members[&options.id]);
    let signature = HMAC::mac(signed(&fields.0, challenge, has_dialled), key(options));
    fields.raw(&signature).payload()
}

/// Verifies an introduction. Returns the sender's id and address, or the reason for refusing it.
pub(super) fn check(
    options: &Options,
    introduction: &[u8],
    challenge: &Challenge,
    has_dialled: bool,
) -> Result<(NodeId, String), String> {
    const INVALID: &str = "the introduction is invalid";
    let (fields, signature) = introduction.split_last_chunk().ok_or(INVALID)?;
    if !HMAC::verify(signed(fields, challenge, has_dialled), key(options), signature) {
        return Err("the secrets differ".to_owned());
    }
    let reader = &mut Reader(fields);
    let protocol = reader.tag().ok_or(INVALID)?;
    if protocol != PROTOCOL {
        return Err(format!("the protocols differ: {protocol} and {PROTOCOL}"));
    }
    let fields = (reader.text(), reader.u32(), reader.u32(), reader.text());
    let (Some(cluster), Some(from), Some(to), Some(address)) = fields else {
        return Err(INVALID.to_owned());
    };
    if cluster != options.cluster {
        Err(format!("the clusters differ: {cluster:?} and {:?}", options.cluster))
    } else if to != options.id {
        Err(format!("the address is that of member {}, not {to}", options.id))
    } else if from == 0 || from == to || !is_address(&address) {
        Err(INVALID.to_owned())
    } else {
        Ok((NodeId::new(from), address))
    }
}

fn signed(fields: &[u8], challenge: &Challenge, has_dialled: bool) -> Vec<u8> {
    Writer::tagged(has_dialled.into()).raw(challenge).raw(fields).0
}

fn key(options: &Options) -> &[u8] {
    options.secret.as_ref().map_or(&[], |secret| &secret.0)
}
