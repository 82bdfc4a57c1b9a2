//! Collections: hashes, lists, sets, sorted sets, streams and long strings, as sequences of *rows*.
//!
//! A row is a byte string, and its *rank* is its index in the sequence. The rows are in a
//! copy-on-write tree in memory, so a checkpoint, a snapshot or a coordinator gets a collection in
//! constant time. The shape of the tree differs between replicas, and is not visible from outside.
//!
//! Not here: what rows mean, which is in `execute::collections` and `execute::long_string`.

mod editor;
mod encoding;
pub(crate) mod field_times;
mod garbage;
mod kind;
mod leaf;
mod limits;
mod root;
mod rows;
mod tree;

pub(crate) use self::editor::{Editor, added_rows, edit_from_nothing};
pub(crate) use self::encoding::{
    decode_rows, encode_rows, put_number, put_row, take_number, take_row,
};
pub(crate) use self::garbage::Garbage;
pub(crate) use self::kind::Kind;
pub(super) use self::leaf::SHORT_LEAF_BYTES;
#[cfg_attr(
    not(any(test, feature = "testing")),
    expect(unreachable_pub, reason = "only the module `testing` exports it")
)]
pub use self::limits::TreeLimits;
#[cfg(any(test, feature = "testing"))]
pub use self::limits::set_tree_limits;
pub(crate) use self::rows::{Collection, STRING_WEIGHT};

#[cfg(test)]
mod tests;
