//! Argon2id password hashes (19 MiB, 2 passes), verified a few at a time.

use crate::error::Error;
use crate::secret;
use argon2::Argon2;
use argon2::password_hash::phc::PasswordHash;
use argon2::password_hash::{PasswordHasher, PasswordVerifier};
use ring::hmac;
use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::sync::{Arc, PoisonError, RwLock};
use tokio::sync::Semaphore;

const PASSWORD_BYTES: RangeInclusive<usize> = 8..=1024;
const RUNNING_MAX: usize = 2;
pub(crate) const WAITING_MAX: usize = 256;
const CACHED_MAX: usize = 10_000;

pub(crate) fn hash(password: &str) -> Result<String, Error> {
    if !PASSWORD_BYTES.contains(&password.len()) {
        let (shortest, longest) = PASSWORD_BYTES.into_inner();
        return Err(Error::Invalid(format!("a password has {shortest} to {longest} bytes")));
    }
    let hash = Argon2::default().hash_password(password.as_bytes());
    Ok(hash.map_err(|error| Error::Invalid(format!("cannot hash the password: {error}")))?.to_string())
}

pub(crate) struct Verifier {
    /// Basic authentication sends the password with every request. This maps a hash to the MAC of its password.
    verified: RwLock<HashMap<String, hmac::Tag>>,
    key: hmac::Key,
    running: Arc<Semaphore>,
    waiting: Semaphore,
}

impl Verifier {
    pub(crate) fn new() -> Verifier {
        Verifier {
            verified: RwLock::default(),
            key: hmac::Key::new(hmac::HMAC_SHA256, secret::random().as_bytes()),
            running: Arc::new(Semaphore::new(RUNNING_MAX)),
            waiting: Semaphore::new(WAITING_MAX),
        }
    }

    /// Without a `stored` hash it takes just as long, so that timing does not reveal which users exist.
    pub(crate) async fn verify(&self, password: &str, stored: Option<&str>) -> Result<bool, Error> {
        if !PASSWORD_BYTES.contains(&password.len()) {
            return Ok(false);
        }
        if self.is_cached(password, stored) {
            return Ok(true);
        }
        let _waiting = self.waiting.try_acquire().map_err(|_| Error::Busy)?;
        let running = self.running.clone().acquire_owned().await.map_err(|_| Error::Busy)?;
        // A connection pool logs in many times at once.
        if self.is_cached(password, stored) {
            return Ok(true);
        }
        let (given, expected) = (password.to_owned(), stored.and_then(|stored| PasswordHash::new(stored).ok()));
        let check = move || match expected {
            Some(expected) => (Argon2::default().verify_password(given.as_bytes(), &expected).is_ok(), running),
            None => {
                let _ = std::hint::black_box(hash(&given));
                (false, running)
            }
        };
        let (correct, _running) = tokio::task::spawn_blocking(check).await.map_err(|_| Error::Busy)?;
        if let Some(stored) = stored.filter(|_| correct) {
            let mut verified = self.verified.write().unwrap_or_else(PoisonError::into_inner);
            if verified.len() >= CACHED_MAX {
                verified.clear();
            }
            verified.insert(stored.to_owned(), hmac::sign(&self.key, password.as_bytes()));
        }
        Ok(correct)
    }

    fn is_cached(&self, password: &str, stored: Option<&str>) -> bool {
        let verified = self.verified.read().unwrap_or_else(PoisonError::into_inner);
        let tag = stored.and_then(|stored| verified.get(stored));
        tag.is_some_and(|tag| hmac::verify(&self.key, password.as_bytes(), tag.as_ref()).is_ok())
    }
}
