//! What a Lua state keeps between runs, by its slot for [`Stack::keep`]. No script can reach these.

use std::ffi::c_int;

use crate::bridge::Stack;
use crate::error::Result;

/// The handler of uncaught errors.
pub(crate) const NOTE_LINE: c_int = 1;
/// The table behind the read-only `_G`.
pub(crate) const GLOBALS: c_int = 2;
/// `_G`.
pub(crate) const VIEW_OF_GLOBALS: c_int = 3;
/// The result of `functions.lua`.
pub(crate) const RUN_TOP_LEVEL: c_int = 4;
/// The compiled library, until its top level has run. Then the list of its functions.
pub(crate) const LIBRARY: c_int = 5;
const FIRST_NAME: c_int = 6;
/// The compiled scripts follow each other from here on.
pub(crate) const FIRST_SCRIPT: c_int = FIRST_NAME + NAMES.len() as c_int;

/// The name of a field. Lua would otherwise hash and allocate it again and again.
#[derive(Clone, Copy)]
pub(crate) enum Name {
    Keys,
    Args,
    Ok,
    Err,
    Double,
    BigNumber,
    Verbatim,
    Format,
    String,
    Map,
    Set,
    /// The field of a metatable that marks its tables as arrays for `cjson`, as in Redis 8.
    ArrayMark,
}

const NAMES: [(Name, &str); 12] = [
    (Name::Keys, "KEYS"),
    (Name::Args, "ARGV"),
    (Name::Ok, "ok"),
    (Name::Err, "err"),
    (Name::Double, "double"),
    (Name::BigNumber, "big_number"),
    (Name::Verbatim, "verbatim_string"),
    (Name::Format, "format"),
    (Name::String, "string"),
    (Name::Map, "map"),
    (Name::Set, "set"),
    (Name::ArrayMark, "__is_cjson_array"),
];

impl Name {
    pub(crate) fn keep_all(stack: &Stack<'_>) -> Result<()> {
        NAMES.into_iter().try_for_each(|(name, text)| {
            stack.push_bytes(text.as_bytes())?;
            stack.keep(FIRST_NAME + name as c_int)
        })
    }

    #[inline]
    pub(crate) fn push(self, stack: &Stack<'_>) -> Result<()> {
        stack.push_kept(FIRST_NAME + self as c_int)
    }
}
