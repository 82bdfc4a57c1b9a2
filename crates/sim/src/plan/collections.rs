//! The plan for collections. Only the profiles with collections draw it.

use std::fmt;

/// Parameters of a run whose transactions are on collections.
#[derive(Clone, Copy, Debug)]
pub struct CollectionPlan {
    /// Size above which a leader does not send a collection to a coordinator on another node.
    pub fetch_bytes: Option<usize>,
    /// The collections are job queues, on which clients block.
    pub are_queues: bool,
    /// They are hashes whose fields expire.
    pub have_field_times: bool,
}

impl fmt::Display for CollectionPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.are_queues { "queues" } else { "collections" })?;
        f.write_str(if self.have_field_times { " with expiring fields" } else { "" })?;
        self.fetch_bytes.iter().try_for_each(|bytes| write!(f, ", sent up to {bytes} bytes"))
    }
}
