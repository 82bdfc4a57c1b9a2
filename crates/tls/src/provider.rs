//! The cryptography that all connections use.

use std::sync::{Arc, LazyLock};

use rustls::crypto::CryptoProvider;
use rustls::crypto::ring::{cipher_suite, kx_group};

/// The algorithms, with the cipher suites in order of preference.
pub(crate) fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
        let cipher_suites = vec![
            cipher_suite::TLS13_AES_128_GCM_SHA256,
            cipher_suite::TLS13_AES_256_GCM_SHA384,
            cipher_suite::TLS13_CHACHA20_POLY1305_SHA256,
            // TLS 1.2 cannot change its keys, so a connection with AES-GCM must end after 2^24
            // records. ChaCha20 has no such limit.
            cipher_suite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
            cipher_suite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
            cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
            cipher_suite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
            cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
            cipher_suite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
        ];
        let kx_groups = vec![kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1];
        #[allow(deprecated, reason = "no post-quantum algorithms, but those need AWS-LC")]
        let all = rustls::crypto::ring::default_provider();
        Arc::new(CryptoProvider { cipher_suites, kx_groups, ..all })
    });
    Arc::clone(&PROVIDER)
}

/// The same without a key exchange on P-384. A server of the library picks the strongest that a
/// client offers, and this one takes ten times as long, and for most clients another round trip.
pub(crate) fn server_provider() -> Arc<CryptoProvider> {
    let kx_groups = vec![kx_group::X25519, kx_group::SECP256R1];
    Arc::new(CryptoProvider { kx_groups, ..CryptoProvider::clone(&provider()) })
}
