//! Bad files and full disks get a clear error, and change nothing.

use std::fs::{self, File};
use std::path::Path;

use coracle_rdb::{Record, Value, Version, Writer};

use super::{assert_refused, coracle, files_in, json, one_node, scratch};
use crate::common::client::words;
use crate::common::mount::Tmpfs;

/// Writes a dump with the keys `0`, `1` and so on.
fn write_dump(path: &Path, values: impl Iterator<Item = Value>) {
    let mut writer = Writer::new(File::create_new(path).unwrap(), Version::V9);
    for (number, value) in values.enumerate() {
        let (key, expires_at_ms) = (number.to_string().into_bytes(), None);
        let record =
            Record { database: 0, key, expires_at_ms, value, is_first: true, is_last: true };
        writer.write(&record).unwrap();
    }
    writer.finish().unwrap();
}

fn strings(count: usize) -> impl Iterator<Item = Value> {
    std::iter::repeat_n(Value::String(vec![b'x'; 100]), count)
}

#[test]
fn bad_files_are_refused_before_anything_is_imported() {
    let (dir, cluster) = (scratch(), one_node());
    let import = |line| coracle(dir.path(), Some(&cluster), line);
    write_dump(&dir.path().join("good.rdb"), strings(1000));
    let good = fs::read(dir.path().join("good.rdb")).unwrap();
    // All keys, and then something else. A checksum of zero is not checked.
    let then = |more: &[u8]| [&good[..good.len() - 9], more, b"\xFF\0\0\0\0\0\0\0\0"].concat();
    let (start, end) = good.split_at(good.len() - 20);
    let module = b"\x07\x05\x1B[31m\x81\x45\xE2\x52\x38\xDF\x91\x2C\x03\x05\x02{}\x00";
    let cases: [(&[u8], &str); _] = [
        (start, "bad.rdb is cut off or damaged"),
        (&[start, b"y", &end[1..]].concat(), "bad.rdb is damaged cause: the checksum is wrong"),
        (&[b"REDIS0042", &good[9..]].concat(), "RDB version 42 is newer"),
        (&then(b"\x00\x01k\x81\x00\xFF\0\0\0\0\0\0"), "bytes should follow, but only 9 do"),
        (
            &then(module),
            r"values of the module type ReJSON-RL (1: \x1b[31m); the keys are left out",
        ),
        (&then(b"\x63\x01k"), "does not support the RDB type 99"),
        (&[&good[..], b"*1\r\n$4\r\nPING\r\n"].concat(), "append-only file"),
        (b"\x1F\x8B\x08\0\0\0\0\0\0\x03", "compressed with gzip"),
        (b"", "it is empty"),
    ];
    for (bytes, want) in cases {
        fs::write(dir.path().join("bad.rdb"), bytes).unwrap();
        assert_refused(&import("import bad.rdb"), want);
    }
    assert_refused(&import("import good.rdb bad.rdb"), "cannot import bad.rdb");
    assert_refused(&import("import good.rdb good.rdb"), "may have the same key");
    assert_refused(&import("import missing.rdb"), "No such file");
    assert_refused(&import("import ."), "it is a folder");
    assert_refused(&coracle(dir.path(), None, "import good.rdb"), "cannot reach the cluster");
    // The cluster has no keys, and does not wait for a load to go on.
    assert_eq!(words(&cluster.nodes[0].client().run("DBSIZE")), "0");
    assert_eq!(json(&import("import good.rdb -o json"))["imported"]["keys"], 1000);
}

#[test]
fn an_export_replaces_a_file_only_with_the_flag_and_only_when_it_is_whole() {
    let (dir, cluster) = (scratch(), one_node());
    let run = |line| coracle(dir.path(), Some(&cluster), line);
    let path = dir.path().join("dump.rdb");
    write_dump(&path, strings(2000));
    json(&run("import dump.rdb -o json"));
    json(&run("backup create backups -o json"));
    fs::write(&path, "precious").unwrap();
    assert_refused(&run("export dump.rdb"), "it exists fix: replace it with --force");
    assert_refused(&run("export backups --force"), "not a regular file");
    assert_refused(&run("export missing/dump.rdb"), "No such file");
    assert_refused(&run("export dump.rdb --force --backup missing"), "missing");
    assert_refused(&coracle(dir.path(), None, "export dump.rdb --force"), "cannot reach");
    assert_eq!(files_in(dir.path()), ["backups", "dump.rdb"]);
    assert_eq!(fs::read(&path).unwrap(), b"precious");
    let line = "export dump.rdb --force --backup backups -o json";
    assert_eq!(json(&coracle(dir.path(), None, line))["keys"], 2000);
    let report = json(&coracle(dir.path(), None, "import dump.rdb --dry-run -o json"));
    assert_eq!(report["databases"]["0"]["strings"], 2000);

    let small = dir.path().join("small");
    let Some(_mounted) = Tmpfs::mount("an_export_to_a_full_disk", &small, 64 << 10) else { return };
    for line in ["export small/dump.rdb", "export small/dump.rdb --backup backups"] {
        assert_refused(&run(line), "No space left");
        assert_eq!(files_in(&small), [""; 0]);
    }
}
