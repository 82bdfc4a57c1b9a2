//! Which certificates of the other side are accepted.
//!
//! Mostly those that a trusted authority has signed. `openssl req -x509` marks a self-signed
//! certificate as an authority, which the library refuses for a server or a client; here it is
//! accepted if it is itself among the trusted ones. A pinned certificate is the only one accepted.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use crate::files::{Authorities, parse, validity};
use crate::provider::provider;

/// Checks the certificates of servers.
#[derive(Debug)]
pub(crate) struct ServerTrust {
    authorities: Authorities,
    algorithms: WebPkiSupportedAlgorithms,
}

/// Checks those of clients: as `signed` does, or as self-signed.
#[derive(Debug)]
pub(crate) struct ClientTrust {
    pub(crate) authorities: Authorities,
    pub(crate) signed: Arc<dyn ClientCertVerifier>,
}

impl ServerTrust {
    pub(crate) fn new(authorities: &Authorities) -> Arc<Self> {
        let algorithms = provider().signature_verification_algorithms;
        Arc::new(Self { authorities: authorities.clone(), algorithms })
    }
}

impl ServerCertVerifier for ServerTrust {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Authorities { roots, is_pin, .. } = &self.authorities;
        if *is_pin {
            let is_pinned = self.authorities.has(own).then(ServerCertVerified::assertion);
            return is_pinned.ok_or(CertificateError::ApplicationVerificationFailure.into());
        }
        let parsed = ParsedCertificate::try_from(own)?;
        if !is_trusted_itself(&self.authorities, own, now)? {
            let all = self.algorithms.all;
            verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, all)?;
        }
        verify_server_name(&parsed, name).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if !self.authorities.is_pin {
            return verify_tls12_signature(message, certificate, signed, &self.algorithms);
        }
        // The library reads no certificate of X.509 version 1, which older recipes make.
        let parsed = parse(certificate).ok_or(CertificateError::BadEncoding)?;
        let key = &parsed.public_key().subject_public_key.data;
        let of_scheme = self.algorithms.mapping.iter().filter(|it| it.0 == signed.scheme);
        let is_valid = of_scheme
            .flat_map(|(_, algorithms)| *algorithms)
            .any(|it| it.verify_signature(key, message, signed.signature()).is_ok());
        is_valid
            .then(HandshakeSignatureValid::assertion)
            .ok_or(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if !self.authorities.is_pin {
            return verify_tls13_signature(message, certificate, signed, &self.algorithms);
        }
        let parsed = parse(certificate).ok_or(CertificateError::BadEncoding)?;
        let key = SubjectPublicKeyInfoDer::from(parsed.public_key().raw);
        rustls::crypto::verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl ClientCertVerifier for ClientTrust {
    fn client_auth_mandatory(&self) -> bool {
        self.signed.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.signed.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        match is_trusted_itself(&self.authorities, own, now)? {
            true => Ok(ClientCertVerified::assertion()),
            false => self.signed.verify_client_cert(own, intermediates, now),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signed.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signed.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.signed.supported_verify_schemes()
    }
}

/// Whether it is a self-signed authority among the trusted ones. Then it must be valid `now`.
fn is_trusted_itself(
    authorities: &Authorities,
    own: &CertificateDer<'_>,
    now: UnixTime,
) -> Result<bool, CertificateError> {
    let parsed = authorities.has(own).then(|| parse(own)).flatten();
    let Some(parsed) = parsed.filter(|it| it.is_ca() && it.issuer() == it.subject()) else {
        return Ok(false);
    };
    match validity(&parsed) {
        [not_before, _] if now < not_before => {
            Err(CertificateError::NotValidYetContext { time: now, not_before })
        }
        [_, not_after] if now > not_after => {
            Err(CertificateError::ExpiredContext { time: now, not_after })
        }
        _ => Ok(true),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
    use rustls::server::WebPkiClientVerifier;

    use super::*;

    /// As `openssl req -x509` makes it. It is valid from 1975 to 4096.
    fn self_signed() -> CertificateDer<'static> {
        let mut params = CertificateParams::new(["db".to_owned()]).expect("a name");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.self_signed(&KeyPair::generate().expect("a key")).expect("it is signed").into()
    }

    #[test]
    fn a_self_signed_certificate_is_accepted_if_it_is_trusted_and_valid() {
        let (own, other) = (self_signed(), self_signed());
        let authorities = Authorities::of(vec![own.clone()]);
        let signed =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&authorities.roots), provider());
        let server = ServerTrust::new(&authorities);
        let client = ClientTrust { authorities, signed: signed.build().expect("it has a root") };
        let cases = [
            (&own, "db", 2030, [true, true]),
            (&own, "www", 2030, [false, true]),
            (&own, "db", 1971, [false, false]),
            (&own, "db", 5000, [false, false]),
            (&other, "db", 2030, [false, false]),
        ];
        for (certificate, name, year, want) in cases {
            let now = UnixTime::since_unix_epoch(Duration::from_hours((year - 1970) * 8766));
            let host = ServerName::try_from(name).expect("a name");
            let as_server = server.verify_server_cert(certificate, &[], &host, &[], now).is_ok();
            let as_client = client.verify_client_cert(certificate, &[], now).is_ok();
            assert_eq!([as_server, as_client], want, "{name} in {year}");
        }
    }
}
