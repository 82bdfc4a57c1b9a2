//! The commands of `docs/operations/backup.md` work as printed.

use std::process::{Command, Stdio};

use super::{contents, endpoints, json, scratch, single, stderr, write_all_types};
use crate::common::{CORACLE, wait_until};

const PAGE: &str = include_str!("../../../docs/operations/backup.md");

#[test]
fn the_page_on_backups_works() {
    let (dir, old, new) = (scratch(), single(2), single(3));
    write_all_types(&old);
    let wanted = contents(&old);
    let mut lines = PAGE.lines().filter_map(|line| line.strip_prefix("$ "));
    assert!(lines.next().is_some_and(|line| line.starts_with("export CORACLE_ENDPOINTS=")));
    for line in lines {
        let local = line.replace("/var/backups/coracle", ".").replace("60s", "100ms");
        let local = local.replace("10.0.1.1:6379", &endpoints(&new));
        let mut shell = Command::new("sh");
        shell.env_clear().env("CORACLE_ENDPOINTS", endpoints(&old)).current_dir(dir.path());
        shell.args(["-c", &local.replacen("coracle", "exec \"$0\"", 1), CORACLE]);
        if line.contains("--every") {
            let mut service = shell.stdout(Stdio::null()).spawn().expect("start a shell");
            let has_four =
                || json(&old, dir.path(), "backup list TARGET")["backups"].get(3).is_some();
            wait_until("it has repeated the backup", has_four);
            service.kill().expect("kill");
            service.wait().expect("it ends");
            continue;
        }
        if line.contains("--match") {
            let made = json(&old, dir.path(), "backup create TARGET");
            shell.env("BEFORE_THE_MISTAKE", made["time"].as_str().expect("a time"));
            old.nodes[0].client().run("DEL invoice:1");
            json(&old, dir.path(), "backup create TARGET");
        }
        let output = shell.output().expect("start a shell");
        assert!(output.status.success(), "{line}: {}", stderr(&output));
    }
    assert!(contents(&new) == wanted && contents(&old) == wanted, "the contents differ");
}
