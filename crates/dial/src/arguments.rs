//! Keeps the secrets of a command line out of `ps`, which shows it to all users of the machine.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt as _;

use procfs::process::Process;

/// The flags whose values are secrets. A service renames `PSYNC` to keep it from strangers.
const FLAGS: [&str; 3] = ["--requirepass", "--pass", "--psync-command"];
/// The words of commands and settings behind which passwords follow.
const WORDS: [&str; 6] = ["auth", "auth2", "setuser", "requirepass", "masterauth", "primaryauth"];

/// The command line of this process. Afterwards `ps` and `std::env::args` show stars in place of
/// its secrets, so only the first call has them.
pub fn take_arguments() -> Vec<OsString> {
    let words: Vec<_> = std::env::args_os().collect();
    let typed: Vec<_> = words.iter().skip(1).map(|it| it.as_encoded_bytes().to_vec()).collect();
    let hidden = hide(&typed);
    if hidden != typed
        && let Err(error) = overwrite(&typed.join(&0), &hidden.join(&0))
    {
        // A closed stderr changes nothing.
        let _ = writeln!(
            io::stderr(),
            "warning: other users of this machine can see the password on this command line, \
             which cannot be overwritten ({error}); use --requirepass-file"
        );
    }
    words
}

/// Whether a command, or a part of one, names something that takes a password.
pub fn names_password(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    let mut words = text.split(|it: char| !it.is_ascii_alphanumeric());
    words.any(|word| WORDS.contains(&word)) || text.contains("kv.users")
}

/// The arguments with stars for the bytes of secrets. It goes by their form alone, so that it can
/// come before all else.
fn hide(words: &[Vec<u8>]) -> Vec<Vec<u8>> {
    let sends_commands = words.first().is_some_and(|it| it == b"cli" || it == b"ctl");
    let (mut is_value, mut is_rest, mut hidden) = (false, false, words.to_vec());
    for word in &mut hidden {
        if std::mem::take(&mut is_value) || is_rest {
            word.fill(b'*');
        } else if let Some(end) = end_of_flag(word) {
            is_value = end == word.len();
            word[end..].fill(b'*');
        } else if let Some(login) = login(word) {
            word[login].fill(b'*');
        } else if sends_commands && !word.starts_with(b"-") {
            is_rest = names_password(&String::from_utf8_lossy(word));
            // A whole command in quotes.
            if is_rest && word.contains(&b' ') {
                word.fill(b'*');
            }
        }
    }
    hidden
}

/// Where the value begins, if the word begins with a flag that takes a secret.
fn end_of_flag(word: &[u8]) -> Option<usize> {
    let name = word.split(|&byte| byte == b'=').next()?;
    if FLAGS.iter().any(|flag| flag.as_bytes() == name) {
        return Some(word.len().min(name.len() + 1));
    }
    // `-a` may follow those short flags of `coracle cli` that take no value.
    let others = word.strip_prefix(b"-")?.iter().take_while(|it| b"ce246".contains(it)).count();
    (word.get(1 + others) == Some(&b'a')).then_some(others + 2)
}

/// The place of the user and the password in a URL. One word alone is a password.
fn login(word: &[u8]) -> Option<std::ops::Range<usize>> {
    let start = word.windows(3).position(|it| it == b"://")? + 3;
    Some(start..word.iter().rposition(|&byte| byte == b'@').filter(|&end| end > start)?)
}

/// Replaces the last arguments in the memory from which the kernel reads them for `ps`. A process
/// may write its own memory as a file, which takes no unsafe code.
fn overwrite(old: &[u8], new: &[u8]) -> io::Result<()> {
    let elsewhere = || io::Error::other("the kernel does not tell where it is");
    let stat = Process::myself().and_then(|it| it.stat()).map_err(io::Error::other)?;
    let start = stat.arg_end.and_then(|end| end.checked_sub(old.len() as u64 + 1));
    let start = start.ok_or_else(elsewhere)?;
    let memory = File::options().read(true).write(true).open("/proc/self/mem")?;
    let mut found = vec![0; old.len()];
    memory.read_exact_at(&mut found, start)?;
    if found == old { memory.write_all_at(new, start) } else { Err(elsewhere()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_become_stars_and_all_else_stays() {
        // `§` is one byte of a secret.
        let lines = [
            "node --requirepass §§ --port 1",
            "--requirepass=§ --requirepass-file auth --data-dir d",
            "cli -a § -ca § -a§§ -2ea§ --pass § --pass=§ -ha -p 1 GET a",
            "cli -u redis://§§§@a:1,b:2 --requirepass-file f GET redis://a",
            "import --from=rediss://§@a --psync-command § --follow",
            "cli -n 1 auth § §§",
            "cli HELLO 3 AUTH § §",
            "cli ACL SETUSER § § §",
            "cli KV.USERS § §",
            "ctl config set timeout 1 requirepass §",
            "node --cluster auth --id 1",
        ];
        let words = |line: String| Vec::from_iter(line.split(' ').map(|it| it.as_bytes().to_vec()));
        for line in lines {
            for byte in ["x", "@", "-"] {
                let hidden = hide(&words(line.replace('§', byte)));
                assert_eq!(hidden, words(line.replace('§', "*")), "{line}");
            }
        }
        assert_eq!(hide(&[b"cli".into(), b"AUTH x".into()])[1], b"******");
    }
}
