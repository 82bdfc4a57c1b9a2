//! `--sessions` against a server that checks the numbers.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Mutex};

use coracle_dial::{Access, Password, Secret};
use coracle_engine::Reply;
use coracle_loadgen::{Command, Options, run};

use crate::common::{Server, Store};

const PIPELINE: u64 = 4;

/// The first request for an id is refused, and every session expires after 50 requests.
#[test]
fn writes_are_numbered_and_outlive_their_sessions() {
    for (command, password) in [(Command::Set, None), (Command::Incr, Some("secret"))] {
        let stop = Arc::new(AtomicBool::new(false));
        let seen = Arc::new(Mutex::new(BTreeMap::<u64, Vec<_>>::new()));
        let (store, ids) = (Store::default(), AtomicI64::new(0));
        let (enough, record) = (Arc::clone(&stop), Arc::clone(&seen));
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let server = Server::guarded(listener, password, move |conn, args| match args {
            [b"KV.SESSION"] => match ids.fetch_add(1, Ordering::SeqCst) {
                0 => Reply::error("TRYAGAIN starting").into(),
                id => Reply::Integer(id << 40).into(),
            },
            [b"KV.ONCE", key, client, number, acknowledged, write @ ..] if write[1] == *key => {
                let [client, number, acknowledged] = [client, number, acknowledged]
                    .map(|text| String::from_utf8_lossy(text).parse::<u64>().expect("a number"));
                let mut seen = record.lock().expect("no panic");
                seen.entry(client).or_default().push((conn, number, acknowledged));
                enough.store(seen.len() >= 6, Ordering::SeqCst);
                if number > 50 {
                    return Reply::error("SESSIONEXPIRED evicted").into();
                }
                store.answer(write)
            }
            [b"GET", _] => store.answer(args),
            _ => Reply::error("ERR not in a session").into(),
        });
        let password = password.map(|text| Secret::Given(Password::new(text.into())));
        let options = Options {
            endpoints: vec![server.addr.to_string()],
            access: Access { password, ..Access::default() },
            sessions: true,
            command,
            value_size: 2000,
            read_ratio: 0.3,
            connections: 2,
            pipeline: PIPELINE as usize,
            warmup: 0.0,
            quiet: true,
            ..Options::default()
        };
        let report = run(options, stop).expect("a report").load.expect("a load");
        assert_eq!((report.error_count, report.connections_lost), (0, 0), "{:?}", report.errors);
        assert!(report.retried["SESSIONEXPIRED"] >= 4, "{:?}", report.retried);
        for writes in seen.lock().expect("no panic").values() {
            assert!(writes.is_sorted_by(|a, b| a.0 == b.0 && a.1 < b.1), "{writes:?}");
            for (_, number, acknowledged) in writes {
                assert!((1..=PIPELINE).contains(&(number - acknowledged)), "{writes:?}");
            }
        }
    }
}
