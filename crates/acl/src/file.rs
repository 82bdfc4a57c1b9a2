//! ACL files of Redis: one line `user NAME rule …` for each user.

use std::collections::BTreeMap;

use crate::error::{ChangeError, FileError};
use crate::user::{Unknown, User};
use crate::users::USERS_MAX;

/// The contents of an ACL file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AclFile {
    /// Its users, for [`Change::Import`](crate::Change::Import).
    pub users: Vec<User>,
    /// A sentence for each rule that names a command or category that neither Coracle nor Redis 7.2
    /// has. Such a rule has no effect.
    pub warnings: Vec<String>,
}

/// Reads an ACL file. Empty lines, and lines that begin with `#`, are skipped.
///
/// # Errors
///
/// The first line that is wrong.
pub fn parse_file(text: &str) -> Result<AclFile, FileError> {
    let mut file = AclFile { users: Vec::new(), warnings: Vec::new() };
    let mut lines_of_names = BTreeMap::new();
    for (line, text) in (1..).zip(text.lines().map(str::trim_ascii)) {
        if text.is_empty() || text.starts_with('#') {
            continue;
        }
        let error = |problem| FileError { line, problem };
        let user = parse_line(text).map_err(error)?;
        let name = user.name();
        if let Some(first) = lines_of_names.insert(name.to_owned(), line) {
            return Err(error(format!("the user '{name}' is defined in line {first} already")));
        }
        if file.users.len() == USERS_MAX {
            return Err(error(format!("a cluster may have {USERS_MAX} users")));
        }
        file.warnings.extend(user.commands.unknown().map(|subject| {
            format!("line {line}: there is no '{subject}' in Coracle, so its rule has no effect")
        }));
        file.users.push(user);
    }
    Ok(file)
}

/// The inverse of [`User::to_line`].
pub(crate) fn parse_line(line: &str) -> Result<User, String> {
    let mut words = line.split_ascii_whitespace();
    let (Some("user"), Some(name)) = (words.next(), words.next()) else {
        return Err("a line must begin with 'user' and a name".to_owned());
    };
    let mut user = User::new(name.as_bytes()).map_err(|error| error.to_string())?;
    user.apply(words, Unknown::Keep).map_err(|error| match error {
        ChangeError::Rule { rule, error } => format!("rule {rule} of the user '{name}': {error}"),
        other => other.to_string(),
    })?;
    Ok(user)
}
