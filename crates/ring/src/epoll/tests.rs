//! What only this back end can get wrong. Each scenario must also find its planted bug.

use std::fs::File;
use std::io::Write as _;
use std::os::unix::net::UnixStream;
use std::panic::catch_unwind;
use std::sync::Arc;

use crate::planted::{Bug, PLANTED};
use crate::{AlignedBuf, Backend, Event, Ring, RingConfig};

#[test]
fn scenarios_find_planted_bugs() {
    let cases: [(Bug, fn()); 4] = [
        (Bug::CompletionBeforeSync, a_sync_fails),
        (Bug::ReadinessForgotten, a_receive_resumes_without_new_bytes),
        (Bug::DescriptorReused, connections_come_and_go),
        (Bug::DropDoesNotWait, the_ring_is_dropped_during_reads),
    ];
    for (bug, scenario) in cases {
        scenario();
        PLANTED.set(Some(bug));
        assert!(catch_unwind(scenario).is_err(), "{bug:?} is not found");
        PLANTED.set(None);
    }
}

fn ring() -> Ring {
    let config = RingConfig { entries: 8, recv_buffer_count: 1, recv_buffer_bytes: 64 };
    Ring::with_backend(config, Backend::Epoll).expect("epoll works everywhere")
}

/// The bytes that arrive in so many turns.
fn received(ring: &mut Ring, turns: usize) -> usize {
    let len = |event| if let Event::Received { data, .. } = event { data.len() } else { 0 };
    let turn = |_| {
        let mut events = Vec::new();
        ring.poll(&mut events).expect("the ring works");
        events.into_iter().map(len).sum::<usize>()
    };
    (0..turns).map(turn).sum()
}

fn wait_for(count: usize, ring: &mut Ring) -> Vec<Event> {
    let mut events = Vec::new();
    while events.len() < count {
        ring.wait(None, &mut events).expect("the ring works");
    }
    events
}

/// `/dev/null` takes every write, and refuses every sync.
fn a_sync_fails() {
    let mut ring = ring();
    let bad = ring.add_file(File::options().write(true).open("/dev/null").expect("open"));
    let good = ring.add_file(tempfile::tempfile().expect("a file"));
    let files = [good, bad, bad, good, good, bad];
    for (key, file) in (0..).zip(files) {
        ring.write_dsync(file, key, key * 4096, AlignedBuf::zeroed(4096), 4096);
    }
    for event in wait_for(files.len(), &mut ring) {
        let Event::Written { key, result, .. } = event else { panic!("{event:?}") };
        assert_eq!(result.is_ok(), files[key as usize] == good, "write {key}");
    }
}

fn a_receive_resumes_without_new_bytes() {
    let (mut ring, (ours, mut theirs)) = (ring(), UnixStream::pair().expect("a pair"));
    let socket = ring.add_socket(1, ours);
    ring.receive(socket);
    theirs.write_all(&[7; 100]).expect("connected");
    assert_eq!(received(&mut ring, 1), 64);
    ring.pause_receive(socket);
    assert_eq!(received(&mut ring, 4), 0);
    ring.receive(socket);
    assert_eq!(received(&mut ring, 4), 36);
}

/// A duplicate keeps each old socket open, and its peer goes on writing.
fn connections_come_and_go() {
    let (mut ring, mut old) = (ring(), Vec::<(UnixStream, UnixStream)>::new());
    for key in 0..50 {
        let (ours, mut theirs) = UnixStream::pair().expect("a pair");
        let duplicate = ours.try_clone().expect("a descriptor");
        let socket = ring.add_socket(key, ours);
        ring.receive(socket);
        old.iter_mut().for_each(|(_, peer)| peer.write_all(b"old").expect("still open"));
        assert_eq!(received(&mut ring, 2), 0);
        theirs.write_all(b"fresh").expect("connected");
        assert_eq!(received(&mut ring, 2), 5);
        // An idle socket is closed without a shutdown.
        ring.pause_receive(socket);
        assert_eq!(received(&mut ring, 2), 0);
        ring.close(socket);
        old.push((duplicate, theirs));
    }
}

/// Random bytes are slow to make, so the long reads outlast many time slices. Those of `/dev/zero`
/// can end before this thread runs again.
fn the_ring_is_dropped_during_reads() {
    let random = Arc::new(File::open("/dev/urandom").expect("open"));
    for _ in 0..5 {
        let mut ring = ring();
        let file = ring.add_file(Arc::clone(&random));
        // The short read is taken last, so the long ones have begun when it ends.
        for buf in [16 << 20, 16 << 20, 16 << 20, 4096].map(AlignedBuf::zeroed) {
            let len = buf.len();
            ring.read(file, 1, 0, buf, len);
        }
        wait_for(1, &mut ring);
        drop(ring);
        assert_eq!(Arc::strong_count(&random), 1, "a thread still has its job");
    }
}
