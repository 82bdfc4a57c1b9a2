//! Users in ACL files and in backups.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use coracle_engine::Reply;

use super::secured::{PASSWORD, PEER_SECRET, Secured, admin, info, login, printed, users};
use crate::common::client::bulk;
use crate::common::{CORACLE, Cluster, Options};

const FILE: &str = "user shop on >canary-shop ~shop:* &* +@all -@dangerous +json.get\r\
                    user saver on >canary-saver %R~* +@role-backup\r\n";

fn with_users() -> Secured {
    let secured = Secured::start(Options::single());
    fs::write(secured.dir.path().join("users.acl"), FILE).expect("write");
    let plan = secured.succeed("ctl acl import users.acl --plan");
    assert!(plan.contains("would import 2 users"), "{plan}");
    assert_eq!(info(&secured.cluster.nodes[0], "users_version"), "0");
    let done = secured.succeed("ctl acl import users.acl");
    for part in ["new: saver, shop", "kept: default", "line 1: there is no 'json.get'"] {
        assert!(done.contains(part), "{done}");
    }
    secured
}

#[test]
fn a_file_is_imported_whole_or_not_at_all_and_exported_again() {
    let secured = with_users();
    let (node, dir) = (&secured.cluster.nodes[0], secured.dir.path());
    assert_eq!(info(node, "users_version"), "1");
    let mut shop = login(node, "shop", "canary-shop").expect("it was imported");
    assert_eq!(shop.run("SET shop:1 v"), Reply::OK);

    let before = users(node);
    secured.succeed("ctl acl export saved.acl");
    let saved = dir.join("saved.acl");
    assert_eq!(fs::metadata(&saved).expect("a file").permissions().mode() & 0o777, 0o600);
    assert_eq!(fs::read_to_string(&saved).expect("a file"), before.join("\n") + "\n");
    assert!(!secured.run("ctl acl export saved.acl", PASSWORD).status.success(), "it exists");
    let again = secured.succeed("ctl acl import saved.acl");
    assert!(again.contains("unchanged: default, saver, shop"), "{again}");

    let refusals = [
        ("user new on\nuser other on >canary (+get ~a)", "line 2"),
        ("user new on\nuser node on >canary", "built in"),
        ("user default on nopass ~* &* +@all", "anybody could connect"),
        ("port 1\nrename-command FLUSHALL canary\nuser new on +@all", "run what it hides"),
        ("# nothing", "no line that begins with `user`"),
        ("user default off", "no user could run ACL SETUSER"),
    ];
    for (file, part) in refusals {
        fs::write(dir.join("bad.acl"), file).expect("write");
        let output = secured.run("ctl acl import bad.acl", PASSWORD);
        let error = printed(&output);
        assert!(
            !output.status.success() && error.contains(part) && !error.contains("canary"),
            "{error}"
        );
    }
    assert_eq!((users(node), info(node, "users_version")), (before, "1".to_owned()));

    secured.succeed("ctl acl import bad.acl --force");
    assert!(login(node, "default", PASSWORD).is_none());
    let rescue = secured.run("cli --user node ACL SETUSER default on >canary-found", PEER_SECRET);
    assert!(rescue.status.success(), "{rescue:?}");
    assert!(login(node, "default", "canary-found").is_some());
}

/// It was only a warning, after which the cluster was open where Redis had not been.
#[test]
fn the_users_of_a_server_with_requirepass_are_not_imported_into_an_open_cluster() {
    let (cluster, dir) = (Cluster::start(&Options::single()), tempfile::tempdir().expect("made"));
    let import = |password: &str| {
        let file = dir.path().join("redis.conf");
        fs::write(&file, format!("requirepass {password}\nuser shop on >a")).expect("write");
        let mut command = Command::new(CORACLE);
        command.env_clear().env("CORACLE_ENDPOINTS", cluster.nodes[0].endpoint());
        command.args(["ctl", "acl", "import", "-"]).stdin(fs::File::open(file).expect("open"));
        printed(&command.output().expect("start coracle"))
    };
    assert!(import("canary").contains("the cluster has no password"), "{}", import("canary"));
    assert!(!import("''").contains("the cluster has no password"));
}

#[test]
fn a_restore_brings_users_back_last_and_checks_first_that_it_can() {
    let mut old = with_users();
    let mut client = admin(&old.cluster.nodes[0]);
    assert_eq!(client.run("SET shop:1 v"), Reply::OK);
    assert_eq!(client.run("ACL SETUSER default resetpass >canary-old"), Reply::OK);
    let wanted = users(&old.cluster.nodes[0]);
    let made = old.run("backup create online --user saver", "canary-saver");
    assert!(made.status.success() && printed(&made).contains("and 3 users"), "{made:?}");
    old.cluster.nodes[0].terminate();
    let data_dir = old.cluster.nodes[0].data_dir.display();
    assert!(
        old.succeed(&format!("backup create rescued --from-data {data_dir}")).contains("3 users")
    );
    assert!(old.succeed("backup verify online").contains("intact, 3 users"));
    let [online, rescued] =
        ["online", "rescued"].map(|it| old.dir.path().join(it).display().to_string());

    let open = Cluster::start(&Options::single());
    let restore = |flags: &[&str]| {
        let mut command = Command::new(CORACLE);
        command.env_clear().args(["restore", &online, "--endpoints", &open.nodes[0].endpoint()]);
        command.args(flags).output().expect("start coracle")
    };
    let error = printed(&restore(&[]));
    assert!(error.contains("peer_secret_file") && error.contains("--no-users"), "{error}");
    assert_eq!(open.nodes[0].client().run("DBSIZE"), Reply::Integer(0));
    assert!(restore(&["--no-users"]).status.success());
    assert!(restore(&["--match", "*"]).status.success());
    assert_eq!(open.nodes[0].client().run("GET shop:1"), bulk("v"));

    let new = Secured::start(Options::single());
    let node = &new.cluster.nodes[0];
    assert!(new.succeed(&format!("restore {rescued}")).contains("restored 3 users"));
    assert_eq!(users(node), wanted);
    assert!(login(node, "default", PASSWORD).is_none());
    assert_eq!(admin(node).run("ACL DELUSER shop"), Reply::Integer(1));
    let only = new.run(&format!("restore {online} --only-users"), "canary-old");
    assert!(only.status.success(), "{only:?}");
    assert_eq!(
        login(node, "shop", "canary-shop").expect("it is back").run("GET shop:1"),
        bulk("v")
    );
    old.assert_logs_have_no_secret(&wanted);
    new.assert_logs_have_no_secret(&wanted);
}

#[test]
fn a_restore_opens_no_protected_cluster() {
    let old = Secured::start(Options::single());
    let mut client = login(&old.cluster.nodes[0], "default", PASSWORD).expect("it logs in");
    for rules in ["guest on nopass ~* +@all", "shop on >canary-shop", "default nopass"] {
        assert_eq!(client.run(&format!("ACL SETUSER {rules}")), Reply::OK);
    }
    old.succeed("backup create open");
    for flags in ["", " --only-users"] {
        let new = Secured::start(Options::single());
        let said =
            new.succeed(&format!("restore {}{flags}", old.dir.path().join("open").display()));
        assert!(said.contains("NOT restored") && said.contains("as `off`"), "{said}");
        let node = &new.cluster.nodes[0];
        let logins =
            [("default", "any"), ("guest", "any"), ("default", PASSWORD), ("shop", "canary-shop")];
        let work = logins.map(|(name, password)| login(node, name, password).is_some());
        assert_eq!(work, [false, false, true, true], "{flags}");
    }
}
