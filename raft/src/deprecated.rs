//! Deprecated names of earlier releases, kept so that programs written for them compile.

use crate::Raft;
use crate::message::Body;
use crate::record::LogLocation;

/// The former name of [`LogLocation`].
#[deprecated(note = "use `LogLocation`")]
pub type Place = LogLocation;

#[expect(non_upper_case_globals, reason = "it stands for a variant")]
impl Body {
    /// The former name of [`Body::Recovery`].
    #[deprecated(note = "use `Body::Recovery`")]
    pub const Forgotten: Self = Self::Recovery;
}

impl Raft {
    /// The former name of [`Raft::prefetch`].
    #[deprecated(note = "use `Raft::prefetch`")]
    #[inline]
    pub fn footprint(&self, visit: impl FnMut(*const u8)) {
        self.prefetch(visit);
    }

    /// The former name of [`Raft::prefetch_payloads`].
    #[deprecated(note = "use `Raft::prefetch_payloads`")]
    #[inline]
    pub fn payload_footprint(&self, visit: impl FnMut(*const u8)) {
        self.prefetch_payloads(visit);
    }
}
