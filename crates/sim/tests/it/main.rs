//! Tests of the simulator by its public API.

mod checker;
mod invariants;
mod one_round;
mod profiles;
