//! Tests of the log as its callers see it, one file for each part.

mod checkpoint;
mod common;
mod cuts;
mod damage;
mod examine;
mod files;
mod horizons;
mod planted;
mod random;
mod recovery;
#[path = "../../../tests/e2e/common/skip.rs"]
mod skip;
mod small;
mod trailer;
mod values;
mod writer;
