//! The commands of `docs/coming-from-redis.md` work as printed.

use std::path::Path;
use std::process::Command;

use super::server::{Kind, Server};
use super::{one_node, printed};
use crate::common::client::words;
use crate::common::{CORACLE, Cluster};

const PAGE: &str = include_str!("../../../docs/coming-from-redis.md");

/// Runs the commands below a heading. What the page shows as their output must be in it, apart
/// from lines with a version.
fn run_section(heading: &str, redis: &Server, cluster: &Cluster) {
    let (_, rest) = PAGE.split_once(&format!("\n## {heading}\n")).expect(heading);
    let blocks = rest.split("\n## ").next().unwrap().split("```").skip(1).step_by(2);
    let lines = Vec::from_iter(blocks.flat_map(|block| block.lines().skip(1)));
    let script = Vec::from_iter(lines.iter().filter_map(|line| line.strip_prefix("$ "))).join("\n");
    assert!(script.contains("coracle "), "{heading}");
    let folder = Path::new(CORACLE).parent().unwrap().display();
    let mut shell = Command::new("sh");
    shell.env_clear().env("PATH", format!("{folder}:{}", std::env::var("PATH").unwrap()));
    let script = script.replace("old:6379", &format!("127.0.0.1:{}", redis.ports.plain));
    let script = script.replace("new:6379", &cluster.nodes[0].endpoint());
    let output = shell.current_dir(redis.dir.path()).args(["-ec", &script]).output().unwrap();
    let text = printed(&output);
    assert!(output.status.success(), "{script}\n{text}");
    for line in lines.iter().filter(|line| !line.starts_with("$ ") && !line.contains("RDB version"))
    {
        let want = Vec::from_iter(line.split_whitespace()).join(" ");
        assert!(text.contains(&want), "{want}\n{text}");
    }
}

#[test]
fn the_commands_of_the_page_work() {
    let Some(redis) = Server::start("coming_from_redis", Kind::Redis7) else { return };
    redis
        .run("DEBUG POPULATE 1000 user 20\nHSET cart:1 book 2\nEXPIRE cart:1 9999\nRPUSH jobs a b");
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
