//! An operator's certificate for the client ports, read again when its files change.

use crate::credentials::{Credentials, crypto_provider};
use crate::error::{Error, invalid};
use cluster_types::sync::lock;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::{ClientHello, ParsedCertificate, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use std::io::Read;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

const FILE_BYTES_MAX: u64 = 1 << 20;

#[derive(Debug)]
pub struct OwnCertificate {
    chain: PathBuf,
    key: PathBuf,
    current: Mutex<Arc<CertifiedKey>>,
}

impl OwnCertificate {
    /// Both files are PEM, and the chain starts with the server's certificate.
    pub fn load(chain: &Path, key: &Path) -> Result<Arc<OwnCertificate>, Error> {
        let current = Mutex::new(read_pair(chain, key)?);
        Ok(Arc::new(OwnCertificate { chain: chain.to_owned(), key: key.to_owned(), current }))
    }

    /// Returns whether the certificate has changed. After an error, as between the writes of the two files, the old one
    /// stays in use. Blocks.
    pub fn reload(&self) -> Result<bool, Error> {
        let new = read_pair(&self.chain, &self.key)?;
        let old = std::mem::replace(&mut *lock(&self.current), new.clone());
        Ok(old.cert != new.cert)
    }

    /// Presents this certificate for the names that it has, and the node's for all others. Clients that trust the
    /// cluster's CA can therefore move one by one. A client that sends no name counts as having connected to `address`.
    pub fn server_config(self: &Arc<Self>, node: &Credentials, address: IpAddr) -> rustls::ServerConfig {
        let mut config = node.server_config();
        config.cert_resolver = Arc::new(ByName { own: self.clone(), node: node.clone(), address });
        config
    }
}

#[derive(Debug)]
struct ByName {
    own: Arc<OwnCertificate>,
    node: Credentials,
    address: IpAddr,
}

impl ResolvesServerCert for ByName {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let own = lock(&self.own.current).clone();
        let name = hello.server_name().map_or(Ok(self.address.into()), ServerName::try_from).ok()?;
        let certificate = ParsedCertificate::try_from(own.end_entity_cert().ok()?).ok()?;
        if rustls::client::verify_server_name(&certificate, &name).is_ok() {
            return Some(own);
        }
        ResolvesServerCert::resolve(&self.node, hello)
    }
}

fn read_pair(chain: &Path, key: &Path) -> Result<Arc<CertifiedKey>, Error> {
    let failed = |path: &Path, error: &dyn std::fmt::Display| invalid(format!("{}: {error}", path.display()));
    let read = |path: &Path| {
        let mut bytes = Vec::new();
        let read = std::fs::File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut bytes));
        read.map(|_| bytes).map_err(|error| failed(path, &error))
    };
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&read(chain)?).collect();
    let certificates = certificates.map_err(|error| failed(chain, &error))?;
    if certificates.is_empty() {
        return Err(failed(chain, &"it has no PEM certificate"));
    }
    let der = PrivateKeyDer::from_pem_slice(&read(key)?).map_err(|_| failed(key, &"it has no unencrypted PEM key"))?;
    let pair = CertifiedKey::from_der(certificates, der, &crypto_provider());
    pair.map(Arc::new).map_err(|error| failed(key, &format!("it does not fit the certificate: {error}")))
}
