//! Names of earlier releases, so that programs written for them compile.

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
