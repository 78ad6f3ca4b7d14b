//! The cluster's certificate authority (CA) and the certificates that it signs.
//!
//! A node's identity is the subject alternative name `gamay://CLUSTER/NODE/ROLES/ISSUED`, with the time in Unix seconds.

use crate::error::{Error, invalid};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use cluster_base::secret_file;
use cluster_types::{NodeId, Roles};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    SanType,
};
use ring::rand::{SecureRandom, SystemRandom};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// The CA certificate, which clients need in order to trust the cluster.
pub const CA_FILE: &str = "ca.pem";
pub(crate) const AUTHORITY_FILE: &str = "ca-key.pem";
const DAY: u64 = 86_400;
/// A certificate is valid from this long before it was issued, to allow for clock skew.
pub(crate) const BACKDATED_SECONDS: u64 = DAY;
/// Apple's TLS clients refuse more than 825 days.
pub(crate) const NODE_VALIDITY_SECONDS: u64 = 730 * DAY;
const CA_VALIDITY_SECONDS: u64 = 20 * 365 * DAY;
const HOSTS_MAX: usize = 64;
const NODE_DOMAIN: &str = ".node.gamay.internal";
const SCHEME: &str = "gamay://";

/// What a node certificate states.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    pub cluster: String,
    pub node: NodeId,
    pub roles: Roles,
    pub(crate) issued: u64,
}

impl Identity {
    pub(crate) fn of(certificate: &CertificateDer<'_>) -> Result<Identity, Error> {
        let name = identity_name(certificate)?;
        let [cluster, node, roles, issued] = name.split('/').collect::<Vec<_>>()[..] else {
            return Err(invalid("not a node certificate"));
        };
        Ok(Identity {
            cluster: cluster.to_owned(),
            node: NodeId(node.parse().map_err(invalid)?),
            roles: roles.parse().map_err(invalid)?,
            issued: issued.parse().map_err(invalid)?,
        })
    }
}

/// An ECDSA P-256 public key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublicKey(pub(crate) Vec<u8>);

impl PublicKey {
    pub fn fingerprint(&self) -> String {
        fingerprint(&self.0)
    }
}

impl rcgen::PublicKeyData for PublicKey {
    fn der_bytes(&self) -> &[u8] {
        &self.0
    }

    fn algorithm(&self) -> &'static rcgen::SignatureAlgorithm {
        &rcgen::PKCS_ECDSA_P256_SHA256
    }
}

/// A node certificate and that of its CA, in PEM.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Certificate {
    pub(crate) node: String,
    pub(crate) ca: String,
}

/// The CA with its private key. Only controllers hold it.
#[derive(Clone)]
pub struct Authority {
    cluster: String,
    key: Arc<KeyPair>,
    certificate: String,
    fingerprint: String,
}

impl Authority {
    /// Creates the CA of a new cluster, whose id has 1 to 48 letters, digits or hyphens.
    pub fn generate(cluster: &str) -> Result<Authority, Error> {
        if !(1..=48).contains(&cluster.len()) || !cluster.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-') {
            return Err(invalid("a cluster id has 1 to 48 letters, digits or hyphens"));
        }
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(invalid)?;
        let certificate = ca_params(cluster)?.self_signed(&key).map_err(invalid)?;
        Authority::from_pem(&(key.serialize_pem() + &certificate.pem()))
    }

    /// The private key and the certificate, to hand to a new controller.
    pub fn to_pem(&self) -> String {
        self.key.serialize_pem() + &self.certificate
    }

    pub fn from_pem(pem: &str) -> Result<Authority, Error> {
        let start = pem.find("-----BEGIN CERTIFICATE").ok_or_else(|| invalid("the CA certificate is missing"))?;
        let (key, certificate) = pem.split_at(start);
        let der = parse(certificate)?;
        Ok(Authority {
            cluster: identity_name(&der)?,
            key: Arc::new(KeyPair::from_pem(key).map_err(invalid)?),
            // Certificates are compared as text, and a backup may have other line ends.
            certificate: certificate.trim().replace('\r', "") + "\n",
            fingerprint: fingerprint(&der),
        })
    }

    pub fn load(dir: &Path) -> Result<Option<Authority>, Error> {
        read(dir, AUTHORITY_FILE)?.map(|pem| Authority::from_pem(&pem)).transpose()
    }

    pub fn save(&self, dir: &Path) -> Result<(), Error> {
        write(dir, AUTHORITY_FILE, &self.to_pem())
    }

    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    /// In PEM.
    pub fn certificate(&self) -> &str {
        &self.certificate
    }

    pub fn fingerprint(&self) -> &str {
        &self.fingerprint
    }

    /// Signs a node certificate that also serves HTTPS for `hosts`: at most 64 IP addresses and host names.
    pub fn sign(&self, key: &PublicKey, node: NodeId, roles: Roles, hosts: &[String]) -> Result<Certificate, Error> {
        if hosts.len() > HOSTS_MAX {
            return Err(invalid(format!("a certificate names at most {HOSTS_MAX} hosts")));
        }
        for host in hosts {
            let reserved = host.to_ascii_lowercase().trim_end_matches('.').ends_with(NODE_DOMAIN);
            if reserved || ServerName::try_from(host.as_str()).is_err() {
                return Err(invalid(format!("`{host}` is not a usable host name or IP address")));
            }
        }
        let identity = format!("{}/{node}/{roles}/{}", self.cluster, UnixTime::now().as_secs());
        let names = hosts.iter().cloned().chain([server_name(node)]).collect();
        let mut params = params(format!("Gamay node {node}"), &identity, names, NODE_VALIDITY_SECONDS)?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        // Python verifies strictly and requires it.
        params.use_authority_key_identifier_extension = true;
        let issuer = Issuer::new(ca_params(&self.cluster)?, &*self.key);
        Ok(Certificate { node: params.signed_by(key, &issuer).map_err(invalid)?.pem(), ca: self.certificate.clone() })
    }
}

/// The issuer of node certificates is rebuilt from these, so the common name must never change.
fn ca_params(cluster: &str) -> Result<CertificateParams, Error> {
    let mut params = params(format!("Gamay CA {cluster}"), cluster, Vec::new(), CA_VALIDITY_SECONDS)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params)
}

fn params(common_name: String, identity: &str, hosts: Vec<String>, seconds: u64) -> Result<CertificateParams, Error> {
    let mut params = CertificateParams::new(hosts).map_err(invalid)?;
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.subject_alt_names.push(SanType::URI(format!("{SCHEME}{identity}").try_into().map_err(invalid)?));
    // The default derives from the key, and browsers refuse a renewed certificate with the same serial number.
    params.serial_number = Some(random::<16>().to_vec().into());
    let now = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(UnixTime::now().as_secs());
    params.not_before = now - Duration::from_secs(BACKDATED_SECONDS);
    params.not_after = now + Duration::from_secs(seconds);
    Ok(params)
}

fn identity_name(certificate: &CertificateDer<'_>) -> Result<String, Error> {
    let certificate = webpki::EndEntityCert::try_from(certificate).map_err(invalid)?;
    let name = certificate.valid_uri_names().find_map(|uri| uri.strip_prefix(SCHEME));
    name.map(str::to_owned).ok_or_else(|| invalid("the certificate names no cluster"))
}

/// The TLS name of a node, so that a call cannot reach another node that took over its address.
pub(crate) fn server_name(node: NodeId) -> String {
    format!("n{node}{NODE_DOMAIN}")
}

pub(crate) fn parse(pem: &str) -> Result<CertificateDer<'static>, Error> {
    CertificateDer::from_pem_slice(pem.as_bytes()).map_err(invalid)
}

pub(crate) fn fingerprint(bytes: &[u8]) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(ring::digest::digest(&ring::digest::SHA256, bytes))
}

pub(crate) fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).expect("the kernel provides random bytes");
    bytes
}

pub(crate) fn read(dir: &Path, name: &str) -> Result<Option<String>, Error> {
    let path = dir.join(name);
    match std::fs::read_to_string(&path) {
        Ok(contents) => Ok(Some(contents)),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(Error::File { path, source }),
    }
}

pub(crate) fn write(dir: &Path, name: &str, contents: &str) -> Result<(), Error> {
    secret_file::write(dir, name, contents).map_err(|source| Error::File { path: dir.join(name), source })
}

pub(crate) fn rename(dir: &Path, from: &str, to: &str) -> Result<(), Error> {
    let renamed = std::fs::rename(dir.join(from), dir.join(to)).and_then(|()| cluster_base::data_dir::sync_dir(dir));
    renamed.map_err(|source| Error::File { path: dir.join(to), source })
}
