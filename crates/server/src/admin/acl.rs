//! The subcommands of `ACL` that change no user.

use coracle_acl::{User, categories, commands_of};
use coracle_engine::command::{CommandId, parse_integer};
use coracle_engine::{Reply, WallMillis};

use super::node_view::NodeView;
use super::replies::{bulk, help, misuse, number, printable};
use crate::access::{Identity, authorize};
use crate::call::Call;
use crate::clients::state::ClientState;
use crate::denials::{Entry, Place, Reason};
use crate::users::fill_randomly;

const HELP: &[&str] = &[
    "ACL <subcommand> [<arg> ...]. Users are the same on all nodes. Subcommands are:",
    "SETUSER <username> [<rule> ...]",
    "    Create or change a user.",
    "DELUSER <username> [<username> ...]",
    "    Delete users, and close their connections.",
    "GETUSER <username>",
    "    Return the rules of a user.",
    "LIST",
    "    Return all users with their rules.",
    "USERS",
    "    Return the names of all users.",
    "WHOAMI",
    "    Return the user of this connection.",
    "CAT [<category>]",
    "    Return the categories and roles, or the commands of one.",
    "DRYRUN <username> <command> [<arg> ...]",
    "    Tell whether a user may execute a command.",
    "GENPASS [<bits>]",
    "    Return a random password, of 256 bits by default.",
    "LOG [<count> | RESET]",
    "    Return or forget the commands and logins that this node has denied.",
    "HELP",
    "    Print this help.",
];

/// Bits of a generated password.
const PASSWORD_BITS_MAX: usize = 4096;

/// Answers `ACL`.
pub(super) fn answer(call: &Call<'_>, state: &ClientState, view: &NodeView<'_>) -> Reply {
    let users = view.users.current();
    match (call.id, call.rest()) {
        (CommandId::AclWhoAmI, []) => bulk(state.user.name()),
        (CommandId::AclUsers, []) => {
            Reply::Array(users.iter().map(|user| bulk(user.name())).collect())
        }
        (CommandId::AclList, []) => {
            Reply::Array(users.iter().map(|user| bulk(&user.to_line())).collect())
        }
        (CommandId::AclGetUser, [name]) => {
            users.find(name).map_or(Reply::Null, |user| describe(user))
        }
        (CommandId::AclCat, []) => Reply::Array(categories().map(bulk).collect()),
        (CommandId::AclCat, [name]) => category(name),
        (CommandId::AclGenPass, []) => generate_password(b"256"),
        (CommandId::AclGenPass, [bits]) => generate_password(bits),
        (CommandId::AclDryRun, [name, args @ ..]) => match users.find(name) {
            Some(user) => dry_run(&Identity::of(user), args),
            None => Reply::Error(format!("ERR User '{}' not found", printable(name))),
        },
        (CommandId::AclLog, []) => log(b"10", view),
        (CommandId::AclLog, [count]) => log(count, view),
        (CommandId::AclLoad, []) => Reply::error(
            "ERR Coracle stores users in the cluster, and has no ACL file; read one with 'coracle \
             ctl acl import'",
        ),
        (CommandId::AclSave, []) => Reply::error(
            "ERR Coracle stores each change of users at once, and has no ACL file; write one with \
             'coracle ctl acl export'",
        ),
        (CommandId::AclHelp, []) => help(HELP),
        _ => misuse(call),
    }
}

fn describe(user: &User) -> Reply {
    let mut flags = vec![bulk(if user.is_on() { "on" } else { "off" })];
    flags.extend(user.takes_any_password().then(|| bulk("nopass")));
    let passwords = user.passwords().iter().map(|hash| bulk(&hash.to_hex()));
    Reply::Map(vec![
        (bulk("flags"), Reply::Set(flags)),
        (bulk("passwords"), Reply::Array(passwords.collect())),
        (bulk("commands"), bulk(&user.command_rules())),
        (bulk("keys"), bulk(&user.key_rules())),
        (bulk("channels"), bulk(&user.channel_rules())),
        (bulk("selectors"), Reply::Array(Vec::new())),
    ])
}

fn category(name: &[u8]) -> Reply {
    match categories().find(|known| known.as_bytes().eq_ignore_ascii_case(name)) {
        Some(known) => Reply::Array(commands_of(known).map(|spec| bulk(spec.name)).collect()),
        None => Reply::Error(format!("ERR Unknown category '{}'", printable(name))),
    }
}

fn generate_password(bits: &[u8]) -> Reply {
    let bits = parse_integer(bits).and_then(|bits| usize::try_from(bits).ok());
    let Some(bits @ 1..=PASSWORD_BITS_MAX) = bits else {
        return Reply::Error(format!(
            "ERR ACL GENPASS argument must be the number of bits for the output password, a \
             positive number up to {PASSWORD_BITS_MAX}"
        ));
    };
    let mut bytes = vec![0; bits.div_ceil(8)];
    fill_randomly(&mut bytes);
    bulk(&hex::encode(bytes)[..bits.div_ceil(4)])
}

fn dry_run(user: &Identity, args: &[&[u8]]) -> Reply {
    let Some(call) = Call::find(args) else {
        return Reply::Error(format!("ERR Command '{}' not found", printable(args[0])));
    };
    if let Err(refusal) = call.check_arity() {
        return refusal;
    }
    authorize(user, call.spec, args).map_or_else(|refusal| refusal.explain(), |()| Reply::OK)
}

fn log(count: &[u8], view: &NodeView<'_>) -> Reply {
    if count.eq_ignore_ascii_case(b"reset") {
        view.denials.clear_log();
        return Reply::OK;
    }
    let Some(count) = parse_integer(count) else {
        return Reply::error("ERR value is not an integer or out of range");
    };
    let entries = view.denials.newest(usize::try_from(count).unwrap_or(0));
    Reply::Array(entries.into_iter().map(|entry| log_entry(entry, view.now)).collect())
}

fn log_entry(entry: Entry, now: WallMillis) -> Reply {
    let reason = match entry.reason {
        Reason::Auth => "auth",
        Reason::Command => "command",
        Reason::Key => "key",
        Reason::Channel => "channel",
    };
    let context = match entry.place {
        Place::Connection => "toplevel",
        Place::Transaction => "multi",
        Place::Script => "lua",
    };
    let age_seconds = now.0.saturating_sub(entry.last.0) as f64 / 1000.0;
    Reply::Map(vec![
        (bulk("count"), number(entry.count)),
        (bulk("reason"), bulk(reason)),
        (bulk("context"), bulk(context)),
        (bulk("object"), Reply::Bulk(entry.object)),
        (bulk("username"), bulk(&entry.user)),
        (bulk("age-seconds"), Reply::Double(age_seconds)),
        (bulk("client-info"), bulk(&entry.client)),
        (bulk("entry-id"), number(entry.id)),
        (bulk("timestamp-created"), number(entry.first.0)),
        (bulk("timestamp-last-updated"), number(entry.last.0)),
    ])
}
