//! `coracle ctl config`: shows and changes the settings that are stored for the whole cluster.

use std::collections::BTreeMap;
use std::process::ExitCode;

use clap::Subcommand;
use coracle_dial::{Info, Resend};
use coracle_engine::Reply;
use coracle_setup::fatal::Fatal;
use serde_json::json;

use super::print;
use super::remote::{Remote, failure};

#[derive(Subcommand, Debug)]
pub(super) enum ConfigCommand {
    /// Print the stored settings (the default)
    Show,
    /// Store settings in one change; they override the files and flags of all nodes
    Set {
        /// Names, each followed by its value: notify-keyspace-events Ex
        #[arg(required = true, value_name = "NAME VALUE", allow_negative_numbers = true)]
        pairs: Vec<String>,
    },
    /// Remove stored settings, so that each node goes by its own file and flags again
    Unset {
        /// Their names
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
}

pub(super) fn run(
    remote: &Remote,
    command: Option<ConfigCommand>,
    json: bool,
) -> Result<ExitCode, Fatal> {
    // The configuration file spells the names with underscores.
    let spelled = |name: &String| name.to_ascii_lowercase().replace('_', "-");
    let (verb, words): (_, Vec<_>) = match command.unwrap_or(ConfigCommand::Show) {
        ConfigCommand::Show => ("", Vec::new()),
        ConfigCommand::Unset { names } => ("UNSET", names.iter().map(spelled).collect()),
        ConfigCommand::Set { pairs } => {
            let refused = |cause, fix| Err(Fatal::usage("no setting was stored", cause, fix));
            let (pairs, []) = pairs.as_chunks() else {
                return refused(
                    "a value is missing",
                    "write NAME VALUE, and '' for an empty value",
                );
            };
            if pairs.iter().any(|[name, _]| spelled(name) == "maxmemory") {
                return refused("maxmemory belongs to one node", "send CONFIG SET to that node");
            }
            ("SET", pairs.iter().flat_map(|[name, value]| [spelled(name), value.clone()]).collect())
        }
    };
    let mut client = remote.client()?;
    let mut call = |args: &[&[u8]]| match client.call(args, Resend::Always) {
        failed @ (Ok(Reply::Error(_)) | Err(_)) => Err(failure(failed)),
        Ok(reply) => Ok(reply),
    };
    if !words.is_empty() {
        let args = ["CONFIG", verb].into_iter().chain(words.iter().map(String::as_str));
        call(&args.map(str::as_bytes).collect::<Vec<_>>())?;
    }
    let info = Info::of(&call(&[b"INFO", b"cluster"])?);
    let settings: BTreeMap<_, _> = info.stored_settings().collect();
    print(&if json {
        let version = info.get("coracle_settings_version").unwrap_or(0_u64);
        format!("{}\n", json!({ "version": version, "settings": settings }))
    } else if settings.is_empty() {
        "no settings are stored; each node goes by its own file and flags\n".to_owned()
    } else {
        settings.iter().map(|(name, value)| format!("{name} {value:?}\n")).collect()
    });
    Ok(ExitCode::SUCCESS)
}
