//! The commands of the pages on moving in and out work as printed.

use std::path::Path;
use std::process::Command;

use super::server::{Kind, Server};
use super::{one_node, printed};
use crate::common::client::words;
use crate::common::process::Process;
use crate::common::{CORACLE, Cluster, wait_until};

const PAGES: &str = concat!(
    include_str!("../../../docs/coming-from-redis.md"),
    include_str!("../../../docs/dumps.md"),
    include_str!("../../../docs/switching-back.md")
);

/// Runs the commands below a heading. What the page shows as their output must be in it, apart
/// from lines with a version. A command that ends in `&` runs on once it has printed that.
fn run_section(heading: &str, redis: &Server, cluster: &Cluster) {
    let (_, rest) = PAGES.split_once(&format!("\n## {heading}\n")).expect(heading);
    let blocks = rest.split("\n## ").next().unwrap().split("```").skip(1).step_by(2);
    let (folder, mut background) = (Path::new(CORACLE).parent().unwrap().display(), Vec::new());
    assert!(blocks.clone().any(|block| block.contains("$ coracle ")), "{heading}");
    for block in blocks {
        let (commands, shown): (Vec<_>, _) =
            block.lines().skip(1).partition(|it| it.starts_with("$ "));
        let script = Vec::from_iter(commands.iter().map(|line| &line[2..])).join("\n");
        let script = script.replace("old:6379", &format!("127.0.0.1:{}", redis.ports.plain));
        let script = script.replace("new:6379", &cluster.nodes[0].endpoint());
        let mut shell = Command::new("sh");
        shell.env_clear().env("PATH", format!("{folder}:{}", std::env::var("PATH").unwrap()));
        shell.current_dir(redis.dir.path()).arg("-ec");
        if let Some(script) = script.strip_suffix('&') {
            shell.arg(script.replace("\ncoracle", "\nexec coracle"));
            let process = Process::start(&mut shell, &redis.dir.path().join("background"));
            wait_until("it prints that", || shown.iter().all(|it| process.output().contains(it)));
            background.push(process);
            continue;
        }
        let output = shell.arg(&script).output().unwrap();
        let text = printed(&output);
        assert!(output.status.success(), "{script}\n{text}");
        for line in shown.iter().filter(|line| !line.contains("RDB version")) {
            let want = Vec::from_iter(line.split_whitespace()).join(" ");
            assert!(text.contains(&want), "{want}\n{text}");
        }
    }
    background.iter_mut().for_each(|process| assert!(process.wait().success()));
}

fn filled_server() -> Option<Server> {
    let redis = Server::start("coming_from_redis", Kind::Redis7)?;
    redis
        .run("DEBUG POPULATE 1000 user 20\nHSET cart:1 book 2\nEXPIRE cart:1 9999\nRPUSH jobs a b");
    Some(redis)
}

#[test]
fn the_steps_in_and_back_work() {
    let Some(redis) = filled_server() else { return };
    let cluster = one_node();
    run_section("Check the server", &redis, &cluster);
    run_section("Move in from a running server", &redis, &cluster);
    assert_eq!(words(&cluster.nodes[0].client().run("RPUSH jobs c")), "3");
    run_section("Switch back", &redis, &cluster);
    let dump = redis.dir.path().join("back.rdb");
    let back = Server::start_with("coming_from_redis", Kind::Redis7, Some(&dump), "").unwrap();
    back.run("CONFIG SET appendonly yes");
    assert_eq!(words(&back.client().run("DBSIZE")), "1002");
    assert_eq!(words(&back.client().run("LRANGE jobs 0 -1")), "a b c");
}

#[test]
fn the_commands_for_dumps_work() {
    let Some(redis) = filled_server() else { return };
    let (rehearsal, cluster) = (one_node(), one_node());
    run_section("Check a dump", &redis, &rehearsal);
    run_section("Import it", &redis, &rehearsal);
    run_section("Import some keys", &redis, &rehearsal);
    redis.run("SET late 1");
    run_section("Switch over", &redis, &cluster);
    assert_eq!(words(&cluster.nodes[0].client().run("GET late")), "1");
    run_section("Export", &redis, &cluster);
    for name in ["export.rdb", "from-backup.rdb"] {
        let dump = redis.dir.path().join(name);
        let back = Server::start_with("coming_from_redis", Kind::Redis7, Some(&dump), "");
        assert_eq!(words(&back.unwrap().client().run("DBSIZE")), "1003");
    }
}
