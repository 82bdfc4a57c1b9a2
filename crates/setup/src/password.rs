//! The client password, which is kept only as hashes, and the secrets by which nodes admit each
//! other.

use std::fmt;

use coracle_acl::PasswordHash;
use coracle_net::frame::{Challenge, Proof};
use hmac_sha256::{HMAC, Hash};

/// The hash of a password, and the key to prove it to other nodes. Neither a log line nor a core
/// dump shows the text.
#[derive(Clone)]
pub struct Password {
    /// Its own hash, then those of older passwords that are accepted in its place.
    hashes: Vec<PasswordHash>,
    peer_key: PeerKey,
}

/// The text of the password, which a starting node needs as a client of other nodes. It is dropped
/// as soon as the node has its place in the cluster.
#[derive(Clone)]
pub(crate) struct Login(pub(crate) Vec<u8>);

/// The HMAC key with which the nodes of a cluster authenticate each other. Without a password it is
/// not secret.
#[derive(Clone, Default)]
pub struct PeerKey([u8; 32]);

/// The secrets with which nodes admit each other. A node proves the first and accepts all, so that
/// the secret can be changed node by node.
#[derive(Clone)]
pub struct PeerSecrets {
    keys: Vec<PeerKey>,
    /// The secrets of `peer_secret_file`, which are also the passwords of the user `node`.
    logins: Vec<Login>,
    is_separate: bool,
}

impl PeerSecrets {
    /// The line of `peer_secret_file` that stands for the key of a cluster without any password.
    pub(crate) const NONE: &[u8] = b"none";

    /// Without `peer_secret_file`, the client password is the secret.
    pub(crate) fn of_password(password: Option<&Password>) -> Self {
        let key = password.map(Password::peer_key).cloned().unwrap_or_default();
        Self { keys: vec![key], logins: Vec::new(), is_separate: false }
    }

    /// The lines of `peer_secret_file`, of which there is at least one.
    pub(crate) fn of_lines(lines: Vec<Vec<u8>>, password: Option<&Password>) -> Self {
        let is_known_to_clients =
            |line: &Vec<u8>| line == Self::NONE || password.is_some_and(|it| it.matches(line));
        let key = |line: &Vec<u8>| match line.as_slice() {
            Self::NONE if password.is_none() => PeerKey::default(),
            secret => PeerKey::of(secret),
        };
        Self {
            keys: lines.iter().map(key).collect(),
            is_separate: !lines.iter().any(is_known_to_clients),
            logins: lines.into_iter().filter(|it| !is_known_to_clients(it)).map(Login).collect(),
        }
    }

    /// Answers a challenge with the first secret.
    pub fn prove(&self, challenge: &Challenge) -> Proof {
        self.keys[0].prove(challenge)
    }

    /// Whether a proof was made with one of the secrets.
    pub fn accepts(&self, proof: &Proof, challenge: &Challenge) -> bool {
        self.keys.iter().any(|key| key.accepts(proof, challenge))
    }

    /// Whether `text` is a password of the user `node`.
    pub fn admits(&self, text: &[u8]) -> bool {
        self.has_sha256(&Hash::hash(text))
    }

    /// Whether a password of the user `node` has this hash. The time taken says nothing about them.
    pub fn has_sha256(&self, hash: &[u8; 32]) -> bool {
        let hash = PasswordHash::from(*hash);
        self.logins.iter().fold(false, |found, login| found | (PasswordHash::of(&login.0) == hash))
    }

    /// Whether nodes admit each other only by secrets that are not the client password.
    pub const fn is_separate(&self) -> bool {
        self.is_separate
    }

    /// The passwords of the user `node`.
    pub(crate) fn logins(&self) -> &[Login] {
        &self.logins
    }
}

impl fmt::Debug for PeerSecrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PeerSecrets(hidden)")
    }
}

impl PeerKey {
    fn of(secret: &[u8]) -> Self {
        Self(Hash::hash(&[b"coracle peers ", secret].concat()))
    }

    /// Answers a challenge with its HMAC (RFC 2104).
    pub fn prove(&self, challenge: &Challenge) -> Proof {
        HMAC::mac(challenge, self.0)
    }

    /// Verifies in constant time that a proof was made with the same key.
    pub fn accepts(&self, proof: &Proof, challenge: &Challenge) -> bool {
        HMAC::verify(challenge, self.0, proof)
    }
}

impl Password {
    /// Keeps the hashes of `text`.
    pub fn new(text: &[u8]) -> Self {
        Self { hashes: vec![PasswordHash::of(text)], peer_key: PeerKey::of(text) }
    }

    /// The same password, but it also matches whatever `older` does.
    pub(crate) fn beside(mut self, older: &Self) -> Self {
        let own = self.hashes[0];
        self.hashes.extend(older.hashes.iter().filter(|&&hash| hash != own));
        self
    }

    /// The passwords of the user `default`, until users are stored.
    pub const fn hashes(&self) -> &[PasswordHash] {
        self.hashes.as_slice()
    }

    /// The key that nodes with this password have.
    pub const fn peer_key(&self) -> &PeerKey {
        &self.peer_key
    }

    /// Whether `candidate` is the password. The time taken depends on the candidate alone.
    pub fn matches(&self, candidate: &[u8]) -> bool {
        let hash = PasswordHash::of(candidate);
        self.hashes.iter().fold(false, |found, own| found | (*own == hash))
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(hidden)")
    }
}

impl From<std::ffi::OsString> for Login {
    fn from(text: std::ffi::OsString) -> Self {
        Self(text.into_encoded_bytes())
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Login(hidden)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Only the same bytes match, and the text shows nowhere.
    #[test]
    fn matches_only_itself_and_stays_hidden() {
        let password = Password::new(b"canary-7f3a");
        assert!(password.matches(b"canary-7f3a"));
        for wrong in [&b""[..], b"canary-7f3", b"canary-7f3a ", b"CANARY-7F3A"] {
            assert!(!password.matches(wrong), "{wrong:?}");
        }
        assert!(!format!("{password:?}").contains("canary"));
    }

    /// The same password proves itself in any process, for one challenge only.
    #[test]
    fn a_proof_needs_the_password() {
        let key = |text: &[u8]| Password::new(text).peer_key().clone();
        let proof = key(b"secret").prove(&[1; 16]);
        assert!(key(b"secret").accepts(&proof, &[1; 16]));
        assert!(!key(b"secret").accepts(&proof, &[2; 16]));
        assert!(!key(b"Secret").accepts(&proof, &[1; 16]));
        assert!(!PeerKey::default().accepts(&proof, &[1; 16]));
        assert_ne!(proof, key(b"Secret").prove(&[1; 16]));
    }

    /// Neighbouring steps of a rotation accept each other; the first and the last do not.
    #[test]
    fn secrets_change_in_three_steps() {
        for password in [Some(Password::new(b"old")), None] {
            let old = if password.is_some() { "old" } else { "none" };
            let of = |lines: &[&str]| {
                let lines = lines.iter().map(|line| line.as_bytes().to_vec()).collect();
                PeerSecrets::of_lines(lines, password.as_ref())
            };
            let first = PeerSecrets::of_password(password.as_ref());
            let steps = [first, of(&[old, "new"]), of(&["new", old]), of(&["new"])];
            let admits = |a: usize, b: usize| steps[a].accepts(&steps[b].prove(&[1; 16]), &[1; 16]);
            assert!((0..3).all(|step| admits(step, step + 1) && admits(step + 1, step)), "{old}");
            assert!(!admits(0, 3) && !admits(3, 0), "{old}");
            assert_eq!(steps.each_ref().map(PeerSecrets::is_separate), [false, false, false, true]);
            assert_eq!(steps.each_ref().map(|it| it.admits(b"new")), [false, true, true, true]);
            assert!(steps.iter().all(|it| !it.admits(old.as_bytes())), "clients are no nodes");
        }
    }

    /// Nodes of other versions know each other by these bytes.
    #[test]
    fn proofs_stay_as_they_are() {
        let proof = Password::new(b"secret").peer_key().prove(&[1; 16]);
        let hex = hex::encode(proof);
        assert_eq!(hex, "7624c22f48a56f4a8874268adcb111eefced8871a874a0d4a44208e7096719e4");
    }
}
