//! Files as the servers and their own tools write them.

use std::fs;
use std::process::Command;

use super::server::{Kind, Server};
use super::{assert_refused, coracle, files_in, json, printed, scratch};
use crate::common::wait_until;

const KINDS: [Kind; 4] = [Kind::Redis6, Kind::Redis7, Kind::Redis8, Kind::Valkey9];

/// It ends with the mark of the transfer.
#[test]
fn a_dump_from_the_standard_output_of_redis_cli_is_read() {
    let (dir, test) = (scratch(), "a_dump_from_the_standard_output");
    for kind in KINDS {
        let Some(source) = Server::start(test, kind) else { continue };
        source.run("SET key value\nCONFIG SET repl-diskless-sync yes");
        let cli = kind.program(test).expect("it runs").with_file_name("redis-cli");
        let port = source.ports.plain.to_string();
        let dump = Command::new(cli).args(["-p", &port, "--rdb", "-"]).output().unwrap().stdout;
        fs::write(dir.path().join("dump"), &dump).unwrap();
        let report = json(&coracle(dir.path(), None, "import dump --dry-run -o json"));
        assert_eq!(report["databases"]["0"]["strings"], 1, "{kind:?}");
        fs::write(dir.path().join("dump"), [&dump[..], &dump].concat()).unwrap();
        assert_refused(&coracle(dir.path(), None, "import dump --dry-run"), "bytes follow the end");
    }
}

#[test]
fn no_part_of_an_append_only_file_is_taken_for_a_dump() {
    for kind in &KINDS[1..] {
        let started = Server::start_with("no_part_of_an_append", *kind, None, "--appendonly yes");
        let Some(source) = started else { continue };
        source.run("SET key 1");
        let (dir, folder) = (source.save(), source.dir.path().join("appendonlydir"));
        let import = |path: &str| coracle(dir, None, &format!("import {path} --dry-run"));
        wait_until("the dump is outdated", || {
            source.run("INCR key");
            printed(&import("dump.rdb")).contains("may lack the last writes")
        });
        let base = files_in(&folder).into_iter().find(|name| name.ends_with(".rdb")).unwrap();
        fs::copy(folder.join(&base), dir.join("copy.rdb")).unwrap();
        // A server may take a dump as its base, which then does not say so itself.
        fs::copy(dir.join("dump.rdb"), folder.join(&base)).unwrap();
        for path in ["appendonlydir", &format!("appendonlydir/{base}"), "copy.rdb"] {
            for part in ["append-only file", "a whole dump with SAVE"] {
                assert_refused(&import(path), part);
            }
        }
    }
}
