//! Tests of the wire formats: RESP requests and replies, and frames between nodes.

mod frames;
mod replies;
mod requests;
