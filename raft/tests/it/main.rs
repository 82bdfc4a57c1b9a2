//! Tests of consensus as its callers see it: clusters of replicas in one thread.

mod arbitrary;
mod common;
mod conflicts;
mod limits;
mod lost;
mod paper;
mod planted;
mod quorum;
mod random;
mod recovery;
mod regressions;
mod regressions_liveness;
mod scripts;
