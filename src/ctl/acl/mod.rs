//! `coracle ctl acl`: moves users between a cluster and ACL files of Redis.

mod source;

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand};
use coracle_acl::{AclFile, DEFAULT_USER, User, parse_file};
use coracle_dial::{Client, ClientError, Resend};
use coracle_engine::{Reply, command};
use coracle_setup::fatal::Fatal;
use coracle_text::read_file;
use serde_json::json;

use self::source::Guards;
use super::print;
use super::remote::{Remote, failure};
use crate::cli::style::say;
use crate::text::{counted, line};

#[derive(Subcommand, Debug)]
pub(super) enum AclCommand {
    /// Store the users of a Redis ACL file, a redis.conf or the output of ACL LIST, in one change
    Import(ImportArgs),
    /// Write all users as an ACL file, with the hashes of their passwords
    Export {
        /// A new file, which only its owner may read [default: -, for stdout]
        file: Option<PathBuf>,
    },
}

#[derive(Args, Debug)]
pub(super) struct ImportArgs {
    /// Its users replace those of the same names; other users stay. - is stdin
    file: PathBuf,
    /// Print what would change, and change nothing
    #[arg(long)]
    plan: bool,
    /// Import although no administrator would be left, `default` would be without its password,
    /// or commands that the file renames could be run
    #[arg(long)]
    force: bool,
}

pub(super) fn run(remote: &Remote, command: &AclCommand, json: bool) -> Result<ExitCode, Fatal> {
    match command {
        AclCommand::Import(args) => import(remote, args, json),
        AclCommand::Export { file } => {
            export(remote, file.as_deref().filter(|it| it.as_os_str() != "-"), json)
        }
    }
    .map(|()| ExitCode::SUCCESS)
}

fn import(remote: &Remote, args: &ImportArgs, json: bool) -> Result<(), Fatal> {
    let (AclFile { users, mut warnings }, guards) = read(&args.file)?;
    let mut client = remote.client()?;
    let before = parse_file(&list(&mut client)?).map_err(|error| {
        let fix = "use the same version of coracle for ctl and all nodes";
        Fatal::failed("cannot read the users of the cluster", error.to_string(), fix)
    })?;
    let (old, new) = (by_name(&before.users), by_name(&users));
    match danger(&old, &new, &guards) {
        Some(danger) if args.force || args.plan => warnings.push(danger.to_owned()),
        Some(danger) => {
            let fix = "correct the file, or add --force if that is intended";
            return Err(Fatal::failed("no user was imported", danger, fix));
        }
        None => {}
    }
    warnings.extend(users.iter().filter_map(unintended_rights));
    // The passwords of the file stay on this machine.
    let hashed: String = users.iter().map(|user| user.to_line() + "\n").collect();
    let subcommand: &[u8] = if args.plan { b"CHECK" } else { b"IMPORT" };
    match client.call(&[b"KV.USERS", subcommand, hashed.as_bytes()], Resend::IfNotExecuted) {
        Ok(Reply::Status(_)) => {}
        Err(ClientError::Lost(cause)) => {
            let fix = "look at `acl export`; importing the file again does no harm";
            return Err(Fatal::failed("it is not known whether users were imported", cause, fix));
        }
        other => return Err(failure(other)),
    }
    let names = |was: fn(Option<&&User>, &User) -> bool| -> Vec<&str> {
        new.iter().filter(|(name, user)| was(old.get(*name), user)).map(|it| *it.0).collect()
    };
    let created = names(|old, _| old.is_none());
    let changed = names(|old, new| old.is_some_and(|old| old.to_line() != new.to_line()));
    let unchanged = names(|old, new| old.is_some_and(|old| old.to_line() == new.to_line()));
    let kept: Vec<&str> = old.keys().copied().filter(|name| !new.contains_key(name)).collect();
    if json {
        let report = json!({
            "stored": !args.plan, "created": created, "changed": changed, "unchanged": unchanged,
            "kept": kept, "warnings": warnings,
        });
        print(&format!("{report}\n"));
        return Ok(());
    }
    warnings.iter().for_each(|warning| say(&format!("warning: {warning}")));
    let verb = if args.plan { "would import" } else { "imported" };
    let mut text = line(&format!("{verb} {}", counted(users.len(), "user")));
    let groups = [
        ("new", created),
        ("changed", changed),
        ("unchanged", unchanged),
        ("not in the file, and kept", kept),
    ];
    for (label, names) in groups.iter().filter(|(_, names)| !names.is_empty()) {
        text += &line(&format!("  {label}: {}", names.join(", ")));
    }
    print(&text);
    Ok(())
}

fn export(remote: &Remote, path: Option<&Path>, json: bool) -> Result<(), Fatal> {
    let file = list(&mut remote.client()?)?;
    let count = file.lines().count();
    if let Some(path) = path {
        let created = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
        let write = |mut new: File| {
            let written = new.write_all(file.as_bytes()).and_then(|()| new.sync_all());
            // A part of the file would pass for all users.
            written.inspect_err(|_| drop(fs::remove_file(path)))
        };
        created.and_then(write).map_err(|error| {
            let what = format!("cannot write {}", path.display());
            Fatal::failed(what, error.to_string(), "name a new file in a folder that exists")
        })?;
    }
    let is_printed = print(&match (path, json) {
        (None, false) => file,
        (None, true) => format!("{}\n", json!({ "users": file.lines().collect::<Vec<_>>() })),
        (Some(path), false) => format!("wrote {} to {}\n", counted(count, "user"), path.display()),
        (Some(_), true) => format!("{}\n", json!({ "count": count })),
    });
    if path.is_none() && !is_printed {
        let cause = "the program that reads standard output has ended";
        return Err(Fatal::failed("not all users were exported", cause, "see why, and try again"));
    }
    Ok(())
}

fn read(path: &Path) -> Result<(AclFile, Guards), Fatal> {
    let path = if path.as_os_str() == "-" { Path::new("/dev/stdin") } else { path };
    let what = || format!("cannot import {}", path.display());
    let text = read_file(path).map_err(|it| Fatal::usage(what(), it.cause, it.fix))?;
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let is_conf = path.extension().is_some_and(|it| it.eq_ignore_ascii_case("conf"));
    let (file, guards) = source::read(&text, is_conf).map_err(|error| {
        Fatal::usage(what(), error.to_string(), "correct or remove that line; no user was imported")
    })?;
    if file.users.is_empty() {
        let cause = ["it has no line that begins with `user`".to_owned()];
        let fix = "name the `aclfile` of Redis, or save the output of `redis-cli ACL LIST`";
        return Err(Fatal::usage(what(), [&cause[..], &file.warnings].concat().join("; "), fix));
    }
    Ok((file, guards))
}

/// The users of the node that answers, as an ACL file.
fn list(client: &mut Client) -> Result<String, Fatal> {
    let text = |line: &Reply| match line {
        Reply::Bulk(bytes) => Some(format!("{}\n", str::from_utf8(bytes).ok()?)),
        _ => None,
    };
    match client.call(&[b"ACL", b"LIST"], Resend::Always) {
        Ok(Reply::Array(lines)) => lines.iter().map(text).collect::<Option<_>>().ok_or_else(|| {
            Fatal::failed("cannot read the users of the cluster", "they are not text", "")
        }),
        other => Err(failure(other)),
    }
}

fn by_name(users: &[User]) -> BTreeMap<&str, &User> {
    users.iter().map(|user| (user.name(), user)).collect()
}

/// Why the import would lock everybody out, or let everybody in.
fn danger(
    old: &BTreeMap<&str, &User>,
    new: &BTreeMap<&str, &User>,
    guards: &Guards,
) -> Option<&'static str> {
    let is_open = |user: &&User| user.is_on() && user.takes_any_password();
    if new.get(DEFAULT_USER).is_some_and(is_open) && !old.get(DEFAULT_USER).is_some_and(is_open) {
        return Some(
            "`default` has `nopass` in the file, so anybody could connect without a login",
        );
    }
    let stays_open = !new.contains_key(DEFAULT_USER) && old.get(DEFAULT_USER).is_some_and(is_open);
    if guards.has_password && stays_open {
        return Some(
            "`requirepass` is not imported, and the cluster has no password, so anybody could \
             connect without a login; a line `user default on >PASSWORD ~* &* +@all` sets one",
        );
    }
    if guards.renames_commands {
        return Some(
            "`rename-command` is not imported, so the users could run what it hides; rules such \
             as -flushall in their lines take its place",
        );
    }
    let acl = command::lookup(b"acl").expect("the table has it");
    let is_administrator = |user: &&User| {
        let can_log_in = user.takes_any_password() || !user.passwords().is_empty();
        user.is_on() && can_log_in && user.check(acl, &[b"acl", b"setuser", b"name"]).is_ok()
    };
    let kept = old.values().filter(|user| !new.contains_key(user.name()));
    (!kept.chain(new.values()).any(is_administrator))
        .then_some("afterwards no user could run ACL SETUSER, except `node` with the peer secret")
}

/// Rules for Redis that forbid commands one by one cannot have meant to allow those of Coracle.
fn unintended_rights(user: &User) -> Option<String> {
    let may = |name: &[u8], subcommand: &[u8]| {
        user.check(command::lookup(name).expect("the table has it"), &[name, subcommand]).is_ok()
    };
    (may(b"kv.config", b"set") && !may(b"acl", b"setuser")).then(|| {
        format!(
            "user {} may remove nodes with KV.CONFIG SET; add -@admin to forbid it",
            user.name()
        )
    })
}
