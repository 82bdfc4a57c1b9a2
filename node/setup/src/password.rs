//! The password, kept only as digests: one to recognise it, and one with which nodes prove to each
//! other that they have it.

use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::hint::black_box;

use coracle_acl::PasswordHash;
use coracle_net::frame::{Challenge, Proof};
use hmac_sha256::{HMAC, Hash};

/// The digests of a password: 128 bits under keys drawn when the process started, and the key to
/// prove it to other nodes.
///
/// Comparison takes constant time, and neither a log line nor a core dump shows the text. Neither
/// digest leaves the process.
#[derive(Clone)]
pub struct Password {
    keys: [RandomState; 2],
    digest: [u64; 2],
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

impl PeerKey {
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
    /// Keeps the digest of `text`.
    pub fn new(text: &[u8]) -> Self {
        let keys = [RandomState::new(), RandomState::new()];
        let digest = digest(&keys, text);
        let peer_key = PeerKey(Hash::hash(&[b"coracle peers ", text].concat()));
        Self { keys, digest, hashes: vec![PasswordHash::of(text)], peer_key }
    }

    /// The passwords of the user `default`, until users are stored.
    pub fn hashes(&self) -> &[PasswordHash] {
        &self.hashes
    }

    /// The key that nodes with this password have.
    pub const fn peer_key(&self) -> &PeerKey {
        &self.peer_key
    }

    /// Whether `candidate` is the password. The time taken depends on the candidate alone.
    pub fn matches(&self, candidate: &[u8]) -> bool {
        let given = digest(&self.keys, candidate);
        let difference = (given[0] ^ self.digest[0]) | (given[1] ^ self.digest[1]);
        black_box(difference) == 0
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(hidden)")
    }
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Login(hidden)")
    }
}

fn digest(keys: &[RandomState; 2], text: &[u8]) -> [u64; 2] {
    [keys[0].hash_one(text), keys[1].hash_one(text)]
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

    /// Nodes of other versions know each other by these bytes.
    #[test]
    fn proofs_stay_as_they_are() {
        let proof = Password::new(b"secret").peer_key().prove(&[1; 16]);
        let hex: String = proof.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, "7624c22f48a56f4a8874268adcb111eefced8871a874a0d4a44208e7096719e4");
    }
}
