use coracle_engine::command::{SPECS, Scope, lookup};

use super::*;

fn set(users: &Users, name: &str, rules: &str) -> Result<Users, ChangeError> {
    let rules = rules.split(' ').map(Vec::from).collect();
    users.changed(&Change::SetUser { name: name.into(), rules })
}

fn with(rules: &str) -> Users {
    set(&Users::unstored(&[], [7; 32]), "u", rules).expect(rules)
}

fn user(rules: &str) -> User {
    User::clone(with(rules).find(b"u").unwrap())
}

/// What the user lacks for a command line, or `ok`.
fn verdict(user: &User, line: &str) -> String {
    let args: Vec<_> = line.split(' ').map(str::as_bytes).collect();
    match user.check(lookup(args[0]).expect(line), &args) {
        Ok(()) => "ok".to_owned(),
        Err(Denial::Command(name)) => name.to_owned(),
        Err(Denial::Key(key)) => format!("~{}", key.escape_ascii()),
        Err(Denial::Channel(channel)) => format!("&{}", channel.escape_ascii()),
        Err(Denial::UnknownSubcommand(..) | Denial::Malformed(_)) => "malformed".to_owned(),
    }
}

/// Release 0.4.0 takes this rule, because it does not know that `FCALL` has no subcommands.
#[test]
fn a_stored_rule_against_one_function_forbids_all() {
    let stored = with("+@all").encode().replace("resetchannels +@all", "+@all -fcall|f");
    let users = Users::decode(stored.as_bytes()).unwrap();
    assert_eq!(verdict(users.find(b"u").unwrap(), "FCALL g 0"), "fcall");
    assert!(set(&users, "u", "-fcall|g").is_err());
}

#[test]
fn later_rules_for_commands_override_earlier_ones() {
    let cases = [
        ("+get", "GET k", "ok"),
        ("+get", "SET k v", "set"),
        ("+@read -get", "GET k", "get"),
        ("-get +@read", "GET k", "ok"),
        ("+get -@all", "GET k", "get"),
        ("+@all -@dangerous", "CLIENT KILL x", "client|kill"),
        ("+@all -@dangerous", "CLIENT ID", "ok"),
        ("+@all -@dangerous", "CLIENT NOSUCH", "malformed"),
        ("+CONFIG -config|SET", "config get x", "ok"),
        ("+CONFIG -config|SET", "config SET x y", "config|set"),
        ("+CONFIG -config|SET", "config unset x", "config|set"),
        ("-config|set +config", "config set x y", "ok"),
        ("+command|count", "COMMAND", "command"),
        ("+select|1", "SELECT 1", "ok"),
        ("+select|1", "SELECT 2", "select"),
        ("+select|1 -@connection", "SELECT 1", "select"),
        ("+fcall|f", "FCALL f 0", "ok"),
        ("+fcall|f", "FCALL_RO f 0", "fcall_ro"),
        ("+fcall|f -function", "FCALL f 0", "ok"),
        ("+@all -debug -config|rewrite", "PING", "ok"),
        ("-@all", "AUTH x", "ok"),
        ("+kv.once", "KV.ONCE k 1 1 0 INCR k", "incr"),
        ("+incr", "KV.ONCE k 1 1 0 INCR k", "kv.once"),
    ];
    for (rules, line, want) in cases {
        let user = user(&format!("~* {rules}"));
        assert_eq!(verdict(&user, line), want, "{rules}: {line}");
        assert_eq!(
            parse_file(&user.to_line()).unwrap().users[0].commands.rules(),
            user.command_rules()
        );
    }
}

#[test]
fn each_key_and_channel_needs_its_right() {
    let user = user("+@all ~b* %R~r* %W~w* %R~x* %W~?y &news.* &exact");
    let cases = [
        ("GET r", "ok"),
        ("GET w", "~w"),
        ("SET w get", "ok"),
        ("SET w v GET", "~w"),
        ("INCR xy", "~xy"),
        ("EXISTS r w z", "~z"),
        ("MSET w z r v", "~r"),
        ("BLPOP b 0", "ok"),
        ("COPY r w", "ok"),
        ("RENAME r w", "~r"),
        ("ZUNIONSTORE w 2 r b", "ok"),
        ("ZUNIONSTORE w 2 r w1", "~w1"),
        ("ZUNIONSTORE w 3 r", "malformed"),
        ("SORT r GET store STORE w", "ok"),
        ("SORT r STORE w STORE z", "~z"),
        ("GEORADIUS r 0 0 1 m STOREDIST z", "~z"),
        ("XREAD STREAMS r z 0 0", "~z"),
        ("XREADGROUP GROUP streams c STREAMS r >", "~r"),
        ("EVAL s 1 r z", "~r"),
        ("EVAL_RO s 1 r z", "ok"),
        ("KV.ONCE b 1 1 0 RENAME b z", "~z"),
        ("KV.ONCE z 1 1 0 DISCARD", "~z"),
        ("KV.BACKUP MARK 0", "~*"),
        ("PUBLISH news.a other", "ok"),
        ("SSUBSCRIBE exact other", "&other"),
        ("PSUBSCRIBE news.*", "ok"),
        ("PSUBSCRIBE news.a*", "&news.a*"),
        ("UNSUBSCRIBE other", "ok"),
    ];
    for (line, want) in cases {
        assert_eq!(verdict(&user, line), want, "{line}");
    }
}

/// Whatever the arguments, the check ends, and no command on keys passes without a pattern.
#[test]
fn a_user_without_patterns_reaches_no_key() {
    let user = user("+@all");
    for spec in SPECS {
        for count in 1..9 {
            let line = format!("{}{}", spec.name, " 1".repeat(count - 1));
            let passes = verdict(&user, &line) == "ok";
            let has_keys = spec.scope == Scope::Data && spec.accepts(count) && count > 2;
            assert!(!(passes && has_keys) || spec.name == "kv.once", "{line}");
        }
    }
}

#[test]
fn only_administrators_change_the_cluster() {
    let lines = [
        "KV.CONFIG SET x",
        "KV.LOAD ATTACH 1",
        "ACL SETUSER x",
        "ACL DELUSER x",
        "KV.USERS IMPORT x",
    ];
    let others = "+@role-application +@role-monitoring +@role-backup";
    for line in lines {
        assert_eq!(verdict(&user("+@role-admin"), line), "ok");
        for rules in [others, "+@read +@write +@keyspace", "+@all -@admin", "+@all -@dangerous"] {
            assert_ne!(verdict(&user(&format!("~* {rules}")), line), "ok", "{rules}: {line}");
        }
    }
    assert!(user("~* &* +@role-admin").has_all_rights());
    for role in ["role-monitoring", "role-backup"] {
        assert!(commands_of(role).all(|spec| spec.first_key == 0 && !spec.has_flag("write")));
    }
}

/// `…` stands for a last argument that is cut off.
#[test]
fn arguments_are_seen_with_the_right_to_read_their_keys() {
    let users = ["+@all", "%W~* &news", "%R~a* &news", "%R~*", "%R~* &*"].map(user);
    for (line, want) in [
        ("SET a v", "..xxx"),
        ("SET a …", "..xxx"),
        ("SET b v", "...xx"),
        ("GET …", "...xx"),
        ("MSET a 1 b 2", "...xx"),
        ("MSET a 1 a2 2", "..xxx"),
        ("GET a secret", "...xx"),
        ("OBJECT ENCODING a", "..xxx"),
        ("OBJECT secret", "...xx"),
        ("ZUNIONSTORE a 1 a2", "..xxx"),
        ("ZUNIONSTORE a 1 b", "...xx"),
        ("ZUNIONSTORE a 1 a2 …", "...xx"),
        ("SORT a BY b*", "...xx"),
        ("KV.ONCE a 7 1 0 SET a v", "..xxx"),
        ("KV.ONCE a 7 1 0 MSET a 1 b 2", "...xx"),
        ("KV.ONCE a 7 1 0 EXEC", "..xxx"),
        ("KV.ONCE a 7 1 0 PUBLISH other m", "....x"),
        ("KEYS a*", "...xx"),
        ("ECHO secret", "...xx"),
        ("PUBLISH news m", ".xx.x"),
        ("SUBSCRIBE news other", "....x"),
        ("UNSUBSCRIBE other", "....x"),
        ("PSUBSCRIBE news", "....x"),
        ("PUBSUB NUMSUB other", "....x"),
        ("EVAL body 1 a v", "....x"),
        ("FCALL f 1 a v", "....x"),
        ("SCRIPT LOAD body", "....x"),
    ] {
        let args: Vec<_> = line.split(' ').filter(|it| *it != "…").map(str::as_bytes).collect();
        let (spec, count) = (lookup(args[0]).expect(line), line.split(' ').count());
        let sees = |user: &User| if user.may_see(spec, &args, count) { 'x' } else { '.' };
        assert_eq!(String::from_iter(users.iter().map(sees)), want, "{line}");
    }
}

#[test]
fn passwords_are_added_and_removed() {
    let hash = PasswordHash::of(b"b").to_hex();
    let cases = [
        ("on >a >b".to_owned(), [true, true]),
        ("on >a >b <a".to_owned(), [false, true]),
        (format!("on nopass #{hash}"), [false, true]),
        (format!("on >a >b !{hash}"), [true, false]),
        ("on >a nopass".to_owned(), [true, true]),
        ("on nopass resetpass".to_owned(), [false, false]),
        (">a nopass off".to_owned(), [false, false]),
        ("on >a reset on".to_owned(), [false, false]),
    ];
    for (rules, want) in cases {
        assert_eq!(
            [b"a", b"b"].map(|it| user(&rules).admits(PasswordHash::of(it))),
            want,
            "{rules}"
        );
    }
    assert!(!with("on").find(b"node").unwrap().admits(PasswordHash::of(b"")));
}

#[test]
fn wrong_rules_are_named_unless_they_may_be_secret() {
    let many = |sign: char| (0..300).map(|n| format!("{sign}canary{n} ")).collect::<String>();
    let cases = [
        ("on canary", "modifier number 2: Syntax error"),
        ("<canary", "modifier number 1: The password you are trying"),
        ("#canary", "modifier number 1: The password hash"),
        (&many('>'), "number 17: A user may have 16 passwords"),
        (&many('~').replace("canary", ""), "A user may have 256 patterns"),
        ("-flushal", "modifier '-flushal': Unknown command"),
        ("+@nosuch", "Unknown command or category"),
        ("+config|nosuch", "Unknown command"),
        ("-select|1", "Unknown command"),
        ("%X~a", "Syntax error"),
        ("allkeys ~a", "Try 'resetkeys'"),
        ("~a\nuser", "without spaces or control characters"),
        ("(+get ~a)", "Selectors are not supported"),
    ];
    for (rules, want) in cases {
        let error = set(&with("on"), "u", rules).unwrap_err();
        assert!(error.to_string().contains(want), "{error}");
        assert!(!format!("{error} {error:?}").contains("canary"), "{error}");
    }
    assert_eq!(set(&with("on"), "node", "on"), Err(ChangeError::Reserved));
    assert!(matches!(set(&with("on"), "a\nb", "on"), Err(ChangeError::Name(_))));
}

#[test]
fn who_may_not_set_users_may_not_import_them() {
    let spec = coracle_engine::command::lookup(b"kv.users").unwrap();
    let may_import = |rules| user(rules).check(spec, &[b"kv.users", b"import", b""]).is_ok();
    assert_eq!(["+@all", "+@all -acl", "+@all -kv.users"].map(may_import), [true, false, false]);
}

#[test]
fn an_id_is_never_used_again() {
    let first = with("on");
    let id = |users: &Users| users.find(b"u").unwrap().id();
    let imported = first.changed(&Change::Import(parse_file("user u off").unwrap().users)).unwrap();
    assert_eq!(id(&imported), id(&first));
    let deleted = imported.changed(&Change::DelUser(vec![b"u".into(), b"nobody".into()])).unwrap();
    let again = set(&Users::decode(deleted.encode().as_bytes()).unwrap(), "u", "on").unwrap();
    assert_eq!((again.version(), again.find_id(id(&first))), (4, None));
    let own = first.client_id(id(&first), 5 << 20).unwrap();
    assert_eq!((own >> 20, again.client_id(id(&first), own)), (5, Some(own)));
    assert_ne!(again.client_id(id(&again), own), Some(own));
    let deletion = Change::DelUser(vec![b"default".into()]);
    assert_eq!(again.changed(&deletion), Err(ChangeError::DeletesDefault));
}

/// Later versions must read these bytes.
#[test]
fn the_encoding_stays() {
    let users = with("on >x ~a* %R~b %W~c %R~c &d +@read -get +config|get -debug");
    let hash = "2d711642b726b04401627ca9fbac32f5c8530fb1903cc4db02258717921a4881";
    let want = format!(
        "coracle-users 1 1 4 {}\n1 user default on nopass ~* &* +@all\n3 user u on #{hash} ~a* \
         %R~b ~c resetchannels &d -@all +@read -get +config|get -debug\n",
        "07".repeat(32)
    );
    assert_eq!(users.encode(), want);
    assert_eq!(Users::decode(want.as_bytes()).as_ref(), Ok(&users));
    assert!(Users::decode(want.replace("-debug", "+later +@later").as_bytes()).is_ok());
    for (old, new) in [("users 1", "users 2"), ("\n3 ", "\n4 "), ("\n3 ", "\n2 "), ("bug\n", "")] {
        assert!(Users::decode(want.replace(old, new).as_bytes()).is_err(), "{new}");
    }
    assert!(!format!("{users:?} {:?}", users.find(b"u")).contains(&hash[..8]));
}

#[test]
fn files_of_redis_are_read_with_line_numbers() {
    let text =
        "# Users\r\n\r\nuser a on  sanitize-payload >p ~* +@all -debug\r\n\tuser b +json.get";
    let file = parse_file(text).unwrap();
    assert_eq!(file.users.iter().map(User::name).collect::<Vec<_>>(), ["a", "b"]);
    assert!(file.users[0].admits(PasswordHash::of(b"p")));
    assert_eq!(
        file.warnings,
        ["line 4: there is no 'json.get' in Coracle, so its rule has no effect"]
    );
    let cases = [
        ("\nrequirepass secret", "line 2: a line must begin with 'user' and a name"),
        ("user a\nuser a", "line 2: the user 'a' is defined in line 1 already"),
        ("user a on secret", "line 1: rule number 2 of the user 'a': Syntax error"),
    ];
    for (text, want) in cases {
        assert_eq!(parse_file(text).unwrap_err().to_string(), want);
    }
}

#[test]
fn valkeys_rules_for_databases_are_taken_only_if_they_allow_all() {
    let line =
        |rule| parse_file(&format!("user a on ~* {rule} +@all")).map(|it| it.users[0].to_line());
    assert_eq!(line("alldbs"), line(""));
    for rule in ["db=1,2", "resetdbs"] {
        assert!(line(rule).expect_err(rule).problem.contains("single databases"), "{rule}");
    }
}
