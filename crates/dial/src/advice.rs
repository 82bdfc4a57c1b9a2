//! What a user can do about the errors with which a server refuses a client.

use crate::error_kind::ErrorKind;

/// The fix for an error reply about login, rights or TLS, given without its leading `-`.
pub fn advice(error: &str) -> Option<&'static str> {
    match ErrorKind::of(error) {
        kind if kind.needs_password() => Some(
            "give the right password with --requirepass-file, or CORACLE_REQUIREPASS, and its user \
             with --user; or both in a URL",
        ),
        ErrorKind::NoPermission => Some(
            "log in with --user as a user who may do this, or have an administrator grant it; \
             `ACL GETUSER NAME` shows a user's rights",
        ),
        ErrorKind::TlsRequired => {
            Some("name the cluster's CA with --cacert, or use --tls or rediss:// for a public CA")
        }
        _ => None,
    }
}

/// The fix for a failure of TLS, if flags are part of it. `cause` is that of the crate `tls`.
pub(crate) fn tls_advice(cause: &str) -> Option<&'static str> {
    const FIXES: [(&str, &str); 6] = [
        ("not itself among the trusted", "if it is self-signed, name its own file with --cacert"),
        (
            "not signed by a trusted authority",
            "name the file of the server's CA with --cacert; if you have, the server may lack an \
             intermediate certificate",
        ),
        (
            "not for the name",
            "connect by one of these names, name one with --sni, or give the server a certificate \
             with this one",
        ),
        ("neither a DNS name", "correct the host, or --sni"),
        ("requires a client certificate", "name one with --cert, and its key with --key"),
        (
            "does not answer with TLS",
            "turn TLS on there (tls.clients), or leave out rediss://, --tls, --cacert and their \
             variables",
        ),
    ];
    FIXES.iter().find(|(part, _)| cause.contains(part)).map(|(_, fix)| *fix)
}
