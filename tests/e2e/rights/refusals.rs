//! What a user lacks the right to is refused, is logged, and changes nothing.

use coracle_engine::Reply;
use coracle_engine::command::SPECS;

use super::{PASSWORD, Scene, check};
use crate::common::client::{Client, text, words};

const NO_KEY: &str = "NOPERM No permissions to access a key";
const NO_CHANNEL: &str = "NOPERM No permissions to access a channel";

#[test]
fn missing_rights_are_refused_everywhere() {
    let mut scene = Scene::new();
    check(&mut scene.admin, &[("MSET secret s shared r", "OK")]);
    every_row_of_the_table(&mut scene);
    let mut app = scene.user("app", "~own:* %R~shared &own:* +@role-application -lpush");
    transactions_and_sessions(&mut app);
    scripts(&mut app);
    check(&mut scene.admin, &[("MGET secret shared own:a other", "s r _ _")]);
    the_log_and_the_counters(&mut scene, &mut app);
    secrets_stay_hidden(&mut scene);
}

fn every_row_of_the_table(scene: &mut Scene) {
    let mut nobody = scene.user("nobody", "~* &*");
    let rows = SPECS.iter().flat_map(|spec| std::iter::once(spec).chain(spec.subcommands()));
    for row in rows.filter(|row| !row.has_flag("no_auth") && row.name != "kv.order") {
        let mut call: Vec<_> = row.name.split('|').collect();
        if row.subcommands().is_empty() {
            call.resize(row.arity.unsigned_abs() as usize, "1");
        }
        let want =
            format!("NOPERM User nobody has no permissions to run the '{}' command", row.name);
        assert_eq!(nobody.call(&call).expect("a reply"), Reply::Error(want));
    }
    check(&mut nobody, &[("KV.ORDER BUCKET", "OK")]);
    let mut core = scene.node().core_client();
    check(&mut core, &[(&format!("AUTH nobody {PASSWORD}; GET secret"), "NOPERM User nobody")]);
    check(&mut nobody, &[("HELLO 3", "server redis"), ("RESET; GET secret", "NOAUTH")]);
}

fn transactions_and_sessions(app: &mut Client) {
    let id = words(&app.run("KV.SESSION"));
    let no_push = "NOPERM User app has no permissions to run the 'lpush' command";
    check(
        app,
        &[
            ("GET shared", "r"),
            ("SET shared w", NO_KEY),
            ("MGET shared secret", NO_KEY),
            ("SELECT 1; GET secret", NO_KEY),
            ("SELECT 0; COPY secret own:a", NO_KEY),
            ("SORT own:list STORE secret", NO_KEY),
            ("SORT own:list BY secre*", "ERR BY option of SORT denied due to insufficient ACL"),
            ("SORT_RO own:list GET # GET own:*", "ERR GET option of SORT denied"),
            ("MULTI; SORT own:list GET secre*", "ERR GET option of SORT denied"),
            ("EXEC", "EXECABORT"),
            ("BLMPOP 0 2 own:list secret LEFT", NO_KEY),
            ("WATCH secret", NO_KEY),
            ("CLIENT NOSUCH", "ERR unknown subcommand 'NOSUCH'. Try CLIENT HELP."),
            ("PUBLISH own:news m", "0"),
            ("SPUBLISH other m", NO_CHANNEL),
            ("SUBSCRIBE own:news other", NO_CHANNEL),
            ("PSUBSCRIBE *", NO_CHANNEL),
            ("MULTI; SET own:a 1; DEL secret", NO_KEY),
            ("EXEC", "EXECABORT"),
            ("MULTI; SET own:a 1; PUBLISH other m", NO_CHANNEL),
            ("EXEC", "EXECABORT"),
            (&format!("KV.ONCE own:n {id} 1 0 INCR own:n"), "1"),
            (&format!("KV.ONCE secret {id} 2 0 GETDEL secret"), NO_KEY),
            (&format!("KV.ONCE own:n {id} 2 0 DEL own:n secret"), NO_KEY),
            (&format!("KV.ONCE own:a {id} 2 0 LPUSH own:a x"), no_push),
            (&format!("MULTI; SET own:a 1; KV.ONCE secret {id} 2 0 EXEC"), "EXECABORT"),
            ("EXEC", "ERR EXEC without MULTI"),
        ],
    );
}

fn scripts(app: &mut Client) {
    let no_key = "ERR ACL failure in script: No permissions to access a key";
    check(
        app,
        &[
            ("EVAL return(1) 1 shared", NO_KEY),
            ("EVAL_RO return(redis.call('get',KEYS[1])) 1 shared", "r"),
            ("EVAL return(redis.call('get','shared')) 0", "r"),
            ("EVAL return(redis.call('get','secret')) 0", no_key),
            ("EVAL return(redis.pcall('set','other','x')) 1 own:a", no_key),
            ("MULTI; EVAL return(redis.pcall('del','secret')) 0; EXEC", no_key),
            ("EVAL redis.call('sort','own:list','get','*') 0", "ERR GET option of SORT denied"),
            ("EVAL redis.call('lpush','own:a','x') 0", "ERR ACL failure in script: User app has"),
            ("EVAL redis.call('publish','other','m') 0", "ERR ACL failure in script: No perm"),
            ("EVAL return(redis.acl_check_cmd('get','shared')) 0", "1"),
            ("EVAL return(redis.acl_check_cmd('set','shared',1)) 0", "_"),
        ],
    );
}

fn the_log_and_the_counters(scene: &mut Scene, app: &mut Client) {
    check(&mut scene.admin, &[("CONFIG RESETSTAT; ACL LOG RESET", "OK")]);
    check(app, &[("GET secret; GET secret; FLUSHALL; AUTH app wrong", "WRONGPASS")]);
    check(app, &[("MULTI; PUBLISH other m; DISCARD; ACL WHOAMI", "app")]);
    check(app, &[("EVAL redis.call('keys','*') 0", "ERR ACL failure")]);
    let Reply::Array(entries) = scene.admin.run("ACL LOG") else { panic!("no log") };
    let entries: Vec<_> = entries.iter().map(words).collect();
    let starts: Vec<_> = entries.iter().map(|it| it.split(" username app ").next()).collect();
    let want = [
        "count 1 reason command context lua object keys",
        "count 1 reason channel context multi object other",
        "count 1 reason auth context toplevel object AUTH",
        "count 1 reason command context toplevel object flushall",
        "count 2 reason key context toplevel object secret",
    ];
    assert_eq!(starts, want.map(Some));
    assert!(entries[4].contains(" user=app "), "{}", entries[4]);
    let info = text(&scene.admin.run("INFO stats commandstats"));
    for line in ["auth:1", "cmd:2", "key:2", "channel:1"] {
        assert!(info.contains(&format!("acl_access_denied_{line}\r\n")), "{info}");
    }
    assert!(info.contains("cmdstat_flushall:calls=0,"), "{info}");
}

fn secrets_stay_hidden(scene: &mut Scene) {
    let lines = [
        "CONFIG SET slowlog-log-slower-than 0",
        "ACL SETUSER app >canary-new",
        "ACL SETUSER app canary-forgot-the-sign",
        "ACL SETUSER app <canary-unknown",
        "ACL SETUSER app #canary",
        "ACL DRYRUN app AUTH canary-new",
        "KV.USERS IMPORT canary",
        "AUTH canary-swapped app",
        "HELLO 2 AUTH canary-alone",
        "HELLO 2 AUTH app canary-new canary-second-word",
        "SLOWLOG GET -1",
        "ACL LOG",
        "CLIENT LIST",
        "INFO everything",
    ];
    let replies = lines.map(|line| words(&scene.admin.run(line)));
    assert!(replies[10].contains("ACL SETUSER (redacted) (redacted)"), "{}", replies[10]);
    for shown in replies.iter().chain([&scene.node().log()]) {
        assert!(!shown.contains("canary"), "{shown}");
    }
}
