//! Whether a user may execute a command.

use coracle_engine::command::{CommandId, Scope, Spec, decode_spec, lookup, owning_queue};
use coracle_engine::{Reply, WallMillis};

use crate::keys::{self, REACHES, Reach};
use crate::patterns::Rights;
use crate::user::User;

/// The arguments of `KV.ONCE` before its command, with its own name.
const ONCE_ARGUMENTS: usize = 5;

/// What a user lacks for a command.
#[derive(Clone, Debug, PartialEq)]
pub enum Denial {
    /// The right to the command or subcommand of this name.
    Command(&'static str),
    /// The right to this key; `*` if the command needs all keys.
    Key(Vec<u8>),
    /// The right to this channel or pattern of channels.
    Channel(Vec<u8>),
    /// The command of this name has no such subcommand, so no rule can allow it.
    UnknownSubcommand(&'static str, Vec<u8>),
    /// Its keys cannot be found, because the arguments are wrong or are patterns, as this error
    /// says. The command must not be executed.
    Malformed(Reply),
}

impl User {
    /// Checks the rights to a command, its keys and its channels. `args` begins with its name and
    /// may have any length.
    ///
    /// # Errors
    ///
    /// The first right that is missing.
    #[inline]
    pub fn check(&self, spec: &'static Spec, args: &[&[u8]]) -> Result<(), Denial> {
        if !self.commands.has_whole(spec) {
            self.check_command(spec, args)?;
        }
        match REACHES[spec.index()] {
            Reach::Nothing => Ok(()),
            Reach::Keys(first, others) => {
                self.check_keys(spec.key_positions(args.len()).map(|at| args[at]), first, others)
            }
            Reach::Options => args
                .get(1)
                .map_or(Ok(()), |key| self.check_key(key, keys::needs_of_options(spec, args))),
            reach => self.check_rare(reach, spec, args),
        }
    }

    /// Whether the user's key rules allow reading a key.
    pub fn may_read(&self, key: &[u8]) -> bool {
        self.keys.allow(owning_queue(key), Rights::Read)
    }

    /// Whether the user may read all keys and has all channels, so that no argument of any command
    /// tells it more.
    pub fn may_read_all(&self) -> bool {
        self.keys.has_all(Rights::Read) && self.channels.has_all(Rights::Any)
    }

    /// Whether the user may see the arguments of another's command: it may read all keys of the
    /// command, and has its channels. `args` are the first of `count`, and begin with its name.
    pub fn may_see(&self, spec: &Spec, args: &[&[u8]], count: usize) -> bool {
        let reads = |at: usize| args.get(at).is_some_and(|key| self.may_read(key));
        let has = |at: usize| args.get(at).is_some_and(|channel| self.has_channel(channel));
        match REACHES[spec.index()] {
            _ if self.may_read_all() => true,
            Reach::Channels(names) => (1..count).take(names).all(has),
            // A script can use any argument for any key or channel.
            _ if spec.scope == Scope::Script || spec.acl.contains(&"@pubsub") => false,
            _ if self.keys.has_all(Rights::Read) && spec.id != CommandId::KvOnce => true,
            Reach::Keys(..) | Reach::Options => {
                // With a wrong length, the positions of its keys mean nothing.
                spec.accepts(count)
                    && spec.key_positions(count).next().is_some()
                    && spec.key_positions(count).all(reads)
            }
            Reach::MovableKeys(..) => {
                let command = decode_spec(spec, args, WallMillis(0)).ok();
                command.is_some_and(|it| {
                    args.len() == count
                        && it.key_pattern_option().is_none()
                        && it.keys().all(|key| self.may_read(key))
                })
            }
            Reach::Once => {
                let inner = args.get(ONCE_ARGUMENTS..).unwrap_or_default();
                let spec = inner.first().and_then(|name| lookup(name));
                let sees = |spec: &Spec| {
                    matches!(spec.id, CommandId::Exec | CommandId::Discard)
                        || self.may_see(spec, inner, count - ONCE_ARGUMENTS)
                };
                reads(1) && spec.is_some_and(sees)
            }
            // Other commands have keys, patterns and values in all kinds of places.
            _ => false,
        }
    }

    /// Whether the user may publish or subscribe to a channel.
    pub fn has_channel(&self, channel: &[u8]) -> bool {
        self.channels.allow(channel, Rights::Any)
    }

    /// Whether the user may subscribe to a pattern. It must be one of the user's own, as in Redis.
    pub fn has_channel_pattern(&self, pattern: &[u8]) -> bool {
        self.channels.iter().any(|(own, _)| own == "*" || own.as_bytes() == pattern)
    }

    fn check_command(&self, spec: &'static Spec, args: &[&[u8]]) -> Result<(), Denial> {
        match self.commands.find(spec, args) {
            // Rules that were written for Redis forbid changes by `-config|set`.
            Some((Spec { name: "config|unset", .. }, true)) => {
                self.check_command(spec, &[b"config", b"set"])
            }
            Some((row, is_allowed)) if is_allowed || row.has_flag("no_auth") => Ok(()),
            // Tools send it, also as users whose rules list their commands. It grants no access.
            Some(_) if spec.id == CommandId::KvOrder => Ok(()),
            Some((row, _)) => Err(Denial::Command(row.name)),
            None => Err(Denial::UnknownSubcommand(spec.name, args[1].to_vec())),
        }
    }

    fn check_rare(&self, reach: Reach, spec: &Spec, args: &[&[u8]]) -> Result<(), Denial> {
        let names = args.iter().skip(1);
        let channel =
            |name: Option<&&[u8]>| name.map_or(Ok(()), |it| Err(Denial::Channel(it.to_vec())));
        match reach {
            Reach::MovableKeys(first, others) if !self.keys.has_all(Rights::Both) => {
                // Only its own parser knows the keys.
                let command = decode_spec(spec, args, WallMillis(0)).map_err(Denial::Malformed)?;
                self.check_keys(command.keys(), first, others)?;
                match command.key_pattern_option() {
                    Some(option) if !self.keys.has_all(Rights::Read) => {
                        Err(Denial::Malformed(Reply::Error(format!(
                            "ERR {option} option of SORT denied due to insufficient ACL \
                             permissions."
                        ))))
                    }
                    _ => Ok(()),
                }
            }
            Reach::Script(needed) => {
                self.check_keys(keys::of_script(args).iter().copied(), needed, needed)
            }
            Reach::AllKeys(needed) if !self.keys.has_all(needed) => Err(Denial::Key(b"*".into())),
            Reach::Channels(count) => channel(names.take(count).find(|it| !self.has_channel(it))),
            Reach::ChannelPatterns => {
                channel(names.into_iter().find(|it| !self.has_channel_pattern(it)))
            }
            Reach::Once => self.check_once(args),
            Reach::Users => {
                self.check_command(lookup(b"acl").expect("the table has it"), &[b"acl", b"setuser"])
            }
            _ => Ok(()),
        }
    }

    fn check_once(&self, args: &[&[u8]]) -> Result<(), Denial> {
        let inner = args.get(ONCE_ARGUMENTS..).unwrap_or_default();
        match inner.first().and_then(|name| lookup(name)) {
            // `KV.ONCE` refuses these itself.
            None | Some(Spec { id: CommandId::KvOnce, .. }) => Ok(()),
            Some(spec) => {
                self.check(spec, inner)?;
                // Before `EXEC` or `DISCARD`, only this key says where the reply is saved.
                self.check_key(args[1], Rights::Any)
            }
        }
    }

    #[inline]
    fn check_keys<'a>(
        &self,
        keys: impl Iterator<Item = &'a [u8]>,
        first: Rights,
        others: Rights,
    ) -> Result<(), Denial> {
        let mut needed = first;
        for key in keys {
            self.check_key(key, std::mem::replace(&mut needed, others))?;
        }
        Ok(())
    }

    /// The holds and the dead jobs of a queue have exactly its rights.
    #[inline]
    fn check_key(&self, key: &[u8], needed: Rights) -> Result<(), Denial> {
        if self.keys.allow(owning_queue(key), needed) {
            Ok(())
        } else {
            Err(Denial::Key(key.to_vec()))
        }
    }
}
