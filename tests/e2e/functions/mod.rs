//! `FUNCTION`, `FCALL` and `FCALL_RO` on real nodes (`docs/functions.md`).

mod calls;
mod like_redis;
mod loading;
mod storing;

use coracle_control::FeatureLevel;
use coracle_engine::Reply;
use coracle_engine::testing::show;

use crate::common::client::{Client, bulk};
use crate::common::{Cluster, Options, wait_until};

fn start(options: &Options) -> Cluster {
    let cluster = Cluster::start(options);
    wait_for_level(&cluster);
    cluster
}

fn wait_for_level(cluster: &Cluster) {
    for node in &cluster.nodes {
        wait_until("all features work", || node.configuration().level == FeatureLevel::NEWEST);
    }
}

/// A library with these functions, each a name and a body. Names that end in `_ro` only read.
fn library(name: &str, functions: &[(&str, &str)]) -> String {
    let register = |(name, body): &(&str, &str)| {
        let flags = if name.ends_with("_ro") { "'no-writes'" } else { "" };
        format!(
            "redis.register_function{{function_name = '{name}', flags = {{{flags}}}, \
             callback = function(keys, args) {body} end}}\n"
        )
    };
    format!("#!lua name={name}\n{}", functions.iter().map(register).collect::<String>())
}

fn call(client: &mut Client, args: &[&str]) -> String {
    show(&client.call(args).expect("a reply"))
}

#[track_caller]
fn load(client: &mut Client, name: &str, functions: &[(&str, &str)]) {
    let reply = patiently(client, &["FUNCTION", "LOAD", "REPLACE", &library(name, functions)]);
    assert_eq!(reply, bulk(name));
}

/// The reply to a command that may be repeated while leaders change.
fn patiently(client: &mut Client, args: &[&str]) -> Reply {
    let mut reply = Reply::Null;
    wait_until(args[0], || {
        reply = client.call(args).expect("a reply");
        !["-TRYAGAIN ", "-CLUSTERDOWN ", "-UNCERTAIN "]
            .iter()
            .any(|it| show(&reply).starts_with(it))
    });
    reply
}

/// Each reply begins as its case says.
#[track_caller]
fn check(client: &mut Client, cases: &[(&str, &str)]) {
    for (line, want) in cases {
        let got = show(&client.run(line));
        assert!(got.starts_with(want), "{line}: {got:.300}, and not {want}");
    }
}
