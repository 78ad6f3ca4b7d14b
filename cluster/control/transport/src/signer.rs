//! The CA keys of a controller: the one that signs, and the one that a rotation has prepared.

use crate::authority::{AUTHORITY_FILE, Authority, read, rename, write};
use crate::error::Error;
use cluster_types::sync::lock;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

const NEXT_FILE: &str = "ca-key-next.pem";

/// Clones share the keys.
#[derive(Clone)]
pub struct Signer {
    dir: PathBuf,
    keys: Arc<Mutex<Keys>>,
    /// Separate from `keys`, so that readers never wait for the disk.
    writing: Arc<Mutex<()>>,
}

struct Keys {
    current: Authority,
    next: Option<Authority>,
}

impl Signer {
    /// `None` on a node that is not a controller.
    pub fn load(dir: &Path) -> Result<Option<Signer>, Error> {
        let Some(current) = Authority::load(dir)? else { return Ok(None) };
        let next = read(dir, NEXT_FILE)?.map(|pem| Authority::from_pem(&pem)).transpose()?;
        Ok(Some(Signer {
            dir: dir.to_owned(),
            keys: Arc::new(Mutex::new(Keys { current, next })),
            writing: Arc::default(),
        }))
    }

    pub fn current(&self) -> Authority {
        lock(&self.keys).current.clone()
    }

    /// The key of a CA certificate.
    pub fn find(&self, certificate: &str) -> Option<Authority> {
        let keys = lock(&self.keys);
        keys.next.iter().chain([&keys.current]).find(|key| key.certificate() == certificate).cloned()
    }

    /// Saves a key that does not sign yet. Blocks.
    pub fn prepare(&self, next: Authority) -> Result<(), Error> {
        let _writing = lock(&self.writing);
        write(&self.dir, NEXT_FILE, &next.to_pem())?;
        lock(&self.keys).next = Some(next);
        Ok(())
    }

    /// Replaces the signing key by the prepared one, if that belongs to `certificate`. Blocks.
    pub(crate) fn activate(&self, certificate: &str) -> Result<(), Error> {
        let _writing = lock(&self.writing);
        let next = lock(&self.keys).next.clone();
        if let Some(current) = next.filter(|next| next.certificate() == certificate) {
            rename(&self.dir, NEXT_FILE, AUTHORITY_FILE)?;
            *lock(&self.keys) = Keys { current, next: None };
        }
        Ok(())
    }
}
