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
/// none of them belong to other programs: container platforms set `CORACLE_SERVICE_HOST` for a
/// service of that name.
pub fn misspelt(names: impl Iterator<Item = String>, known: &[String]) -> Vec<String> {
    let known: Vec<&str> = known.iter().filter_map(|name| name.strip_prefix(PREFIX)).collect();
    let warning = |name: String| {
        let own = name.strip_prefix(PREFIX).filter(|own| !known.contains(own))?;
        let meant = closest(own, known.iter().copied())?;
        Some(format!("the variable {name} is no setting; did you mean {PREFIX}{meant}?"))
    };
    names.filter_map(warning).collect()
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
}
