//! The libraries of functions in a backup or a dump: how they are read, and their payload.

use coracle_dial::Info;
use coracle_engine::Reply;
use coracle_rdb::payload;
use coracle_setup::fatal::Fatal;

use crate::Cluster;

/// More than a cluster stores.
const BYTES_MAX: usize = 64 << 20;

/// The sources of the libraries that a cluster has.
pub(crate) fn of(cluster: &Cluster) -> Result<Vec<Vec<u8>>, Fatal> {
    let failed = |cause| Fatal::failed("cannot read the libraries of functions", cause, "");
    match cluster.call(&[b"FUNCTION", b"DUMP"])? {
        Reply::Bulk(payload) => decode(&payload).map_err(|error| failed(error.to_string())),
        // The user may have rights that were chosen before there were functions.
        Reply::Error(_) if count(cluster)? == 0 => Ok(Vec::new()),
        Reply::Error(text) => Err(failed(text)),
        _ => Err(failed("the reply to FUNCTION DUMP is no payload".to_owned())),
    }
}

fn count(cluster: &Cluster) -> Result<u64, Fatal> {
    let info = Info::of(&cluster.call(&[b"INFO", b"memory"])?);
    Ok(info.get("number_of_libraries").unwrap_or(0))
}

/// The payload for `FUNCTION RESTORE`; `None` without libraries.
pub(crate) fn encode(sources: &[Vec<u8>]) -> Option<Vec<u8>> {
    (!sources.is_empty()).then(|| payload::encode_libraries(sources.iter().map(Vec::as_slice)))
}

pub(crate) fn decode(payload: &[u8]) -> Result<Vec<Vec<u8>>, coracle_rdb::Error> {
    payload::decode_libraries(payload, BYTES_MAX)
}
