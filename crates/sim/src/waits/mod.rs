//! The profile `waits`: *listers* mix all that makes commands wait, on the same keys.
//!
//! They use two databases of their own. One has *tokens*, which are only ever renamed. The other
//! has hashes that come and go. The name of such a hash tells when its fields are due, so no check
//! needs a search.

mod answers;
mod hangs;
pub(crate) mod keys;
pub(crate) mod listers;
mod request;
mod traffic;
mod workload;
