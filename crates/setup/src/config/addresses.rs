//! The configured addresses of nodes, and whether clients and other nodes can reach them.
//!
//! Only the settings are checked, no name is looked up: names may lead to other addresses on each
//! machine, and a configuration may be checked on another machine than the one it is for.

use std::net::{IpAddr, Ipv6Addr};
use std::num::NonZeroU16;

use super::types::{NodeEntry, bare};
use super::{Config, defaults};
use crate::fatal::Fatal;

/// Validates the host of a node.
pub(super) fn host(node: &NodeEntry) -> Result<String, Fatal> {
    let bare = bare(&node.host);
    if bare.is_empty() {
        let cause = "the others, and clients, could not find it";
        let what = format!("node {} has no host", node.id);
        return Err(Fatal::usage(what, cause, "set `host` to its address or name"));
    }
    let is_ipv6 = bare.split('%').next().is_some_and(|ip| ip.parse::<Ipv6Addr>().is_ok());
    let cause = if is_ipv6 {
        return Ok(bare.to_owned());
    } else if bare.contains("://") {
        "it is a URL".to_owned()
    } else if bare.contains(':') {
        "it has a port, which has settings of its own".to_owned()
    } else if let Some(found) = bare.chars().find(|&c| !may_be_in_host(c)) {
        format!("it has the character {found:?}")
    } else {
        return Ok(bare.to_owned());
    };
    let what = format!("the host of node {} is neither an address nor a name: {bare:?}", node.id);
    let fix = "set `host` to the address or the name alone, such as 10.0.0.1 or db1.example; the \
               ports stand in `port`, `core_port` and `peer_port`";
    Err(Fatal::usage(what, cause, fix))
}

fn may_be_in_host(c: char) -> bool {
    c.is_alphanumeric() || (c.is_ascii_punctuation() && !"/,;@[]\"'\\".contains(c))
}

/// Validates an entry of `join`, and returns it as `HOST:PORT`. Nodes with a table have no default
/// port.
pub(super) fn endpoint(text: &str, needs_port: bool) -> Result<String, Fatal> {
    let host = |name: &str| host(&NodeEntry { host: name.to_owned(), ..NodeEntry::default() }).ok();
    let checked = text.trim().rsplit_once(':').and_then(|(name, port)| {
        let port = port.parse::<NonZeroU16>().ok()?;
        Some(format!("{}:{port}", host(name)?))
    });
    let completed = || Some(format!("{}:{}", host(text).filter(|_| !needs_port)?, defaults::PORT));
    checked.or_else(completed).ok_or_else(|| {
        Fatal::usage(
            format!("`join` has an entry that is not HOST:PORT: {text:?}"),
            "each entry names a running node by its `host` and its `port`",
            "write it like join = [\"10.0.0.1:7001\", \"db2.example:7001\"]",
        )
    })
}

/// Warnings about settings that keep nodes and clients from reaching this node, or each other.
pub(super) fn warnings(config: &Config) -> Vec<String> {
    let nodes = config.map.nodes();
    let (home, away): (Vec<_>, Vec<_>) = nodes.iter().partition(|node| leads_home(&node.host));
    let mut warnings = Vec::new();
    if let (Some(node), Some(other)) = (home.first(), away.first()) {
        warnings.push(format!(
            "node {} has the host {}, which leads each machine to itself, but node {} has {}: on \
             different machines they do not find each other; set each `host` to an address that \
             all nodes and clients reach",
            node.id.get(),
            node.host,
            other.id.get(),
            other.host,
        ));
    }
    let host = &config.me().host;
    if !hears(&config.bind, host) {
        let bind: Vec<_> = config.bind.iter().map(IpAddr::to_string).collect();
        let address = if host.parse::<IpAddr>().is_ok() { host } else { "0.0.0.0" };
        let password = if config.password.is_none() && !config.values.allow_insecure {
            ", and a password (requirepass_file), which that needs"
        } else {
            ""
        };
        warnings.push(format!(
            "this node listens on {} only, but the other nodes and clients look for it at {host}, \
             its `host`: they do not reach it unless something forwards them; set bind = \
             [\"{address}\"] (--bind){password}",
            bind.join(" and "),
        ));
    }
    warnings
}

/// Whether connections to this host stay on the machine of the client.
pub(crate) fn leads_home(host: &str) -> bool {
    match host.parse::<IpAddr>() {
        Ok(ip) => ip.to_canonical().is_loopback() || ip.is_unspecified(),
        Err(_) => {
            let name = host.trim_end_matches('.').to_ascii_lowercase();
            name == "localhost" || name == "localhost.localdomain" || name.ends_with(".localhost")
        }
    }
}

/// Whether a node that listens on these addresses can be meant by this host.
fn hears(bind: &[IpAddr], host: &str) -> bool {
    let address = host.parse::<IpAddr>().ok().map(|ip| ip.to_canonical());
    bind.iter().any(|own| match address {
        Some(ip) if own.is_unspecified() => own.is_ipv6() || ip.is_ipv4(),
        Some(ip) => own.to_canonical() == ip || (ip.is_unspecified() && own.is_loopback()),
        None => own.is_unspecified() || own.is_loopback() == leads_home(host),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::test_config;

    fn node(host: &str) -> NodeEntry {
        NodeEntry { id: 2, host: host.to_owned(), ..NodeEntry::default() }
    }

    /// Clear addresses are accepted, and probable mistakes are reported.
    #[test]
    fn hosts_are_addresses_or_names() {
        let cases = [
            ("10.0.0.1 ", "10.0.0.1"),
            ("\u{a0}db1.example\n", "db1.example"),
            ("[::1]", "::1"),
            ("fe80::1%eth0", "fe80::1%eth0"),
            ("my_node-1", "my_node-1"),
        ];
        for (text, want) in cases {
            assert_eq!(host(&node(text)).as_deref(), Ok(want), "{text}");
        }
        let cases = [
            ("", "could not find it"),
            ("10.0.0.1:7001", "it has a port"),
            ("db1:7001", "it has a port"),
            ("tcp://10.0.0.1", "it is a URL"),
            ("db1/", "'/'"),
            ("db1 db2", "' '"),
            ("10.0.0\u{200b}.1", r"the character '\u{200b}'"),
        ];
        for (text, cause) in cases {
            let error = host(&node(text)).expect_err(text);
            assert!(error.what.contains("node 2") && error.cause.contains(cause), "{error}");
        }
    }

    fn found(own: &str, other: &str, flags: &str) -> Vec<String> {
        let nodes = format!("--node 1={own}:1/2/3 --node 2={other}:11/12/13");
        test_config(&format!("--id 1 --cluster t --data-dir /d {nodes} {flags}")).warnings
    }

    /// A node that listens on other addresses than its peers use warns about it, with the right
    /// setting.
    #[test]
    fn a_node_listens_where_others_look_for_it() {
        let open = "--allow-insecure --bind";
        for (own, bind) in [
            ("127.0.0.1", ""),
            ("localhost", ""),
            ("127.0.0.1", "--allow-insecure --bind 0.0.0.0"),
            ("10.0.0.1", "--allow-insecure --bind 10.0.0.1"),
            ("10.0.0.1", "--allow-insecure --bind 127.0.0.1,10.0.0.1"),
            ("10.0.0.1", "--allow-insecure --bind ::"),
            ("[fd00::1]", "--allow-insecure --bind ::"),
            ("db1", "--allow-insecure --bind 10.0.0.1"),
        ] {
            assert_eq!(found(own, own, bind), [""; 0], "{own} {bind}");
        }
        for (own, bind, needles) in [
            ("10.0.0.1", String::new(), ["on 127.0.0.1 only", "at 10.0.0.1", "[\"10.0.0.1\"]"]),
            ("127.0.1.1", String::new(), ["on 127.0.0.1 only", "at 127.0.1.1", "requirepass_file"]),
            ("db1", String::new(), ["on 127.0.0.1 only", "at db1", "[\"0.0.0.0\"]"]),
            ("10.0.0.1", format!("{open} 10.9.9.9"), ["on 10.9.9.9 only", "10.0.0.1", "--bind)"]),
            ("[fd00::1]", format!("{open} 0.0.0.0"), ["0.0.0.0 only", "at fd00::1", "--bind)"]),
        ] {
            let warnings = found(own, own, &bind);
            assert_eq!(warnings.len(), 1, "{own} {bind}: {warnings:?}");
            for needle in needles {
                assert!(warnings[0].contains(needle), "'{needle}' is not in {warnings:?}");
            }
        }
    }

    /// All machines use the same list of nodes, but loopback is a different address on each.
    #[test]
    fn hosts_mean_the_same_everywhere() {
        let open = "--allow-insecure --bind 0.0.0.0";
        for other in ["127.0.0.1", "localhost", "db.localhost", "0.0.0.0"] {
            let warnings = found("10.0.0.1", other, open);
            assert_eq!(warnings.len(), 1, "{other}: {warnings:?}");
            assert!(warnings[0].starts_with(&format!("node 2 has the host {other}")));
            let warnings = found(other, "db1", open);
            assert!(warnings[0].contains("but node 2 has db1"), "{warnings:?}");
        }
    }
}
