//! A node's private key and its current certificate.

use crate::authority::{CA_FILE, Certificate, Identity, NODE_VALIDITY_SECONDS, PublicKey, parse, read, write};
use crate::error::{Error, invalid};
use rcgen::{KeyPair, PublicKeyData};
use ring::hmac;
use rustls::client::ResolvesClientCert;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use std::fmt;
use std::path::Path;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

const KEY_FILE: &str = "node-key.pem";
const CERTIFICATE_FILE: &str = "node.pem";

/// A node's private key. It never leaves the node.
#[derive(Clone)]
pub struct NodeKey(Arc<KeyPair>);

impl NodeKey {
    pub fn generate() -> Result<NodeKey, Error> {
        Ok(NodeKey(Arc::new(KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(invalid)?)))
    }

    /// Saves a new key at once, so that an interrupted join is repeated with the same key.
    pub fn load_or_generate(dir: &Path) -> Result<NodeKey, Error> {
        if let Some(pem) = read(dir, KEY_FILE)? {
            return NodeKey::from_pem(&pem);
        }
        let key = NodeKey::generate()?;
        write(dir, KEY_FILE, &key.0.serialize_pem())?;
        Ok(key)
    }

    fn from_pem(pem: &str) -> Result<NodeKey, Error> {
        Ok(NodeKey(Arc::new(KeyPair::from_pem(pem).map_err(invalid)?)))
    }

    pub fn public_key(&self) -> PublicKey {
        PublicKey(self.0.der_bytes().to_vec())
    }

    /// A secret for one purpose that is the same after a restart.
    pub(crate) fn derive(&self, purpose: &str) -> hmac::Tag {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, self.0.serialized_der()), purpose.as_bytes())
    }
}

/// Clones share the certificate, so that a renewal reaches every listener without a restart.
#[derive(Clone)]
pub struct Credentials {
    key: NodeKey,
    current: Arc<RwLock<Current>>,
}

struct Current {
    certificate: Certificate,
    identity: Identity,
    signer: Arc<CertifiedKey>,
}

impl Current {
    fn new(key: &NodeKey, certificate: Certificate) -> Result<Current, Error> {
        // The chain includes the CA because a joining node knows only its fingerprint.
        let chain = vec![parse(&certificate.node)?, parse(&certificate.ca)?];
        let identity = Identity::of(&chain[0])?;
        let key = PrivatePkcs8KeyDer::from(key.0.serialize_der()).into();
        let signer = CertifiedKey::from_der(chain, key, &crypto_provider()).map_err(invalid)?;
        Ok(Current { certificate, identity, signer: Arc::new(signer) })
    }
}

impl Credentials {
    pub fn new(key: NodeKey, certificate: Certificate) -> Result<Credentials, Error> {
        let current = Arc::new(RwLock::new(Current::new(&key, certificate)?));
        Ok(Credentials { key, current })
    }

    /// `None` if the node has no certificate yet.
    pub fn load(dir: &Path) -> Result<Option<Credentials>, Error> {
        let Some(node) = read(dir, CERTIFICATE_FILE)? else { return Ok(None) };
        let required =
            |name: &str| read(dir, name)?.ok_or_else(|| invalid(format!("{} is missing", dir.join(name).display())));
        let key = NodeKey::from_pem(&required(KEY_FILE)?)?;
        Credentials::new(key, Certificate { node, ca: required(CA_FILE)? }).map(Some)
    }

    pub fn save(&self, dir: &Path) -> Result<(), Error> {
        let certificate = self.current().certificate.clone();
        write(dir, KEY_FILE, &self.key.0.serialize_pem())?;
        write(dir, CA_FILE, &certificate.ca)?;
        // Last, because `load` takes it as the sign that all three exist.
        write(dir, CERTIFICATE_FILE, &certificate.node)
    }

    pub fn identity(&self) -> Identity {
        self.current().identity.clone()
    }

    pub fn key(&self) -> &NodeKey {
        &self.key
    }

    /// Whether two thirds of the validity have passed, or the certificate does not name all of `hosts`.
    pub fn needs_renewal(&self, hosts: &[String]) -> bool {
        let current = self.current();
        let Ok(certificate) = webpki::EndEntityCert::try_from(&current.signer.cert[0]) else { return true };
        let named = |host: &String| {
            ServerName::try_from(host.as_str())
                .is_ok_and(|name| certificate.verify_is_valid_for_subject_name(&name).is_ok())
        };
        UnixTime::now().as_secs() > current.identity.issued + NODE_VALIDITY_SECONDS * 2 / 3 || !hosts.iter().all(named)
    }

    /// Presents `certificate` on new connections.
    pub fn replace(&self, certificate: Certificate) -> Result<(), Error> {
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = Current::new(&self.key, certificate)?;
        Ok(())
    }

    /// TLS for client protocols: no client certificate, and ALPN is left to the caller.
    pub fn server_config(&self) -> rustls::ServerConfig {
        rustls::ServerConfig::builder_with_provider(crypto_provider())
            .with_safe_default_protocol_versions()
            .expect("ring supports the default TLS versions")
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(self.clone()))
    }

    pub(crate) fn ca(&self) -> CertificateDer<'static> {
        self.current().signer.cert[1].clone()
    }

    fn current(&self) -> RwLockReadGuard<'_, Current> {
        self.current.read().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Credentials").field(&self.identity()).finish()
    }
}

impl ResolvesServerCert for Credentials {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.current().signer.clone())
    }
}

impl ResolvesClientCert for Credentials {
    fn resolve(&self, _: &[&[u8]], _: &[rustls::SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.current().signer.clone())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// The cryptography of all TLS connections. It has no post-quantum key exchange.
#[allow(deprecated, reason = "ring is the only cryptography library in the build")]
pub fn crypto_provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
