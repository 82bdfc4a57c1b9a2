//! What a leader looks after beside its log: who should lead, the voters that keep up, the members
//! that it should have, and the clocks of its replicas.

mod demand;
pub(super) mod leadership;
pub(super) mod members;
pub(super) mod time;
pub(super) mod voters;
