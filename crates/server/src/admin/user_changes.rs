//! `ACL SETUSER`, `ACL DELUSER` and `KV.USERS`: what they change, and what they refuse.
//!
//! Not here: storing the result (`clients::changes`).

use coracle_acl::{Change, User, Users, parse_file};
use coracle_engine::Reply;
use coracle_engine::command::{CommandId, lookup};
use coracle_setup::password::PeerSecrets;

use super::replies::{help, misuse, number};
use crate::call::Call;

const HELP: &[&str] = &[
    "KV.USERS <subcommand> [<arg>]. Subcommands are:",
    "CHECK <file>",
    "    Return OK if IMPORT would store these users, and otherwise its error.",
    "IMPORT <file>",
    "    Store all users of an ACL file in one change. Other users stay.",
    "HELP",
    "    Print this help.",
];

/// A command that changes users.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct UserChange {
    change: Change,
    /// Nothing is to be stored.
    is_check: bool,
}

/// What a change makes of the newest users.
pub(crate) struct Changed {
    /// `None` if nothing has to be stored.
    pub(crate) next: Option<Users>,
    /// The reply once they are in force.
    pub(crate) reply: Reply,
}

impl UserChange {
    /// `Err` is the reply.
    pub(super) fn parse(call: &Call<'_>) -> Result<Self, Reply> {
        let owned = |words: &[&[u8]]| words.iter().map(|word| word.to_vec()).collect();
        let change = match (call.id, call.rest()) {
            (CommandId::AclSetUser, [user, rules @ ..]) => {
                Change::SetUser { name: user.to_vec(), rules: owned(rules) }
            }
            (CommandId::AclDelUser, names) => Change::DelUser(owned(names)),
            (CommandId::KvUsersCheck | CommandId::KvUsersImport, [file]) => import(file)?,
            (CommandId::KvUsersHelp, _) => return Err(help(HELP)),
            _ => return Err(misuse(call)),
        };
        Ok(Self { change, is_check: call.id == CommandId::KvUsersCheck })
    }

    /// Checks that the newest users would have let `sender` log in and make the change. A node that
    /// was cut off goes by older ones, and there a deleted user could otherwise create itself anew.
    pub(crate) fn check_sender(&self, sender: &User, newest: &Users) -> Result<(), Reply> {
        let subcommand: &[u8] =
            if matches!(self.change, Change::DelUser(_)) { b"deluser" } else { b"setuser" };
        let acl = lookup(b"acl").expect("the table has it");
        let keeps_logins = |now: &User| {
            let has_passwords = !sender.takes_any_password()
                && sender.passwords().iter().all(|it| now.passwords().contains(it));
            (now.is_on() || !sender.is_on()) && (now.takes_any_password() || has_passwords)
        };
        match newest.find_id(sender.id()) {
            Some(now) if keeps_logins(now) && now.check(acl, &[b"acl", subcommand]).is_ok() => {
                Ok(())
            }
            _ => Err(Reply::error(
                "TRYAGAIN users are unchanged: the user of this connection has just lost a \
                 password or the right to change users",
            )),
        }
    }

    /// Applies the change to the newest users. `Err` is the reply if it is refused.
    pub(crate) fn apply(&self, newest: &Users, secrets: &PeerSecrets) -> Result<Changed, Reply> {
        let next = newest.changed(&self.change).map_err(refusal)?;
        let is_deletion = matches!(self.change, Change::DelUser(_));
        let reply = match is_deletion {
            true => number((newest.iter().len() - next.iter().len()) as u64),
            false => Reply::OK,
        };
        if (is_deletion || newest.version() > 0) && next.iter().eq(newest.iter()) {
            return Ok(Changed { next: None, reply });
        }
        if !secrets.is_separate() {
            return Err(Reply::error(
                "ERR users would protect nothing, because any client could act as a node. Give \
                 all nodes a peer_secret_file without the password of clients in it; see \
                 docs/operations/security.md",
            ));
        }
        let changed = next.iter().filter(|user| newest.find(user.name().as_bytes()) != Some(user));
        for user in changed {
            if user.passwords().iter().any(|hash| secrets.has_sha256(hash.as_bytes())) {
                return Err(Reply::Error(format!(
                    "ERR a password of the user '{}' is a peer secret, with which it could act as \
                     a node; choose another one",
                    user.name()
                )));
            }
        }
        Ok(Changed { next: Some(next).filter(|_| !self.is_check), reply })
    }
}

fn import(file: &[u8]) -> Result<Change, Reply> {
    let text = str::from_utf8(file).map_err(|_| Reply::error("ERR the file is not UTF-8"))?;
    Ok(Change::Import(parse_file(text).map_err(refusal)?.users))
}

fn refusal(error: impl std::fmt::Display) -> Reply {
    Reply::Error(format!("ERR {error}").replace(char::is_control, " "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> UserChange {
        let args: Vec<_> = ["ACL"].into_iter().chain(line.split(' ')).map(str::as_bytes).collect();
        UserChange::parse(&Call::find(&args).expect("a command")).expect("valid")
    }

    /// A node that has missed a change has admitted and authorized the sender by older users.
    #[test]
    fn a_sender_that_has_lost_its_rights_changes_nothing() {
        let after = |users: &Users, line| users.changed(&parsed(line).change).expect(line);
        let old = after(&Users::unstored(&[], [0; 32]), "SETUSER ops on >a +@all");
        let cases = [
            ("ops", "SETUSER ops >b -get", true),
            ("ops", "SETUSER ops nopass", true),
            ("ops", "DELUSER ops", false),
            ("ops", "SETUSER ops off", false),
            ("ops", "SETUSER ops >b <a", false),
            ("ops", "SETUSER ops -acl|setuser", false),
            ("default", "SETUSER default >a", false),
            ("default", "DELUSER ops", true),
            ("node", "SETUSER default off", true),
        ];
        for (name, missed, is_allowed) in cases {
            let sender = old.find(name.as_bytes()).expect(name);
            let checked = parsed("SETUSER ops on +@all").check_sender(sender, &after(&old, missed));
            assert_eq!(checked.is_ok(), is_allowed, "{name}: {missed}");
        }
    }
}
