//! Password files: written by editors and by `echo`, or mounted by a container platform.

use std::fs::File;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use rustix::fs::{StatVfsMountFlags, fstatvfs};

use crate::{Unusable, open, read, to_text, unreadable};

/// Reads a password: the first line of a file, whose permissions are checked.
///
/// # Errors
/// The file cannot be read, its first line is empty, or others have needless access to it.
pub fn read_secret(path: &Path) -> Result<Vec<u8>, Unusable> {
    let text = read_private(path)?;
    let line = text.split(is_line_end).next().unwrap_or_default();
    if line.is_empty() {
        return Err(Unusable::new("its first line is empty", "put the password there"));
    }
    Ok(line.to_vec())
}

/// Reads a secret from each line of a file that is not blank.
///
/// # Errors
/// The file cannot be read, or others have needless access to it.
pub fn read_secrets(path: &Path) -> Result<Vec<Vec<u8>>, Unusable> {
    let text = read_private(path)?;
    let lines = text.split(is_line_end).filter(|line| !line.trim_ascii().is_empty());
    Ok(lines.map(<[u8]>::to_vec).collect())
}

const fn is_line_end(byte: &u8) -> bool {
    matches!(byte, b'\n' | b'\r')
}

fn read_private(path: &Path) -> Result<Vec<u8>, Unusable> {
    let file = open(path)?;
    check_mode(&file, path)?;
    let text = read(&file, path)?;
    // A secret may be random bytes. Text with zero bytes would be a password that nobody can type.
    if str::from_utf8(&text).is_ok() {
        to_text(&text)?;
    }
    Ok(text)
}

/// Checks the file's permissions. A user who can change its mode must keep it private.
fn check_mode(file: &File, path: &Path) -> Result<(), Unusable> {
    let about = file.metadata().map_err(|error| unreadable(&error, path))?;
    let mode = about.permissions().mode() & 0o777;
    let user = rustix::process::geteuid();
    let is_ours = user.is_root() || about.uid() == user.as_raw();
    let mount = fstatvfs(file).map_or(StatVfsMountFlags::empty(), |about| about.f_flag);
    if is_private(mode, is_ours, mount.contains(StatVfsMountFlags::RDONLY)) {
        return Ok(());
    }
    let path = path.display();
    let fix = if is_ours {
        format!("chmod 600 {path}")
    } else {
        format!("have its owner, user {}, run chmod 640 {path}", about.uid())
    };
    Err(Unusable::new(format!("its mode is {mode:o}: others may read it"), fix))
}

/// Whether this mode is acceptable for a secret. Container platforms mount secrets read-only and
/// with modes of their choice, and administrators give a file to the group of a service: they have
/// decided who reads it, and the service could not change it.
const fn is_private(mode: u32, is_ours: bool, is_read_only: bool) -> bool {
    mode & 0o077 == 0 || is_read_only || (!is_ours && mode & 0o037 == 0)
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};

    use super::*;

    fn file(bytes: &[u8], mode: u32) -> (tempfile::TempDir, std::path::PathBuf) {
        let dir = tempfile::tempdir().expect("temp dir");
        let path = dir.path().join("password");
        fs::write(&path, bytes).expect("write");
        fs::set_permissions(&path, Permissions::from_mode(mode)).expect("chmod");
        (dir, path)
    }

    /// One password, as editors, shells and container platforms write it.
    #[test]
    fn the_first_line_counts_however_it_was_saved() {
        let saved: [&[u8]; 7] = [
            b"gr\xc3\xbcn 1",
            b"gr\xc3\xbcn 1\n",
            b"gr\xc3\xbcn 1\r\n",
            b"gr\xc3\xbcn 1\nold\n",
            b"\xef\xbb\xbfgr\xc3\xbcn 1\r\n",
            b"\xff\xfeg\0r\0\xfc\0n\0 \x001\0\r\0\n\0",
            b"\xfe\xff\0g\0r\0\xfc\0n\0 \x001",
        ];
        for bytes in saved {
            let (_dir, path) = file(bytes, 0o600);
            assert_eq!(read_secret(&path).as_deref(), Ok("grün 1".as_bytes()), "{bytes:02x?}");
        }
        // Random bytes are a password, too.
        let (_dir, path) = file(b"\xff\x00\x01\xfe\x00", 0o400);
        assert_eq!(read_secret(&path).as_deref(), Ok(&b"\xff\x00\x01\xfe\x00"[..]));
    }

    /// Container platforms mount a secret as a link to a file whose name changes.
    #[test]
    fn a_link_is_followed() {
        let (dir, path) = file(b"canary", 0o400);
        let link = dir.path().join("link");
        std::os::unix::fs::symlink(&path, &link).expect("link");
        assert_eq!(read_secret(&link).as_deref(), Ok(&b"canary"[..]));
    }

    #[test]
    fn what_is_no_password_is_explained() {
        let cases: [(&[u8], u32, &str, &str); 5] = [
            (b"canary", 0o644, "its mode is 644", "chmod 600"),
            (b"canary", 0o640, "its mode is 640", "chmod 600"),
            (b"", 0o600, "first line is empty", "put the password there"),
            (b"\r\ncanary\r\n", 0o600, "first line is empty", "put the password there"),
            (b"c\0a\0n\0a\0r\0y\0\n\0", 0o600, "byte 0x00 in line 1", "save it as UTF-8"),
        ];
        for (bytes, mode, cause, fix) in cases {
            let (_dir, path) = file(bytes, mode);
            let error = read_secret(&path).expect_err(cause);
            assert!(error.cause.contains(cause) && error.fix.contains(fix), "{error}");
            assert!(!error.to_string().contains("canary"), "{error}");
        }
    }

    /// A mode that nobody here can change is no reason to refuse.
    #[test]
    fn only_who_can_change_a_mode_has_to() {
        let (ours, theirs, read_only) = (true, false, true);
        assert!(is_private(0o600, ours, !read_only) && is_private(0o400, theirs, !read_only));
        assert!(!is_private(0o640, ours, !read_only) && is_private(0o440, theirs, !read_only));
        assert!(!is_private(0o444, ours, !read_only) && !is_private(0o444, theirs, !read_only));
        assert!(!is_private(0o660, theirs, !read_only), "the group could write it");
        assert!(is_private(0o644, ours, read_only) && is_private(0o444, theirs, read_only));
    }
}
