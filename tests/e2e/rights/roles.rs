//! Each role is enough for the tools that it is meant for.

use super::{PASSWORD, Scene, check};
use crate::common::client::words;
use crate::users::secured::printed;

#[test]
fn roles_suffice_for_their_tools() {
    let mut scene = Scene::new();
    scene.user("app", "~app:* +@role-application");
    scene.user("monitor", "+@role-monitoring");
    scene.user("backup", "%R~* +@role-backup");
    let lines = [
        "cli --user app SET app:k v",
        "ctl status --user monitor",
        "backup create backups --user backup",
        "export dump.rdb --user backup",
    ];
    for line in lines {
        let output = scene.secured.run(line, PASSWORD);
        assert!(output.status.success(), "{line}: {}", printed(&output));
    }
    // What redis_exporter asks for by default.
    let exporter = "CLIENT SETNAME x; CONFIG GET *; INFO ALL; CLUSTER INFO; LATENCY LATEST; \
                    LATENCY HISTOGRAM; SLOWLOG LEN; SLOWLOG GET 1; PING";
    check(&mut scene.login("monitor"), &[(exporter, "PONG")]);
    assert_eq!(words(&scene.admin.run("ACL LOG")), "", "nothing was denied");

    let mut partial = scene.user("partial", "~app:* +@role-backup");
    check(&mut partial, &[("KV.BACKUP MARK 0", "NOPERM No permissions to access a key")]);
}
