//! Loads on hashes, lists and sorted sets, against a server that records them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use coracle_engine::Reply;
use coracle_loadgen::{Command, Options, run};

use crate::common::Server;

/// All requests of a short load, in words.
fn requests(options: Options) -> Vec<Vec<String>> {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let record = Arc::clone(&seen);
    let server = Server::start(move |_, args| {
        let words: Vec<_> = args.iter().map(|it| String::from_utf8_lossy(it).into()).collect();
        record.lock().expect("no panic").push(words);
        let name = if args[0] == b"KV.ONCE" { args[5] } else { args[0] };
        let is_read = matches!(name, b"HGET" | b"RPOP" | b"ZSCORE");
        if is_read { Reply::Null } else { Reply::Integer(1) }.into()
    });
    let endpoints = vec![server.addr.to_string()];
    let options = Options { endpoints, connections: 1, warmup: 0.0, quiet: true, ..options };
    let report = run(options, Arc::default()).expect("a report").load.expect("a load");
    assert_eq!(report.failures, 0, "{:?}", report.errors);
    std::mem::take(&mut seen.lock().expect("no panic"))
}

/// The large values are shared, and fewer of them fit into one request.
#[test]
fn the_preload_writes_every_element_of_every_key_once() {
    for (command, value_size, name_at) in
        [(Command::Hset, 3, 0), (Command::Hset, 2000, 0), (Command::Zadd, 3, 1)]
    {
        let (seconds, read_ratio, preload) = (0.01, 1.0, true);
        let sizes = Options { keys: 3, elements: 1001, value_size, ..Options::default() };
        let mut names = BTreeMap::<_, Vec<_>>::new();
        for request in requests(Options { command, seconds, read_ratio, preload, ..sizes }) {
            let pairs = request[2..].as_chunks::<2>().0.iter();
            names
                .entry(request[1].clone())
                .or_default()
                .extend(pairs.map(|it| it[name_at].clone()));
        }
        let want: Vec<_> = (0..1001).map(|number| format!("e{number:04}")).collect();
        assert_eq!(names.len(), 3, "{command:?}");
        assert!(names.values().all(|names| *names == want), "{command:?} {value_size}");
    }
}

#[test]
fn each_type_has_its_write_and_its_read_and_changes_go_in_sessions() {
    let cases = [
        (Command::Hset, ["HGET coracle-load:0:h e#", "once HSET coracle-load:0:h e# ##"]),
        (Command::Lpush, ["once LPUSH coracle-load:0:l ##", "once RPOP coracle-load:0:l"]),
        (Command::Zadd, ["ZSCORE coracle-load:0:z e#", "once ZADD coracle-load:0:z score e#"]),
    ];
    let shape = |request: &Vec<String>| {
        let is_once = request[0] == "KV.ONCE";
        let words = &request[if is_once { 5 } else { 0 }..];
        assert!(!is_once || request[1] == words[1], "{request:?}");
        let rest = words[2..].iter().map(|word| match word.as_bytes() {
            _ if word.parse::<u64>().is_ok() => "score",
            [b'e', b'0'..=b'6'] => "e#",
            [_, _] => "##",
            _ => panic!("{request:?}"),
        });
        let once = is_once.then_some("once").into_iter();
        once.chain([&*words[0], &*words[1]]).chain(rest).collect::<Vec<_>>().join(" ")
    };
    for (command, want) in cases {
        let sizes = Options { keys: 1, elements: 7, value_size: 2, ..Options::default() };
        let (rate, seconds, read_ratio) = (Some(1000.0), 0.1, 0.5);
        let sent =
            requests(Options { command, rate, seconds, read_ratio, sessions: true, ..sizes });
        let shapes: BTreeSet<_> = sent.iter().filter(|it| it.len() > 1).map(shape).collect();
        assert_eq!(shapes, want.map(str::to_owned).into());
    }
}
