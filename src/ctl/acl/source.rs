//! Finds the users in what people have: an ACL file, a `redis.conf`, or the output of `ACL LIST` as
//! `redis-cli` shows it.

use coracle_acl::{AclFile, FileError, PasswordHash, parse_file};

use crate::cli::words::split;

/// A file with one of these is a `redis.conf`. In any other, a line without `user` is a mistake.
const DIRECTIVES: &str = "aclfile appendonly bind daemonize databases dbfilename dir include \
    logfile loglevel maxmemory port protected-mode requirepass save timeout";

/// What protects a server beside the rules of its users, and is not imported.
#[derive(Debug, Default)]
pub(super) struct Guards {
    pub(super) has_password: bool,
    pub(super) renames_commands: bool,
}

/// Reads the users of a file. Its warnings also name what else decides on users in Redis.
pub(super) fn read(text: &str, is_conf: bool) -> Result<(AclFile, Guards), FileError> {
    let keyword = |line: &str| line.split_whitespace().next().unwrap_or_default().to_lowercase();
    let is_directive = |word: String| DIRECTIVES.split(' ').any(|known| known == word);
    let is_conf = is_conf || text.lines().map(keyword).any(is_directive);
    let (mut plain, mut notes, mut guards) = (String::new(), Vec::new(), Guards::default());
    for (number, line) in (1..).zip(text.lines().map(str::trim_ascii)) {
        let error = |problem| FileError { line: number, problem };
        if !is_conf {
            plain += &unlisted(line).map_err(error)?;
        } else if keyword(line) == "user" {
            plain += &unquoted(line).map_err(error)?;
        } else if keyword(line) == "rename-command" {
            guards.renames_commands = true;
        } else if let Some(note) = left_out(&keyword(line)) {
            notes.push(format!("line {number}: {note}"));
            if keyword(line) == "requirepass" {
                let is_empty = |words: Vec<Vec<u8>>| words[1..].concat().is_empty();
                guards.has_password = !split(line.as_bytes()).is_ok_and(is_empty);
            }
        }
        // Errors name the lines of the original.
        plain.push('\n');
    }
    let mut file = parse_file(&plain)?;
    file.warnings.extend(notes);
    Ok((file, guards))
}

/// Takes the number and the quotes off `1) "user …"`.
fn unlisted(line: &str) -> Result<String, String> {
    let is_number = |text: &str| text.parse::<u32>().is_ok();
    let item = line.split_once(") ").filter(|(number, _)| is_number(number));
    let item = item.map_or(line, |(_, item)| item);
    if !item.starts_with('"') {
        return Ok(item.to_owned());
    }
    text(split(item.as_bytes())?.join(&b' '))
}

/// In a `redis.conf` words may have quotes, and so passwords may have any bytes.
fn unquoted(line: &str) -> Result<String, String> {
    let words = split(line.as_bytes())?;
    let word = |(position, word): (usize, Vec<u8>)| match (position, &word[..]) {
        (0, _) => Ok("user".to_owned()),
        (2.., [b'>', password @ ..]) => Ok(format!("#{}", PasswordHash::of(password).to_hex())),
        (2.., [b'<', password @ ..]) => Ok(format!("!{}", PasswordHash::of(password).to_hex())),
        (2.., [b'(', ..]) => text(word),
        _ if word.iter().any(u8::is_ascii_whitespace) => {
            Err(format!("word {} has a space, which only passwords may have", position + 1))
        }
        _ => text(word),
    };
    Ok(words.into_iter().enumerate().map(word).collect::<Result<Vec<_>, _>>()?.join(" "))
}

fn text(bytes: Vec<u8>) -> Result<String, String> {
    let text = String::from_utf8(bytes).ok().filter(|text| !text.contains(['\r', '\n']));
    text.ok_or_else(|| "names and patterns must be UTF-8 on one line".to_owned())
}

fn left_out(directive: &str) -> Option<&'static str> {
    Some(match directive {
        "requirepass" => "`requirepass` is not imported; set it with ACL SETUSER default",
        "aclfile" | "include" => "the file that it names is not read; import that too",
        "acl-pubsub-default" => "it is ignored; a user without a rule for channels has none",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(text: &str) -> Vec<String> {
        read(text, false).expect(text).0.users.iter().map(|user| user.to_line()).collect()
    }

    #[test]
    fn all_forms_hold_the_same_users() {
        let hash = PasswordHash::of(b"two words").to_hex();
        let file = format!("user ann on #{hash} ~größe:* +get\nuser bob off\n");
        let forms = [
            format!("\r\n# Ours\r\n  user ann on #{hash} ~größe:* +get\r\nuser bob off"),
            format!(
                " 9) \"user ann on #{hash} ~gr\\xc3\\xb6\\xc3\\x9fe:* +get\"\n\
                 10) \"user bob off\"\n"
            ),
            "# It's ours\nport 1\nUSER ann on \">two words\" '~größe:*' +get\nuser bob off".into(),
        ];
        for form in forms {
            assert_eq!(lines(&form), lines(&file), "{form}");
        }
    }

    #[test]
    fn what_is_left_out_or_wrong_is_named_by_its_line_and_without_secrets() {
        let file = read("port 1\nrequirepass canary\nuser ann on", false).expect("valid").0;
        assert_eq!(file.warnings.len(), 1);
        assert!(file.warnings[0].starts_with("line 2: `requirepass` is not imported"));
        let cases = [
            ("user ann on\nusr bob >canary", "line 2: a line must begin with 'user'"),
            ("port 1\n\nuser ann \">canary", "line 3: unbalanced quotes"),
            ("port 1\nuser ann \"~a* +@all\" >canary", "line 2: word 3 has a space"),
            ("1) \"user ann\\nuser bob >canary\"", "line 1: names and patterns must be"),
        ];
        for (text, want) in cases {
            let error = read(text, false).expect_err(text).to_string();
            assert!(error.starts_with(want) && !error.contains("canary"), "{error}");
        }
    }
}
