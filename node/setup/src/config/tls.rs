//! The settings of TLS, as flags and as the table `[tls]` of the file.

use std::path::PathBuf;

use clap::Args;
use serde::Deserialize;

use crate::security::{PeerTls, Requirement};

/// What one source says about TLS.
#[derive(Args, Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TlsTable {
    /// PEM file with the certificate of this node, and with intermediate certificates
    #[arg(id = "tls_cert_file", long = "tls-cert-file", env = "CORACLE_TLS_CERT_FILE")]
    #[arg(value_name = "FILE")]
    pub(super) cert_file: Option<PathBuf>,
    /// PEM file with its private key, not encrypted [default: the file of the certificate]
    #[arg(id = "tls_key_file", long = "tls-key-file", env = "CORACLE_TLS_KEY_FILE")]
    #[arg(value_name = "FILE")]
    pub(super) key_file: Option<PathBuf>,
    /// PEM file with the authorities that sign the certificates of nodes and clients
    #[arg(id = "tls_ca_file", long = "tls-ca-file", env = "CORACLE_TLS_CA_FILE")]
    #[arg(value_name = "FILE")]
    pub(super) ca_file: Option<PathBuf>,
    /// TLS on the ports for clients and on the admin port: off, optional or required
    /// [default: optional with a certificate, otherwise off]
    #[arg(id = "tls_clients", long = "tls-clients", env = "CORACLE_TLS_CLIENTS")]
    #[arg(value_name = "MODE")]
    pub(super) clients: Option<Requirement>,
    /// Whether clients with TLS must show a certificate: off, optional or required
    #[arg(id = "tls_client_certificates", long = "tls-client-certificates")]
    #[arg(env = "CORACLE_TLS_CLIENT_CERTIFICATES", value_name = "MODE")]
    pub(super) client_certificates: Option<Requirement>,
    /// Mutual TLS between nodes
    #[arg(id = "tls_peers", long = "tls-peers", env = "CORACLE_TLS_PEERS", value_name = "MODE")]
    pub(super) peers: Option<PeerTls>,
    /// PEM file with the authorities that sign the certificates of nodes [default: `tls.ca_file`]
    #[arg(id = "tls_peer_ca_file", long = "tls-peer-ca-file", env = "CORACLE_TLS_PEER_CA_FILE")]
    #[arg(value_name = "FILE")]
    pub(super) peer_ca_file: Option<PathBuf>,
    /// DNS name that the certificates of all nodes of this cluster have, and no others
    #[arg(id = "tls_peer_name", long = "tls-peer-name", env = "CORACLE_TLS_PEER_NAME")]
    #[arg(value_name = "NAME")]
    pub(super) peer_name: Option<String>,
}
