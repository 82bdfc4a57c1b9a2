//! A `requirepass_file` that changes while the nodes run.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::process::Command;

use coracle_engine::Reply;

use super::{CANARY, Login, PASSWORD, SECRET, Site, assert_no_secret_is_logged, reload};
use crate::common::client::{Client, text};
use crate::common::{CORACLE, Cluster, Node, Options, wait_until};

const OLD: Login = Login::PLAIN;
const NEW: Login = Login { password: "canary-new-password", ..OLD };
const SEPARATE: &str = "peer_secret_file = 'DIR/secret'";

fn start(site: &Site, settings: &str, options: Options) -> Cluster {
    site.configure(settings);
    let mut cluster = site.prepare(options);
    OLD.start(&mut cluster);
    cluster
}

fn wait_for_state(client: &mut Client, state: &str) {
    wait_until(state, || client.info::<String>("coracle_password_file") == state);
}

/// The output of `ctl status`, in one line.
fn status(node: &Node, login: &Login) -> String {
    let mut command = Command::new(CORACLE);
    command.env_clear().env("CORACLE_REQUIREPASS", login.password);
    command.env("CORACLE_ENDPOINTS", node.endpoint()).args(["ctl", "status"]);
    let output = command.output().expect("start coracle");
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(said.contains("configuration") && !said.contains(CANARY), "{output:?}");
    said.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// The file changes as a Secret of Kubernetes does.
#[test]
fn both_passwords_work_until_a_signal_or_a_restart() {
    let site = Site::new();
    let mount = |version: &str, password: &str| {
        fs::create_dir(site.path(version)).expect("a folder");
        site.write(&format!("{version}/password"), password);
        symlink(version, site.path("next")).expect("a link");
        fs::rename(site.path("next"), site.path("..data")).expect("replace the link");
    };
    mount("first", OLD.password);
    fs::remove_file(site.path("password")).expect("remove");
    symlink("..data/password", site.path("password")).expect("a link");
    let mut cluster = start(&site, SEPARATE, Options::default());
    let mut connected = OLD.connect(&cluster.nodes[0]);
    mount("second", NEW.password);
    for node in &cluster.nodes {
        node.log_with("the old one too until SIGHUP");
        NEW.wait_until_healthy(node);
        OLD.connect(node);
        let hello = node.client().run(&format!("HELLO 2 AUTH default {}", NEW.password));
        assert!(!matches!(hello, Reply::Error(_)), "{hello:?}");
    }
    let said = status(&cluster.nodes[0], &NEW);
    assert!(said.contains("nodes 1-3: changed; the old password is accepted too"), "{said}");

    cluster.nodes[2].kill();
    cluster.nodes[2].start();
    cluster.nodes[..2].iter().for_each(Node::hang_up);
    for node in &cluster.nodes {
        NEW.wait_until_healthy(node);
        wait_until("the old password is refused", || OLD.try_connect(node).is_err());
    }
    assert_eq!(text(&connected.run("PING")), "PONG");
    assert!(!status(&cluster.nodes[0], &NEW).contains("password"));
    assert_no_secret_is_logged(&cluster);
}

#[test]
fn an_unusable_file_changes_nothing() {
    let site = Site::new();
    let cluster = start(&site, SEPARATE, Options::single());
    let (node, path) = (&cluster.nodes[0], site.path("password"));
    let mut admin = OLD.connect(node);
    let remove = || fs::remove_file(&path).expect("remove");
    let spoilers: [&dyn Fn(); 6] = [
        &remove,
        &|| site.write("password", ""),
        &|| site.write("password", " \n"),
        &|| site.write("password", CANARY.repeat(100)),
        &|| fs::set_permissions(&path, Permissions::from_mode(0o644)).expect("chmod"),
        &|| {
            remove();
            assert!(Command::new("mkfifo").arg(&path).status().expect("mkfifo").success());
        },
    ];
    for spoil in spoilers {
        site.write("password", NEW.password);
        wait_for_state(&mut admin, "old_accepted");
        spoil();
        wait_for_state(&mut admin, "unusable");
        assert_eq!(admin.info::<String>("coracle_security_reload"), "failed");
        assert!(text(&node.client().run("GET a")).starts_with("NOAUTH"));
    }
    node.hang_up();
    wait_until("it has read the file again", || node.log().matches("a regular file").count() == 2);
    for login in [OLD, NEW] {
        assert!(status(node, &login).contains("password file of node 1: unusable"));
    }
    site.write("password", format!("{CANARY} \n"));
    node.log_with("the new password ends with a blank");
    assert_no_secret_is_logged(&cluster);
}

#[test]
fn a_change_without_effect_is_reported() {
    let site = Site::new();
    let cluster = start(&site, "", Options::single());
    let (node, mut admin) = (&cluster.nodes[0], OLD.connect(&cluster.nodes[0]));
    let check = |admin: &mut Client, password, state, reason| {
        site.write("password", password);
        wait_for_state(admin, state);
        node.log_with(reason);
        assert!(status(node, &OLD).contains(reason));
        assert!(Login { password, ..OLD }.refusal(node).starts_with("WRONGPASS"));
        site.write("password", PASSWORD);
        wait_for_state(admin, "in_use");
    };
    check(&mut admin, NEW.password, "peer_secret", "is the peer secret");
    reload(node, &mut admin, || site.configure(SEPARATE));
    check(&mut admin, SECRET, "peer_secret", "is the peer secret");
    wait_until("a user is stored", || admin.run("ACL SETUSER shop") == Reply::OK);
    check(&mut admin, NEW.password, "stored_user", "`default` is a stored user");
    assert_no_secret_is_logged(&cluster);
}
