//! Turns the directives that have an equivalent into settings.
//!
//! Where a value is in doubt, the result errs towards a node that strangers cannot use.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::num::NonZeroU16;
use std::path::Path;

use coracle_engine::EventClasses;
use coracle_text::printable_json;

use super::conf::{Conf, Directive};
use crate::config::memory::CORE_BYTES_MIN;
use crate::config::size::ByteSize;
use crate::config::table::{Given, row};
use crate::config::types::NodeEntry;
use crate::config::{addresses, defaults};

/// The result of a translation.
#[derive(Default)]
pub(super) struct Settings {
    /// Lines of TOML, each with a comment that may be empty.
    pub(super) lines: Vec<(String, &'static str)>,
    /// Directives whose values were not translated, each with the reason.
    pub(super) problems: Vec<(String, String)>,
}

/// The settings that take a number, with the directives for each.
const NUMBERS: [(&str, &[&str]); 4] = [
    ("maxclients", &["maxclients"]),
    ("timeout", &["timeout"]),
    ("slowlog_log_slower_than", &["slowlog-log-slower-than", "commandlog-execution-slower-than"]),
    ("slowlog_max_len", &["slowlog-max-len", "commandlog-slow-execution-max-len"]),
];
const HOSTS: &[&str] = &[
    "cluster-announce-hostname",
    "cluster-announce-ip",
    "replica-announce-ip",
    "slave-announce-ip",
];

/// Words of Redis, each with the word of a node.
type Choices = &'static [(&'static str, &'static str)];
const LEVELS: Choices = &[
    ("debug", "debug"),
    ("verbose", "info"),
    ("notice", "info"),
    ("warning", "warn"),
    ("nothing", "off"),
];
const FORMATS: Choices = &[("json", "json"), ("legacy", "text"), ("logfmt", "text")];
const MODES: Choices = &[("yes", "cluster"), ("no", "standalone")];
const REQUIREMENTS: Choices = &[("yes", "required"), ("optional", "optional"), ("no", "off")];

/// Translates the file of a server, and leaves in `conf` what has no equivalent.
pub(super) fn server(conf: &mut Conf) -> Settings {
    let mut it = Translation { conf, settings: Settings::default() };
    // A node refuses a directory that holds other files.
    let dir = it.read(&["dir"], |dir| Some(Path::new(dir).join(defaults::DATA_DIR)));
    let dir = quoted(&dir.unwrap_or_else(|| defaults::DATA_DIR.into()).to_string_lossy());
    it.set("data_dir", dir, "A new directory. `coracle import` loads the data of Redis.");
    it.access();
    it.ports();
    it.maxmemory();
    for (name, directives) in NUMBERS {
        it.number(name, directives);
    }
    it.events();
    it.choice("plain_port_mode", "cluster-enabled", MODES);
    it.text("zone", "availability-zone");
    it.choice("log", "loglevel", LEVELS);
    it.choice("log_format", "log-format", FORMATS);
    it.settings
}

/// Translates the file of a Sentinel. Its addresses and passwords are those of another process
/// than the one with the data, so they must not become those of a node.
pub(super) fn sentinel(conf: &mut Conf) -> Settings {
    let lines = conf.0.iter().filter(|it| it.name == "sentinel");
    let names = lines.filter_map(|it| match it.arguments.as_deref()? {
        [verb, name, ..] if verb.eq_ignore_ascii_case("monitor") => Some(quoted(name)),
        _ => None,
    });
    let names: Vec<_> = names.collect();
    let mut it = Translation { conf, settings: Settings::default() };
    it.set("data_dir", quoted(defaults::DATA_DIR), "Unless the file has one already.");
    let port = it.read(&["port"], |port| port.parse().ok()).map_or(26379, NonZeroU16::get);
    let note = "Every node answers as a Sentinel, and Raft decides on failovers. So no Sentinel \
                process is needed, and nothing else from its file. This port needs no login.";
    it.set("sentinel_port", port, note);
    if !names.is_empty() {
        it.set("sentinel_names", format!("[{}]", names.join(", ")), "");
    }
    it.conf.0.retain(|it| it.name == "include" || it.group().is_none());
    it.settings
}

struct Translation<'a> {
    conf: &'a mut Conf,
    settings: Settings,
}

impl Translation<'_> {
    /// Who may connect: the addresses and the password.
    fn access(&mut self) {
        let has_password =
            self.conf.take(&["requirepass"]).is_some_and(|it| it.value() != Some(""));
        let mode = self.conf.take(&["protected-mode"]);
        let is_off = |it: Directive| it.value().is_some_and(|it| it.eq_ignore_ascii_case("no"));
        // These may hold the password.
        let is_unprotected = mode.is_some_and(is_off)
            && !["user", "aclfile", "include"].iter().any(|name| self.conf.has(name));
        let mut bind = self.addresses();
        let is_open = bind.iter().any(|ip| !ip.is_loopback());
        let mut note = "";
        if is_open && !has_password && !is_unprotected {
            bind = vec![Ipv4Addr::LOCALHOST.into()];
            note = "Other addresses need a password in `requirepass_file`.";
        }
        let list: Vec<_> = bind.iter().map(|ip| quoted(&ip.to_string())).collect();
        self.set("bind", format!("[{}]", list.join(", ")), note);
        let host = |host: &str| NodeEntry { host: host.to_owned(), ..NodeEntry::default() };
        if let Some(host) = self.read(HOSTS, |it| addresses::host(&host(it)).ok()) {
            self.set("host", quoted(&host), "");
        } else if defaults::host(&bind).is_none() {
            let note =
                "Change this to the address at which clients and other nodes reach the node.";
            self.set("host", quoted("127.0.0.1"), note);
        }
        if has_password {
            let note = "Put the password into this file first, and give the file mode 600.";
            self.set("requirepass_file", quoted("coracle-password"), note);
        } else if is_open && is_unprotected {
            self.set("allow_insecure", true, "Anybody who reaches the node has full access.");
        }
    }

    /// The addresses of `bind`, or all of them without it.
    fn addresses(&mut self) -> Vec<IpAddr> {
        let (all, home) = (Ipv4Addr::UNSPECIFIED.into(), Ipv4Addr::LOCALHOST.into());
        let Some(bind) = self.conf.take(&["bind"]) else { return vec![all] };
        let mut found = Vec::new();
        for word in bind.arguments.iter().flatten() {
            let name = word.trim_start_matches('-');
            let address = match name {
                "*" => Ok(all),
                "::*" => Ok(Ipv6Addr::UNSPECIFIED.into()),
                "localhost" => Ok(home),
                _ => name.parse(),
            };
            match address {
                // Redis skips a marked address that the machine lacks, where a node would fail.
                Ok(ip) if name != word && !found.is_empty() => {
                    self.problem(&bind, format!("{ip} is left out: no address is optional"));
                }
                Ok(ip) => found.push(ip),
                Err(_) => self.problem(&bind, "a word that is no IP address is left out"),
            }
        }
        if found.contains(&Ipv6Addr::UNSPECIFIED.into()) {
            // For a node it includes IPv4, and no other address may be named beside it.
            found.retain(|ip| ip.is_ipv6() && ip.is_unspecified());
        }
        if found.is_empty() { vec![home] } else { found }
    }

    /// The port, which serves TLS too.
    fn ports(&mut self) {
        let plain = self.read(&["port"], |it| it.parse().ok()).unwrap_or(defaults::PORT);
        let tls = self.read(&["tls-port"], |it| it.parse::<u16>().ok()).unwrap_or(0);
        match (plain, tls) {
            (0, 0) => self.set("port", defaults::PORT, "A node always has a TCP port."),
            (0, port) | (port, 0) => self.set("port", port, ""),
            _ => self.set("port", plain, "Clients of `tls-port` must use this port too."),
        }
        if tls == 0 {
            return;
        }
        self.set("tls_clients", quoted(if plain == 0 { "required" } else { "optional" }), "");
        self.text("tls_cert_file", "tls-cert-file");
        self.text("tls_key_file", "tls-key-file");
        self.text("tls_ca_file", "tls-ca-cert-file");
        if !self.choice("tls_client_certificates", "tls-auth-clients", REQUIREMENTS) {
            self.set("tls_client_certificates", quoted("required"), "The default of Redis.");
        }
    }

    fn maxmemory(&mut self) {
        let (size, note) = match self.read(&["maxmemory"], |it| it.parse().ok()) {
            None => return,
            Some(ByteSize(0)) => (0, "A node always has a limit, and 0 selects one that fits."),
            Some(ByteSize(..CORE_BYTES_MIN)) => (CORE_BYTES_MIN, "The least that a node takes."),
            Some(ByteSize(size)) => (size, "For the whole process. Data may take seven eighths."),
        };
        self.set("maxmemory", quoted(&ByteSize(size).to_string()), note);
    }

    fn events(&mut self) {
        let Some(directive) = self.conf.take(&["notify-keyspace-events"]) else { return };
        let Some(letters) = directive.value() else { return self.invalid(&directive) };
        let is_known = |letter: &char| EventClasses::parse(letter.to_string().as_bytes()).is_ok();
        let (known, others): (String, String) = letters.chars().partition(is_known);
        self.set("notify_keyspace_events", quoted(&known), "");
        if !others.is_empty() {
            self.problem(&directive, format!("a node lacks the classes {}", quoted(&others)));
        }
    }

    fn number(&mut self, name: &str, directives: &[&str]) {
        let Some(directive) = self.conf.take(directives) else { return };
        let number = directive.value().and_then(|it| it.parse::<i64>().ok());
        let given = |number| toml::from_str::<Given>(&format!("{name} = {number}")).ok();
        match number.and_then(|number| Some((number, given(number)?.check_ranges()))) {
            Some((number, Ok(()))) => self.set(name, number, ""),
            Some((_, Err(error))) => self.problem(&directive, error.cause),
            None => self.invalid(&directive),
        }
    }

    /// Returns whether the setting was made.
    fn choice(&mut self, name: &str, directive: &str, choices: Choices) -> bool {
        let find = |word: &str| choices.iter().find(|it| it.0.eq_ignore_ascii_case(word));
        self.read(&[directive], find).map(|(_, word)| self.set(name, quoted(word), "")).is_some()
    }

    fn text(&mut self, name: &str, directive: &str) {
        if let Some(text) = self.read(&[directive], |it| Some(quoted(it))) {
            self.set(name, text, "");
        }
    }

    /// Takes a directive with one argument. One that `parse` refuses becomes a problem.
    fn read<T>(&mut self, names: &[&str], parse: impl Fn(&str) -> Option<T>) -> Option<T> {
        let directive = self.conf.take(names)?;
        let value = directive.value().and_then(parse);
        if value.is_none() {
            self.invalid(&directive);
        }
        value
    }

    fn set(&mut self, name: &str, value: impl std::fmt::Display, note: &'static str) {
        self.settings.lines.push((format!("{} = {value}", row(name).key), note));
    }

    fn invalid(&mut self, directive: &Directive) {
        self.problem(directive, "its value is not understood, and is left out");
    }

    fn problem(&mut self, directive: &Directive, reason: impl Into<String>) {
        let problem = (format!("{} (line {})", directive.name, directive.line), reason.into());
        if self.settings.problems.last() != Some(&problem) {
            self.settings.problems.push(problem);
        }
    }
}

/// A string of TOML, which has the escapes of JSON, without control characters.
fn quoted(text: &str) -> String {
    printable_json(&serde_json::Value::from(text).to_string()).into_owned()
}
