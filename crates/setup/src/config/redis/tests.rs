use std::collections::BTreeSet;

use super::directives::GROUPS;
use super::*;
use crate::config::resolve::resolve;
use crate::config::{Config, Flags, file};
use crate::fatal::Exit;

/// The page that follows the error for a file of Redis.
fn page(conf: &str) -> String {
    let error = file::parse(conf, "r.conf").expect_err(conf);
    assert!(error.what.starts_with("r.conf is a configuration file of"), "{conf}: {error}");
    assert_eq!(error.exit, Exit::Usage);
    error.to_string().split_once("\n\n").expect("a page").1.to_owned()
}

/// What `check-config` makes of the page.
fn pasted(conf: &str) -> Config {
    let page = page(conf);
    let given = file::parse(&page, "c.toml").expect(&page);
    resolve(Flags::default(), given, &|_| false, &|_| None).expect(&page)
}

/// The page with each comment on one line.
fn unwrapped(conf: &str) -> String {
    page(conf).replace("\n#   ", " ")
}

#[test]
fn directives_become_settings_that_a_node_accepts() {
    let cases = [
        ("PORT 1\r\n\t Port \"7000\" \r\n", "port = 7000"),
        ("port 0", "port = 6379"),
        ("maxmemory 1G", "maxmemory = \"1000000000B\""),
        ("maxmemory 2gB", "maxmemory = \"2GiB\""),
        ("maxmemory 1kb", "maxmemory = \"64MiB\""),
        ("maxmemory 0", "maxmemory = \"0B\""),
        ("timeout 300", "timeout = 300"),
        ("slowlog-max-len 1\ncommandlog-slow-execution-max-len 2", "slowlog_max_len = 2"),
        ("slowlog-log-slower-than -1", "slowlog_log_slower_than = -1"),
        ("notify-keyspace-events Exm", "notify_keyspace_events = \"Ex\""),
        ("loglevel WARNING", "log = \"warn\""),
        ("cluster-enabled yes", "plain_port_mode = \"cluster\""),
        ("availability-zone 'a b'", "zone = \"a b\""),
        ("replica-announce-ip db1", "host = \"db1\""),
        (r#"dir "/a \"b\"\x41\\""#, r#"data_dir = "/a \"b\"A\\/coracle-data""#),
        ("bind 127.0.0.1 -::1", "bind = [\"127.0.0.1\"]"),
        ("bind localhost ::1", "bind = [\"127.0.0.1\", \"::1\"]"),
        ("protected-mode no", "bind = [\"0.0.0.0\"]"),
        ("protected-mode no\nbind * ::*", "bind = [\"::\"]"),
        ("protected-mode no\nbind 10.0.0.1", "allow_insecure = true"),
        ("port 26380\nsentinel monitor a h 1 2", "sentinel_port = 26380"),
        ("sentinel monitor a h 1 2\nSENTINEL MONITOR b h 2 2", "sentinel_names = [\"a\", \"b\"]"),
    ];
    for (conf, want) in cases {
        assert!(page(conf).lines().any(|line| line == want), "{conf}:\n{}", page(conf));
        pasted(conf);
    }
}

/// These pages name files, so they are only parsed.
#[test]
fn passwords_and_tls_are_carried_over() {
    let tls = "tls-port 6380\ntls-cert-file c\ntls-key-file k\ntls-ca-cert-file a\n";
    let cases: [(String, &[&str]); 3] = [
        ("requirepass =x".into(), &["requirepass_file = ", "0.0.0.0", "host = "]),
        (format!("{tls}port 0"), &["port = 6380", "clients = \"required", "cates = \"required"]),
        (format!("{tls}tls-auth-clients no"), &["port = 6379", "\"optional", "cates = \"off"]),
    ];
    for (conf, parts) in cases {
        let page = page(&conf);
        assert!(parts.iter().all(|part| page.contains(part)), "{conf}:\n{page}");
        file::parse(&page, "c.toml").expect(&page);
    }
}

#[test]
fn a_server_that_may_be_protected_stays_closed() {
    for conf in [
        "bind 0.0.0.0",
        "requirepass x\nrequirepass \"\"",
        "protected-mode no\nprotected-mode yes",
        "protected-mode no\nuser default on >x",
        "protected-mode no\naclfile users.acl",
        "protected-mode no\ninclude secret.conf",
        "protected-mode no\nbind db1",
        "protected-mode no\nsentinel monitor a h 1 2",
    ] {
        let config = pasted(conf);
        assert!(!config.values().allow_insecure, "{conf}");
        assert!(config.bind.iter().all(|ip| ip.is_loopback()), "{conf}");
    }
}

#[test]
fn differences_are_told_from_what_is_needless() {
    let cases = [
        ("maxmemory-policy allkeys-lru", "check these:\n# - maxmemory-policy: no key is ever"),
        ("maxmemory-policy allkeys-lru\nmaxmemory-policy NoEviction", "Not needed:\n# - no key"),
        ("save \"\"\nappendonly yes\nsave 1 1", "before its reply: appendonly, save"),
        ("user a on\naclfile f", "aclfile, user: the cluster stores its users"),
        ("server_cpulist 0-3", "`cores` names"),
        ("hz 1\nfrob 2", "frob (line 2): unknown"),
        ("slowlog-max-len 20000", "(line 1): it is 20000, but must be from 0 to 10000"),
        ("hz 1\ntimeout 5 # seconds", "timeout (line 2): its value is not understood"),
        ("notify-keyspace-events KEAm", "lacks the classes \"m\""),
    ];
    for (conf, want) in cases {
        assert!(unwrapped(conf).contains(want), "{conf}:\n{}", page(conf));
        pasted(conf);
    }
}

#[test]
fn no_password_is_shown() {
    let secrets = "requirepass canary\nmasterauth canary\nuser a on >canary\nrequirepas canary\n\
                   tls-key-file-pass canary\nrename-command CONFIG canary\nloadmodule m canary\n\
                   requirepass \"canary\ncanary\n>canary +@all\nbind ::1 requirepass canary\n\
                   dir a requirepass canary\nport canary\n";
    for conf in [secrets.to_owned(), format!("{secrets}sentinel auth-pass a canary")] {
        assert!(!page(&conf).contains("canary"), "{}", page(&conf));
    }
}

#[test]
fn control_characters_are_escaped_and_keep_their_meaning() {
    let conf = "dir \"\\x1b[2J\\n\\x7f\u{9b}\"\n\x1b[2J 1\nnotify-keyspace-events \"\\n\\x1b\"";
    assert!(!page(conf).contains(|it: char| it.is_control() && it != '\n'), "{}", page(conf));
    assert!(pasted(conf).data_dir.starts_with("\x1b[2J\n\x7f\u{9b}"));
}

#[test]
fn a_file_with_mostly_foreign_directives_is_translated_as_far_as_they_are_known() {
    let conf = "port 6666\nworkers 4\ndb-name jobs\nrocksdb.block_size 16384\nnamespace.a canary";
    assert_eq!(page(conf).lines().find(|it| it.starts_with("port")), Some("port = 6666"));
    assert!(unwrapped(conf).contains("workers (line 2)") && !page(conf).contains("canary"));
    pasted(conf);
    assert!(file::parse("workers 4", "c.conf").expect_err("foreign").fix.contains("TOML"));
}

#[test]
fn other_files_keep_their_errors() {
    for text in [
        "data_dir = \"d\"\nport 7000\ntimeout 5\nmaxclients 5",
        "port 7000\n[tls]",
        "data_dir \"d\"\nport 7000",
        "bind = [127.0.0.1]",
        "bind =[127.0.0.1]",
        "port=70 00",
        "port: 7000",
        "user www;\nevents {\n}",
    ] {
        let error = file::parse(text, "c.toml").expect_err(text);
        assert!(error.what.ends_with("is not a valid configuration"), "{text}: {error}");
    }
}

#[test]
fn a_directive_in_a_toml_file_gets_its_advice() {
    let cases = [
        ("appendonly = true", "leave it out: every write is durable"),
        ("id = 1\nappendonly yes", "leave it out: every write is durable"),
        ("tcp_keepalive = 60", "TCP keepalive is always on"),
        ("dir = \"d\"", "set `data_dir`"),
        ("tls-ca-cert-file = \"d\"", "set `tls.ca_file`"),
        ("id = 1\nport 7000", "tells the form"),
    ];
    for (text, want) in cases {
        let error = file::parse(text, "c.toml").expect_err(text);
        assert!(error.fix.contains(want), "{text}: {error}");
    }
}

#[test]
fn only_flags_that_a_node_lacks_get_advice() {
    let advice = |flag| redis_flag_advice(flag).unwrap_or_default();
    assert!(advice("--tcp-keepalive").contains("--timeout closes"));
    assert!(advice("--DIR").starts_with("set --data-dir"));
    for flag in ["--port", "--bind", "--requirepass", "--tls-cert-file", "--tls-cert", "dir"] {
        assert_eq!(advice(flag), "", "{flag}");
    }
}

#[test]
fn the_table_has_each_name_once_and_names_only_real_settings() {
    let mut seen = BTreeSet::new();
    for group in GROUPS {
        assert!(!group.advice(as_key).is_empty());
        for entry in group.names.split(' ') {
            assert!(seen.insert(entry) && normalized(entry) == entry, "{entry}");
            let name = entry.split('=').next().unwrap_or_default();
            assert!(Group::of(name).is_some(), "other values of {name} would be unknown");
        }
    }
}
