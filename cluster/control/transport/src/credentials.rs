//! A node's private key and its current certificate.

use crate::authority::{
    BACKDATED_SECONDS, CA_FILE, Certificate, Identity, NODE_VALIDITY_SECONDS, PublicKey, parse, read, rename, write,
};
use crate::error::{Error, invalid};
use crate::trust::TrustPolicy;
use cluster_base::rpc::{from_json, to_json};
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
/// Holds a new key until its certificate is saved.
const NEW_KEY_FILE: &str = "node-key-next.pem";
/// The node's certificate, then that of its CA. Versions before feature level 3 wrote only the first.
const CERTIFICATE_FILE: &str = "node.pem";
const POLICY_FILE: &str = "trust.json";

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
    current: Arc<RwLock<Current>>,
}

#[derive(Clone)]
struct Current {
    key: NodeKey,
    policy: TrustPolicy,
    certificate: Certificate,
    identity: Identity,
    signer: Arc<CertifiedKey>,
}

impl Current {
    fn new(key: NodeKey, certificate: Certificate) -> Result<Current, Error> {
        // The chain includes the CA because a joining node knows only its fingerprint.
        let chain = vec![parse(&certificate.node)?, parse(&certificate.ca)?];
        let identity = Identity::of(&chain[0])?;
        let der = PrivatePkcs8KeyDer::from(key.0.serialize_der()).into();
        let signer = CertifiedKey::from_der(chain, der, &crypto_provider()).map_err(invalid)?;
        let policy = TrustPolicy { current: certificate.ca.clone(), ..TrustPolicy::default() };
        Ok(Current { key, policy, certificate, identity, signer: Arc::new(signer) })
    }
}

impl Credentials {
    pub fn new(key: NodeKey, certificate: Certificate) -> Result<Credentials, Error> {
        Ok(Credentials { current: Arc::new(RwLock::new(Current::new(key, certificate)?)) })
    }

    /// An independent copy that trusts the CAs of `policy`.
    pub fn with_policy(&self, policy: TrustPolicy) -> Result<Credentials, Error> {
        policy.fingerprints()?;
        Ok(Credentials { current: Arc::new(RwLock::new(Current { policy, ..self.current().clone() })) })
    }

    /// `None` if the node has no certificate yet.
    pub fn load(dir: &Path) -> Result<Option<Credentials>, Error> {
        let Some(mut node) = read(dir, CERTIFICATE_FILE)? else { return Ok(None) };
        let required =
            |name: &str| read(dir, name)?.ok_or_else(|| invalid(format!("{} is missing", dir.join(name).display())));
        let second = node.match_indices("-----BEGIN").nth(1).map(|(start, _)| start);
        let ca = second.map_or_else(|| required(CA_FILE), |start| Ok(node.split_off(start)))?;
        let certificate = Certificate { node, ca };
        let with_key = |name: &str| Credentials::new(NodeKey::from_pem(&required(name)?)?, certificate.clone());
        // Completes a save that was interrupted after the certificate.
        if with_key(NEW_KEY_FILE).is_ok() {
            rename(dir, NEW_KEY_FILE, KEY_FILE)?;
        }
        let credentials = with_key(KEY_FILE)?;
        let Some(policy) = read(dir, POLICY_FILE)? else { return Ok(Some(credentials)) };
        let policy = from_json(policy.as_bytes()).map_err(|_| invalid(format!("{POLICY_FILE} is damaged")))?;
        credentials.with_policy(policy).map(Some)
    }

    pub fn save(&self, dir: &Path) -> Result<(), Error> {
        let Current { key, policy, certificate, .. } = self.current().clone();
        write(dir, NEW_KEY_FILE, &key.0.serialize_pem())?;
        write(dir, CA_FILE, &policy.bundle())?;
        if policy.version > 0 {
            write(dir, POLICY_FILE, &String::from_utf8_lossy(&to_json(&policy)))?;
        }
        write(dir, CERTIFICATE_FILE, &(certificate.node + &certificate.ca))?;
        rename(dir, NEW_KEY_FILE, KEY_FILE)
    }

    pub fn identity(&self) -> Identity {
        self.current().identity.clone()
    }

    pub fn key(&self) -> NodeKey {
        self.current().key.clone()
    }

    pub fn policy(&self) -> TrustPolicy {
        self.current().policy.clone()
    }

    /// Whether the certificate is valid already, and at most two thirds of its validity have passed.
    pub(crate) fn is_timely(&self) -> bool {
        let issued = self.current().identity.issued;
        (issued.saturating_sub(BACKDATED_SECONDS)..=issued + NODE_VALIDITY_SECONDS * 2 / 3)
            .contains(&UnixTime::now().as_secs())
    }

    /// Whether the certificate is old or not valid yet, a rotation is due, or it does not name all of `hosts`.
    pub fn needs_renewal(&self, hosts: &[String]) -> bool {
        let is_timely = self.is_timely();
        let current = self.current();
        let Ok(certificate) = webpki::EndEntityCert::try_from(&current.signer.cert[0]) else { return true };
        let named = |host: &String| {
            ServerName::try_from(host.as_str())
                .is_ok_and(|name| certificate.verify_is_valid_for_subject_name(&name).is_ok())
        };
        !is_timely
            || current.identity.issued < current.policy.renew_before
            || current.certificate.ca != current.policy.current
            || !hosts.iter().all(named)
    }

    /// Makes all clones present the certificate of `new` on new connections.
    pub(crate) fn replace(&self, new: &Credentials) {
        let new = new.current().clone();
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = new;
    }

    /// TLS for client protocols: no client certificate, and ALPN is left to the caller.
    pub fn server_config(&self) -> rustls::ServerConfig {
        rustls::ServerConfig::builder_with_provider(crypto_provider())
            .with_safe_default_protocol_versions()
            .expect("ring supports the default TLS versions")
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(self.clone()))
    }

    pub(crate) fn chain(&self) -> Vec<CertificateDer<'static>> {
        self.current().signer.cert.clone()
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
