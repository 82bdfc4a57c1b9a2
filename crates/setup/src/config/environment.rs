//! Environment variables that look like settings but are not: service links and misspellings.

use std::ffi::OsStr;

use clap::{Arg, Command};

use crate::spelling::closest;

/// The prefix of all variables of this program.
const PREFIX: &str = "CORACLE_";

/// Whether a variable is one that Kubernetes and Docker set for a service: beside one that is named
/// `coracle-admin`, each container gets `CORACLE_ADMIN_PORT=tcp://10.0.0.9:7301`.
pub fn is_service_link(name: &OsStr, value: &OsStr) -> bool {
    let has_scheme = |scheme: &&str| value.as_encoded_bytes().starts_with(scheme.as_bytes());
    name.as_encoded_bytes().ends_with(b"_PORT")
        && ["tcp://", "udp://", "sctp://"].iter().any(has_scheme)
}

/// Makes the flags of a command line ignore [service links](is_service_link), and an empty
/// `CORACLE_REPLACES_DISK`: Kubernetes sets that if the annotation that it comes from is missing.
pub fn ignore_service_links(command: Command) -> Command {
    let is_ignored = |name: &OsStr| {
        std::env::var_os(name).is_some_and(|value| {
            is_service_link(name, &value) || (name == "CORACLE_REPLACES_DISK" && value.is_empty())
        })
    };
    let unlinked =
        |flag: Arg| if flag.get_env().is_some_and(is_ignored) { flag.env(None) } else { flag };
    command.mut_args(unlinked).mut_subcommands(ignore_service_links)
}

/// A warning for each of `names` that is probably one of `known`, misspelt. Names that resemble
/// none of them belong to other programs, as do those of service links.
pub fn misspelt(names: impl Iterator<Item = String>, known: &[String]) -> Vec<String> {
    let known: Vec<&str> = known.iter().filter_map(|name| name.strip_prefix(PREFIX)).collect();
    let names: Vec<String> = names.filter(|name| name.starts_with(PREFIX)).collect();
    let services: Vec<&str> = names.iter().filter_map(|name| linked_service(name)).collect();
    let warning = |name: &String| {
        let own = name.strip_prefix(PREFIX).filter(|own| !known.contains(own))?;
        let meant = closest(own, known.iter().copied())?;
        Some(format!("the variable {name} is no setting; did you mean {PREFIX}{meant}?"))
    };
    names.iter().filter(|name| !is_generated(name, &services)).filter_map(warning).collect()
}

/// Whether Kubernetes or Docker makes such a name for a link. Docker's `WEB_NAME` counts only if
/// `WEB` is among the linked `services`, because settings end in `_NAME` too.
fn is_generated(name: &str, services: &[&str]) -> bool {
    name.ends_with("_SERVICE_HOST")
        || name.ends_with("_SERVICE_PORT")
        || name.contains("_SERVICE_PORT_")
        || name.contains("_ENV_")
        || linked_service(name).is_some()
        || name.strip_suffix("_NAME").is_some_and(|service| services.contains(&service))
}

/// `WEB` for `WEB_PORT_80_TCP`, `WEB_PORT_80_TCP_ADDR` and the like.
fn linked_service(name: &str) -> Option<&str> {
    name.match_indices("_PORT_").find_map(|(at, marker)| {
        let mut words = name[at + marker.len()..].split('_');
        words.next()?.parse::<u16>().ok()?;
        matches!(words.next()?, "TCP" | "UDP" | "SCTP").then_some(&name[..at])
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_like_a_setting_is_warned_of() {
        let known = ["CORACLE_GROUPS", "CORACLE_CORES", "CORACLE_LOG"].map(str::to_owned);
        let names = [
            "CORACLE_GRUPS",
            "CORACLE_CORES",
            "CORACLE_PORT",
            "CORACLE_SERVICE_HOST",
            "CORACLE_PORT_7001_TCP_ADDR",
            "GROUPS",
            "PATH",
        ];
        let warnings = misspelt(names.map(str::to_owned).into_iter(), &known);
        let want = "the variable CORACLE_GRUPS is no setting; did you mean CORACLE_GROUPS?";
        assert_eq!(warnings, [want]);
    }

    #[test]
    fn the_variables_of_links_are_not_warned_of() {
        let suffixes = [
            "SERVICE_HOST",
            "SERVICE_PORT",
            "SERVICE_PORT_CLIENT",
            "PORT_53_UDP",
            "PORT_6379_TCP_ADDR",
            "PORT_6379_TCP_PORT",
            "PORT_6379_TCP_PORT_END",
            "PORT_6379_TCP_PROTO",
            "NAME",
            "ENV_DATA_DIR",
        ];
        for service in ["CORACLE", "CORACLE_ADMIN", "CORACLE_1"] {
            let names = suffixes.map(|suffix| format!("{service}_{suffix}"));
            let similar = names.each_ref().map(|name| format!("{name}S"));
            let warnings = misspelt(names.into_iter(), &similar);
            assert!(warnings.is_empty(), "{warnings:?}");
        }
    }

    #[test]
    fn a_link_hides_no_misspelling() {
        let known = ["CORACLE_SENTINEL_PORT", "CORACLE_SENTINEL_NAME"].map(str::to_owned);
        for wrong in ["CORACLE_SENTINAL_PORT", "CORACLE_SENTINAL_NAME", "CORACLE_SENTINEL_PORT_1"] {
            let names = ["CORACLE_SERVICE_PORT", "CORACLE_PORT_6379_TCP_ADDR", wrong];
            let warnings = misspelt(names.map(str::to_owned).into_iter(), &known);
            assert!(matches!(&warnings[..], [only] if only.contains(wrong)), "{warnings:?}");
        }
    }
}
