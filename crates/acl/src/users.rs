//! All users of a cluster, as one value with a version.
//!
//! Encoded, it is text. Rules name their commands, so versions with other commands can read it:
//!
//! ```text
//! coracle-users 1 VERSION NEXT-ID SECRET
//! ID user NAME RULE …
//! ```

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, LazyLock};

use crate::error::{ChangeError, FileError};
use crate::file::parse_line;
use crate::password::{PasswordHash, from_hex};
use crate::user::{DEFAULT_USER, NODE_USER, Unknown, User, UserId};

/// Users of a cluster.
pub const USERS_MAX: usize = 1024;
/// Bytes of [`Users::encode`].
pub const ENCODED_BYTES_MAX: usize = 512 << 10;

/// The name and the version of the encoding.
const FORMAT: &str = "coracle-users 1 ";

static NODE: LazyLock<Arc<User>> =
    LazyLock::new(|| Arc::new(User::with_all_rights(UserId::NODE, NODE_USER, Some(&[]))));

/// A change of users, which is made as a whole or not at all.
#[derive(Clone, PartialEq, Eq)]
pub enum Change {
    /// `ACL SETUSER`: applies rules to a user, who is created first if necessary.
    SetUser {
        /// The name of the user.
        name: Vec<u8>,
        /// The rules, which may hold passwords.
        rules: Vec<Vec<u8>>,
    },
    /// `ACL DELUSER`: deletes those of these users that exist.
    DelUser(Vec<Vec<u8>>),
    /// Creates these users, or replaces all rules of those that exist. Other users stay.
    Import(Vec<User>),
}

/// All users of a cluster.
#[derive(Clone, PartialEq, Eq)]
pub struct Users {
    version: u64,
    next_id: u64,
    /// The key of the checksums in client ids.
    pub(crate) secret: [u8; 32],
    by_name: BTreeMap<String, Arc<User>>,
}

impl Users {
    /// Version 0, of a cluster that has stored no users: `default` has all rights and these
    /// passwords, or needs none if there are none. `secret` must be random; the first change that
    /// is stored makes it that of the cluster.
    pub fn unstored(passwords: &[PasswordHash], secret: [u8; 32]) -> Self {
        let passwords = Some(passwords).filter(|all| !all.is_empty());
        let default = User::with_all_rights(UserId::DEFAULT, DEFAULT_USER, passwords);
        let by_name = [(DEFAULT_USER.to_owned(), Arc::new(default))].into();
        Self { version: 0, next_id: UserId::NODE.0 + 1, secret, by_name }
    }

    /// Counts the changes; 0 means that no users are stored.
    pub const fn version(&self) -> u64 {
        self.version
    }

    /// The users in the order of their names, without `node`.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Arc<User>> {
        self.by_name.values()
    }

    /// Finds a user, also `node`, whom no password admits.
    pub fn find(&self, name: &[u8]) -> Option<&Arc<User>> {
        match str::from_utf8(name).ok()? {
            NODE_USER => Some(&NODE),
            name => self.by_name.get(name),
        }
    }

    /// Finds a user, also `node`, in time that grows with their number.
    pub fn find_id(&self, id: UserId) -> Option<&Arc<User>> {
        std::iter::once(&*NODE).chain(self.iter()).find(|user| user.id == id)
    }

    /// The user `default`.
    pub fn default_user(&self) -> &Arc<User> {
        self.by_name.get(DEFAULT_USER).expect("it cannot be deleted")
    }

    /// The next version.
    ///
    /// # Errors
    ///
    /// If a name or a rule is wrong, or a limit would be exceeded.
    pub fn changed(&self, change: &Change) -> Result<Self, ChangeError> {
        let mut next = Self { version: self.version.saturating_add(1), ..self.clone() };
        match change {
            Change::SetUser { name, rules } => {
                let new = User::new(name)?;
                let mut user = self.by_name.get(new.name()).map_or(new, |old| User::clone(old));
                user.apply(rules, Unknown::Refuse)?;
                next.insert(user);
            }
            Change::DelUser(names) => {
                for name in names.iter().filter_map(|name| str::from_utf8(name).ok()) {
                    match name {
                        DEFAULT_USER => return Err(ChangeError::DeletesDefault),
                        NODE_USER => return Err(ChangeError::Reserved),
                        _ => next.by_name.remove(name),
                    };
                }
            }
            Change::Import(users) if users.iter().any(|user| user.name() == NODE_USER) => {
                return Err(ChangeError::Reserved);
            }
            Change::Import(users) => users.iter().for_each(|user| next.insert(user.clone())),
        }
        let limit = |what, max, count| match count > max {
            true => Err(ChangeError::Limit { what, max, count }),
            false => Ok(()),
        };
        limit("users", USERS_MAX, next.by_name.len())?;
        limit("bytes of rules", ENCODED_BYTES_MAX, next.encode().len())?;
        Ok(next)
    }

    /// An ACL file with all users, and the hashes of their passwords.
    pub fn to_file(&self) -> String {
        self.iter().map(|user| user.to_line() + "\n").collect()
    }

    /// The text that is stored. It holds secrets.
    pub fn encode(&self) -> String {
        let Self { version, next_id, secret, .. } = self;
        let lines = self.iter().map(|user| format!("{} {}\n", user.id.0, user.to_line()));
        format!(
            "{FORMAT}{version} {next_id} {}\n{}",
            hex::encode(secret),
            lines.collect::<String>()
        )
    }

    /// The inverse of [`Users::encode`].
    ///
    /// # Errors
    ///
    /// If the bytes are damaged, or in a later format.
    pub fn decode(bytes: &[u8]) -> Result<Self, FileError> {
        let error = |line, problem: &str| FileError { line, problem: problem.to_owned() };
        let text = str::from_utf8(bytes).ok().filter(|text| text.ends_with('\n'));
        let mut lines = text.ok_or_else(|| error(1, "this is not complete text"))?.lines();
        let mut users = lines.next().and_then(Self::decode_head).ok_or_else(|| {
            error(1, "these are not users in a format that this version of Coracle knows")
        })?;
        for (line, text) in (2..).zip(lines) {
            let (id, rest) = text.split_once(' ').unwrap_or_default();
            let mut user = parse_line(rest).map_err(|problem| error(line, &problem))?;
            user.id = id.parse().map_or(UserId::NOBODY, UserId);
            let fits = match user.name() {
                DEFAULT_USER => user.id == UserId::DEFAULT,
                _ => user.id > UserId::NODE && user.id.0 < users.next_id,
            };
            if !fits
                || users.find_id(user.id).is_some()
                || users.by_name.insert(user.name().to_owned(), Arc::new(user)).is_some()
            {
                return Err(error(line, "the id is wrong, or the user is there twice"));
            }
        }
        match users.by_name.contains_key(DEFAULT_USER) {
            true => Ok(users),
            false => Err(error(1, "the user 'default' is missing")),
        }
    }

    fn decode_head(line: &str) -> Option<Self> {
        let mut words = line.strip_prefix(FORMAT)?.split(' ');
        Some(Self {
            version: words.next()?.parse().ok()?,
            next_id: words.next()?.parse().ok().filter(|&id| id > UserId::NODE.0)?,
            secret: from_hex(words.next()?.as_bytes())?,
            by_name: BTreeMap::new(),
        })
    }

    /// A user keeps the id of the one that it replaces.
    fn insert(&mut self, mut user: User) {
        user.id = self.by_name.get(user.name()).map_or(UserId(self.next_id), |old| old.id);
        self.next_id = self.next_id.max(user.id.0.saturating_add(1));
        self.by_name.insert(user.name().to_owned(), Arc::new(user));
    }
}

impl fmt::Debug for Users {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Users(version {}, {:?})", self.version, self.by_name.keys())
    }
}

impl fmt::Debug for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SetUser { name, .. } => write!(f, "SetUser({})", name.escape_ascii()),
            Self::DelUser(names) => write!(f, "DelUser({} names)", names.len()),
            Self::Import(users) => write!(f, "Import({users:?})"),
        }
    }
}
