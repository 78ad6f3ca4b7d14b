//! TLS 1.3 settings of connections between nodes.

use crate::authority::{fingerprint, parse};
use crate::credentials::{Credentials, crypto_provider};
use crate::error::{Error, invalid};
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::version::TLS13;
use rustls::{CertificateError, DigitallySignedStruct, RootCertStore, SignatureScheme};
use std::sync::Arc;

/// Names the version of the frame format.
const ALPN: &[u8] = b"gamay-node/1";

pub(crate) type ClientVerifier = Arc<dyn rustls::server::danger::ClientCertVerifier>;

/// With `admits_joiners`, a client may present no certificate. A foreign one is always refused.
pub(crate) fn client_verifier(credentials: &Credentials, admits_joiners: bool) -> Result<ClientVerifier, Error> {
    let mut roots = RootCertStore::empty();
    credentials.policy().authorities().try_for_each(|pem| roots.add(parse(pem)?).map_err(invalid))?;
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), crypto_provider());
    let verifier = if admits_joiners { verifier.allow_unauthenticated() } else { verifier };
    verifier.build().map_err(invalid)
}

pub(crate) fn server(credentials: &Credentials, admits_joiners: bool) -> Result<quinn::ServerConfig, Error> {
    let mut config = rustls::ServerConfig::builder_with_provider(crypto_provider())
        .with_protocol_versions(&[&TLS13])
        .map_err(invalid)?
        .with_client_cert_verifier(client_verifier(credentials, admits_joiners)?)
        .with_cert_resolver(Arc::new(credentials.clone()));
    config.alpn_protocols = vec![ALPN.to_vec()];
    // A resumed session would skip the expiry check.
    config.send_tls13_tickets = 0;
    Ok(quinn::ServerConfig::with_crypto(Arc::new(QuicServerConfig::try_from(config).map_err(invalid)?)))
}

pub(crate) fn client(
    ca_fingerprints: Vec<String>,
    credentials: Option<&Credentials>,
) -> Result<quinn::ClientConfig, Error> {
    // A server picks P-384 whenever it is offered. That costs several times as much, and the certificates are P-256.
    let mut provider = crypto_provider();
    Arc::make_mut(&mut provider).kx_groups.retain(|group| group.name() == rustls::NamedGroup::X25519);
    let verifier = PinnedCa { fingerprints: ca_fingerprints, algorithms: provider.signature_verification_algorithms };
    let builder = rustls::ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&TLS13])
        .map_err(invalid)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = match credentials {
        Some(credentials) => builder.with_client_cert_resolver(Arc::new(credentials.clone())),
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![ALPN.to_vec()];
    config.resumption = Resumption::disabled();
    Ok(quinn::ClientConfig::new(Arc::new(QuicClientConfig::try_from(config).map_err(invalid)?)))
}

/// Standard verification, with the trust anchor picked from the server's chain by its fingerprint.
#[derive(Debug)]
struct PinnedCa {
    fingerprints: Vec<String>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for PinnedCa {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let ca = chain
            .iter()
            .find(|ca| self.fingerprints.contains(&fingerprint(ca)))
            .ok_or(CertificateError::UnknownIssuer)?;
        let mut roots = RootCertStore::empty();
        roots.add(ca.clone())?;
        let certificate = ParsedCertificate::try_from(certificate)?;
        verify_server_cert_signed_by_trust_anchor(&certificate, &roots, &[], now, self.algorithms.all)?;
        verify_server_name(&certificate, name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
