//! Access keys from the environment, from the credentials file of the AWS CLI, or of a role.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::SystemTime;

use coracle_setup::fatal::Fatal;
use rusty_s3::Credentials;

use super::environment::Environment;
use super::role::Role;

/// The variables. In lower case they are the settings of a profile.
const NAMES: [&str; 3] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"];

const FIX: &str = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or name a file in \
                   AWS_SHARED_CREDENTIALS_FILE and its profile in AWS_PROFILE";

pub(super) enum Source {
    Variables([Option<String>; 3]),
    File { path: PathBuf, profile: String, last_good: Mutex<Option<Credentials>> },
    Role(Box<Role>),
}

impl Source {
    /// Keys that were given on purpose come before a role, which a platform may add by itself.
    pub(super) fn new(environment: Environment<'_>) -> Result<Self, Fatal> {
        let values = NAMES.map(|name| environment.text(name));
        if values[..2] != [None, None] {
            return Ok(Self::Variables(values));
        }
        let (named, profile) =
            (environment.path("AWS_SHARED_CREDENTIALS_FILE"), environment.text("AWS_PROFILE"));
        let usual = environment.path("HOME").map(|home| home.join(".aws/credentials"));
        let wants_file =
            named.is_some() || profile.is_some() || usual.as_deref().is_some_and(Path::exists);
        if !wants_file && let Some(role) = Role::new(environment)? {
            return Ok(Self::Role(Box::new(role)));
        }
        let profile = profile.unwrap_or_else(|| "default".into());
        let file = |path| Self::File { path, profile, last_good: Mutex::default() };
        Ok(named.or(usual).map_or(Self::Variables(values), file))
    }

    /// The file is read for every request, because temporary keys are replaced while backups run.
    pub(super) fn current(&self) -> Result<Credentials, Fatal> {
        let credentials = match self {
            Self::Role(role) => return role.keys_at(SystemTime::now()),
            Self::Variables(values) => checked(values.clone(), NAMES.map(str::to_owned)),
            Self::File { path, profile, last_good } => {
                let mut last_good = last_good.lock().expect("no panic while it is held");
                match read(path, profile) {
                    Ok(fresh) => Ok(last_good.insert(fresh).clone()),
                    // It may be empty or missing for the moment in which it is rewritten.
                    Err(cause) => last_good.clone().ok_or(format!("{}: {cause}", path.display())),
                }
            }
        };
        credentials.map_err(|cause| Fatal::usage("no credentials for S3", cause, FIX))
    }
}

fn read(path: &Path, profile: &str) -> Result<Credentials, String> {
    let text = coracle_text::read_file(path).map_err(|error| error.to_string())?;
    let mut settings = section(&text, profile)?;
    let names = NAMES.map(str::to_ascii_lowercase);
    let values = names.each_ref().map(|name| settings.remove(name).filter(|it| !it.is_empty()));
    checked(values, names).map_err(|cause| format!("in the profile [{profile}], {cause}"))
}

/// The settings of one profile. Errors quote no line, since any may hold a secret.
fn section(text: &str, profile: &str) -> Result<HashMap<String, String>, String> {
    let (mut settings, mut is_inside, mut is_found) = (HashMap::new(), false, false);
    for (number, line) in (1..).zip(text.replace("\r\n", "\n").split(['\n', '\r'])) {
        // Files that were joined have byte-order marks in the middle.
        let line = without_comment(line.trim_start_matches('\u{feff}')).trim();
        if let Some(header) = line.strip_prefix('[') {
            let name = header.strip_suffix(']').ok_or(format!("line {number} lacks a `]`"))?.trim();
            is_inside = name.strip_prefix("profile ").unwrap_or(name).trim() == profile;
            is_found |= is_inside;
        } else if is_inside && !line.is_empty() {
            let (name, value) =
                line.split_once(['=', ':']).ok_or(format!("line {number} is no `name = value`"))?;
            let value = value.trim().trim_matches(['"', '\'']);
            settings.insert(name.trim().to_ascii_lowercase(), value.to_owned());
        }
    }
    if is_found { Ok(settings) } else { Err(format!("it has no profile [{profile}]")) }
}

/// Within a word, `#` and `;` may be part of a secret.
fn without_comment(line: &str) -> &str {
    let mut marks = line.match_indices(['#', ';']).map(|(at, _)| &line[..at]);
    marks.find(|before| before.is_empty() || before.ends_with(char::is_whitespace)).unwrap_or(line)
}

fn checked(values: [Option<String>; 3], names: [String; 3]) -> Result<Credentials, String> {
    match values {
        [Some(key), Some(secret), Some(token)] => {
            Ok(Credentials::new_with_token(key, secret, token))
        }
        [Some(key), Some(secret), None] => Ok(Credentials::new(key, secret)),
        [None, ..] => Err(format!("{} is not set", names[0])),
        [_, None, _] => Err(format!("{} is not set", names[1])),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const FILE: &str = "[default]\naws_access_key_id = id\naws_secret_access_key = a#b/c=\n\n\
                        [other]\naws_access_key_id=2\naws_secret_access_key=3\naws_session_token=4";

    fn source(home: &Path, variables: &[(&str, &str)]) -> Source {
        Source::new(Environment(&|name| match name {
            "HOME" => Some(home.into()),
            "AWS_EC2_METADATA_DISABLED" => Some("true".into()),
            _ => variables.iter().find(|it| it.0 == name).map(|it| it.1.into()),
        }))
        .unwrap()
    }

    fn shown(source: &Source) -> String {
        source.current().map_or_else(
            |error| error.cause,
            |it| format!("{} {} {}", it.key(), it.secret(), it.token().unwrap_or("-")),
        )
    }

    fn save(home: &Path, bytes: impl AsRef<[u8]>) {
        fs::create_dir_all(home.join(".aws")).unwrap();
        fs::write(home.join(".aws/credentials"), bytes).unwrap();
    }

    #[test]
    fn variables_come_before_the_file_and_that_before_a_role() {
        let home = tempfile::tempdir().unwrap();
        save(home.path(), FILE);
        let [key, secret, token] = NAMES;
        let cases: [(&[_], _); 8] = [
            (&[("AWS_CONTAINER_CREDENTIALS_FULL_URI", "no address")], "id a#b/c= -"),
            (&[(key, "")], "id a#b/c= -"),
            (&[("AWS_PROFILE", "other")], "2 3 4"),
            (&[("AWS_SHARED_CREDENTIALS_FILE", "~/.aws/credentials")], "id a#b/c= -"),
            (&[("AWS_SHARED_CREDENTIALS_FILE", "~/none")], "none: No such file"),
            (&[("AWS_PROFILE", "third")], "no profile [third]"),
            (&[(key, "k"), (secret, "s\r"), (token, "t"), ("AWS_PROFILE", "other")], "k s t"),
            (&[(key, "k")], "AWS_SECRET_ACCESS_KEY is not set"),
        ];
        for (variables, expected) in cases {
            let shown = shown(&source(home.path(), variables));
            assert!(shown.contains(expected), "{variables:?}: {shown}");
        }
    }

    #[test]
    fn files_are_read_as_people_save_them() {
        let home = tempfile::tempdir().unwrap();
        let utf16 = format!("\u{feff}{FILE}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        let typed = "; mine\n[ profile default ] # x\n\tAWS_ACCESS_KEY_ID: \"id\" ; y\n\
                     aws_secret_access_key\u{a0}= a#b/c=  \naws_session_token =\n";
        let texts = [FILE.replace('\n', "\r\n"), FILE.replace('\n', "\r"), typed.to_owned()];
        for bytes in texts.map(String::into_bytes).into_iter().chain([utf16]) {
            save(home.path(), &bytes);
            assert_eq!(shown(&source(home.path(), &[])), "id a#b/c= -", "{bytes:?}");
        }
    }

    #[test]
    fn mistakes_in_a_file_are_named_without_its_secrets() {
        let home = tempfile::tempdir().unwrap();
        let cases = [
            ("[default]\r\nhunter2", "line 2 is no `name = value`"),
            ("[default\n", "line 1 lacks a `]`"),
            ("aws_secret_access_key = hunter2", "no profile [default]"),
            ("[default]\nrole_arn = x", "[default], aws_access_key_id is not set"),
        ];
        for (text, expected) in cases {
            save(home.path(), text);
            let shown = shown(&source(home.path(), &[]));
            assert!(shown.contains(expected) && !shown.contains("hunter2"), "{shown}");
        }
    }

    #[test]
    fn a_rewritten_file_takes_effect() {
        let home = tempfile::tempdir().unwrap();
        let source = source(home.path(), &[]);
        let rotated = FILE.replace("= id", "= new");
        for (text, key) in [(FILE, "id"), ("", "id"), (&rotated, "new")] {
            save(home.path(), text);
            assert_eq!(source.current().unwrap().key(), key);
        }
    }
}
