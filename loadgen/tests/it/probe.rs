//! The search for a sustainable rate, against servers that behave in known ways.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use coracle_engine::Reply;
use coracle_loadgen::{Options, sustainable_rate};

use crate::common::Server;

fn options(server: &Server) -> Options {
    let endpoints = vec![server.addr.to_string()];
    Options { endpoints, connections: 2, value_size: 64, ..Options::default() }
}

#[test]
fn the_rate_is_below_one_that_was_kept_and_no_file_is_written() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let json = dir.path().join("run.json");
    let server = Server::start(|_, _| Reply::OK.into());
    let options = Options { json: Some(json.clone()), ..options(&server) };
    let mut probes = Vec::new();
    let rate = sustainable_rate(&options, &Arc::default(), |probe| probes.push(*probe));
    let rate = rate.expect("a rate").expect("not stopped");
    let (first, last) = (probes[0], probes[probes.len() - 1]);
    assert!(first.rate.is_none() && last.kept, "{probes:?}");
    assert!(rate >= 1.0 && rate <= first.answers_per_second * 0.4, "{rate}: {probes:?}");
    assert!(Some(rate) < last.rate, "{rate}: {probes:?}");
    assert!(!json.exists());
}

#[test]
fn a_server_that_refuses_everything_has_no_rate() {
    let server = Server::start(|_, _| Reply::error("OOM server is full").into());
    let error = sustainable_rate(&options(&server), &Arc::default(), |_| {}).expect_err("none");
    assert!(error.to_string().contains("OOM server is full"), "{error:#}");
}

#[test]
fn a_stop_ends_the_search() {
    let stop = Arc::new(AtomicBool::new(false));
    let trigger = Arc::clone(&stop);
    let server = Server::start(move |_, _| {
        trigger.store(true, Ordering::SeqCst);
        Reply::OK.into()
    });
    let rate = sustainable_rate(&options(&server), &stop, |probe| panic!("{probe}"));
    assert_eq!(rate.expect("no error"), None);
}
