//! One user, and the rules that change it.

use std::fmt;

use crate::commands::{self, Commands};
use crate::error::{ChangeError, RuleError};
use crate::password::PasswordHash;
use crate::patterns::{Patterns, Rights};

/// The user of connections that give no name. It always exists.
pub const DEFAULT_USER: &str = "default";
/// The built-in user that has all rights and logs in with a peer secret. It is never stored.
pub const NODE_USER: &str = "node";

const NAME_BYTES_MAX: usize = 128;
const PASSWORDS_MAX: usize = 16;
/// Of a pattern or the name of a command. Passwords are kept as hashes, so they have no limit.
const RULE_BYTES_MAX: usize = 1024;

/// Identifies a user for the life of a cluster. A user that is deleted and created again has
/// another id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct UserId(pub u64);

impl UserId {
    /// No user has it.
    pub const NOBODY: Self = Self(0);
    /// Of [`DEFAULT_USER`].
    pub const DEFAULT: Self = Self(1);
    /// Of [`NODE_USER`].
    pub const NODE: Self = Self(2);
}

/// What to do with a rule for a command or category that neither Coracle nor Redis 7.2 has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unknown {
    /// It is a typing error.
    Refuse,
    /// It comes from a module, or from a later version.
    Keep,
}

/// A name with its passwords and rights.
#[derive(Clone, PartialEq, Eq)]
pub struct User {
    pub(crate) id: UserId,
    name: String,
    is_on: bool,
    takes_any_password: bool,
    passwords: Vec<PasswordHash>,
    pub(crate) commands: Commands,
    pub(crate) keys: Patterns,
    pub(crate) channels: Patterns,
}

impl User {
    /// A user that is off and has no rights.
    pub(crate) fn new(name: &[u8]) -> Result<Self, ChangeError> {
        match word(name).filter(|name| (1..=NAME_BYTES_MAX).contains(&name.len())) {
            None => Err(ChangeError::Name(NAME_BYTES_MAX)),
            Some(NODE_USER) => Err(ChangeError::Reserved),
            Some(name) => Ok(Self::without_rights(UserId::NOBODY, name)),
        }
    }

    fn without_rights(id: UserId, name: &str) -> Self {
        Self {
            id,
            name: name.to_owned(),
            is_on: false,
            takes_any_password: false,
            passwords: Vec::new(),
            commands: Commands::all(false),
            keys: Patterns::default(),
            channels: Patterns::default(),
        }
    }

    /// A user that is on and has all rights. With `None` it takes any password.
    pub(crate) fn with_all_rights(
        id: UserId,
        name: &str,
        passwords: Option<&[PasswordHash]>,
    ) -> Self {
        let mut user = Self::without_rights(id, name);
        user.apply(["on", "~*", "&*", "+@all"], Unknown::Refuse).expect("these rules are valid");
        user.takes_any_password = passwords.is_none();
        user.passwords = passwords.unwrap_or_default().to_vec();
        user
    }

    /// [`UserId::NOBODY`] until the user is one of [`Users`](crate::Users).
    pub const fn id(&self) -> UserId {
        self.id
    }

    /// Its name: UTF-8 without spaces or control characters.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Whether it may log in. Connections that have logged in stay when it is turned off.
    pub const fn is_on(&self) -> bool {
        self.is_on
    }

    /// Whether it has the rule `nopass`.
    pub const fn takes_any_password(&self) -> bool {
        self.takes_any_password
    }

    /// The hashes of its passwords.
    pub fn passwords(&self) -> &[PasswordHash] {
        &self.passwords
    }

    /// Whether it may log in with this password. The time taken does not tell which one fits.
    pub fn admits(&self, password: PasswordHash) -> bool {
        let fits = self.passwords.iter().fold(false, |fits, own| fits | (*own == password));
        self.is_on & (self.takes_any_password | fits)
    }

    /// Whether [`User::check`] allows everything. This is slow; keep the result.
    pub fn has_all_rights(&self) -> bool {
        self.commands.has_all()
            && self.keys.has_all(Rights::Both)
            && self.channels.has_all(Rights::Any)
    }

    /// Its rules for commands, such as `-@all +get`.
    pub fn command_rules(&self) -> String {
        self.commands.rules()
    }

    /// Its key patterns, such as `~app:* %R~shared:*`.
    pub fn key_rules(&self) -> String {
        let rule = |(text, rights)| match rights {
            Rights::Read => format!("%R~{text}"),
            Rights::Write => format!("%W~{text}"),
            Rights::Both | Rights::Any => format!("~{text}"),
        };
        self.keys.iter().map(rule).collect::<Vec<_>>().join(" ")
    }

    /// Its channel patterns, such as `&news:*`.
    pub fn channel_rules(&self) -> String {
        self.channels.iter().map(|(text, _)| format!("&{text}")).collect::<Vec<_>>().join(" ")
    }

    /// Its line in an ACL file and in `ACL LIST`, with the hashes of its passwords.
    pub fn to_line(&self) -> String {
        let mut words =
            vec![format!("user {} {}", self.name, if self.is_on { "on" } else { "off" })];
        words.extend(self.takes_any_password.then(|| "nopass".to_owned()));
        words.extend(self.passwords.iter().map(|hash| format!("#{}", hash.to_hex())));
        words.push(self.key_rules());
        // Redis 6 gives a new user all channels.
        words.extend((!self.channels.has_all(Rights::Any)).then(|| "resetchannels".to_owned()));
        words.extend([self.channel_rules(), self.command_rules()]);
        words.retain(|word| !word.is_empty());
        words.join(" ")
    }

    /// Applies rules from left to right. After an error the user must be thrown away.
    pub(crate) fn apply(
        &mut self,
        rules: impl IntoIterator<Item = impl AsRef<[u8]>>,
        unknown: Unknown,
    ) -> Result<(), ChangeError> {
        for (position, rule) in (1..).zip(rules) {
            let rule = rule.as_ref();
            self.apply_one(rule, unknown)
                .map_err(|error| ChangeError::Rule { rule: shown(rule, position), error })?;
        }
        Ok(())
    }

    fn apply_one(&mut self, rule: &[u8], unknown: Unknown) -> Result<(), RuleError> {
        let hash = |hex| PasswordHash::from_hex(hex).ok_or(RuleError::BadHash);
        match rule {
            [] => Ok(()),
            [b'>', password @ ..] => self.add_password(PasswordHash::of(password)),
            [b'#', hex @ ..] => self.add_password(hash(hex)?),
            [b'<', password @ ..] => self.remove_password(PasswordHash::of(password)),
            [b'!', hex @ ..] => self.remove_password(hash(hex)?),
            [b'(', ..] => Err(RuleError::Selector),
            _ if rule.len() > RULE_BYTES_MAX => {
                Err(RuleError::Limit { what: "bytes in a rule", max: RULE_BYTES_MAX })
            }
            _ => self.apply_text(word(rule).ok_or(RuleError::NotText)?, unknown),
        }
    }

    fn apply_text(&mut self, rule: &str, unknown: Unknown) -> Result<(), RuleError> {
        match rule.split_at_checked(1) {
            Some(("~", pattern)) => self.keys.add("keys", pattern, Rights::Both),
            Some(("&", pattern)) => self.channels.add("channels", pattern, Rights::Both),
            Some(("%", rest)) => {
                let (letters, pattern) = rest.split_once('~').ok_or(RuleError::Syntax)?;
                let rights = match letters.to_ascii_uppercase().as_str() {
                    "R" => Rights::Read,
                    "W" => Rights::Write,
                    "RW" | "WR" => Rights::Both,
                    _ => return Err(RuleError::Syntax),
                };
                self.keys.add("keys", pattern, rights)
            }
            Some(("+" | "-", name)) if unknown == Unknown::Refuse && !commands::is_known(name) => {
                Err(RuleError::UnknownName)
            }
            Some((sign @ ("+" | "-"), name)) => self.commands.apply(sign == "+", name, unknown),
            _ => self.apply_flag(&rule.to_ascii_lowercase()),
        }
    }

    fn apply_flag(&mut self, flag: &str) -> Result<(), RuleError> {
        match flag {
            "on" | "off" => self.is_on = flag == "on",
            "nopass" | "resetpass" => {
                self.takes_any_password = flag == "nopass";
                self.passwords.clear();
            }
            "allkeys" => self.keys.add("keys", "*", Rights::Both)?,
            "resetkeys" => self.keys = Patterns::default(),
            "allchannels" => self.channels.add("channels", "*", Rights::Both)?,
            "resetchannels" => self.channels = Patterns::default(),
            "allcommands" | "nocommands" => self.commands = Commands::all(flag == "allcommands"),
            "reset" => *self = Self::without_rights(self.id, &self.name),
            // Payloads are always checked, there are no selectors, and all have all databases.
            "sanitize-payload" | "skip-sanitize-payload" | "clearselectors" | "alldbs" => {}
            _ if flag == "resetdbs" || flag.starts_with("db=") => {
                return Err(RuleError::Databases);
            }
            _ => return Err(RuleError::Syntax),
        }
        Ok(())
    }

    fn add_password(&mut self, hash: PasswordHash) -> Result<(), RuleError> {
        self.takes_any_password = false;
        if !self.passwords.contains(&hash) {
            self.passwords.push(hash);
        }
        if self.passwords.len() > PASSWORDS_MAX {
            return Err(RuleError::Limit { what: "passwords", max: PASSWORDS_MAX });
        }
        Ok(())
    }

    fn remove_password(&mut self, hash: PasswordHash) -> Result<(), RuleError> {
        let position = self.passwords.iter().position(|own| *own == hash);
        self.passwords.remove(position.ok_or(RuleError::NoSuchPassword)?);
        Ok(())
    }
}

impl fmt::Debug for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("User")
            .field("id", &self.id)
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

/// The bytes as text that can stand in a line of an ACL file.
fn word(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes)
        .ok()
        .filter(|it| !it.contains(|c: char| c.is_whitespace() || c.is_control()))
}

/// A rule for an error text. One that is not understood may be a password without its `>`.
fn shown(rule: &[u8], position: usize) -> String {
    const SHOWN_BYTES_MAX: usize = 128;
    let is_shown =
        |it: &&str| it.len() <= SHOWN_BYTES_MAX && it.starts_with(['+', '-', '~', '%', '&']);
    word(rule).filter(is_shown).map_or_else(|| format!("number {position}"), |it| format!("'{it}'"))
}
