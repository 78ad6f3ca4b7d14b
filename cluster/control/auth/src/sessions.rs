//! Sessions of the console and of Flight SQL. They are kept in memory, so that logging in needs no quorum.

use crate::principal::Principal;
use crate::secret;
use std::collections::HashMap;
use std::time::{Duration, Instant};

pub(crate) const PREFIX: &str = "session_";
const IDLE_MAX: Duration = Duration::from_secs(12 * 3600);
const SESSIONS_MAX: usize = 10_000;

/// The owner and last use of each session, by the digest of its secret.
#[derive(Default)]
pub(crate) struct Sessions(HashMap<String, (Principal, Instant)>);

impl Sessions {
    pub(crate) fn open(&mut self, principal: Principal, now: Instant) -> String {
        if self.0.len() >= SESSIONS_MAX {
            self.evict();
        }
        let session = format!("{PREFIX}{}", secret::random());
        self.0.insert(secret::digest(&session), (principal, now));
        session
    }

    /// Ends the older half of the sessions of the user who has the most, so that one client cannot log out others.
    fn evict(&mut self) {
        let mut by_user: HashMap<u64, Vec<(Instant, String)>> = HashMap::new();
        for (digest, (principal, used)) in &self.0 {
            by_user.entry(principal.version()).or_default().push((*used, digest.clone()));
        }
        let mut most = by_user.into_values().max_by_key(Vec::len).unwrap_or_default();
        most.sort_unstable();
        for (_, digest) in &most[..most.len().div_ceil(2)] {
            self.0.remove(digest);
        }
    }

    pub(crate) fn resume(&mut self, session: &str, now: Instant) -> Option<Principal> {
        let (principal, used) = self.0.get_mut(&secret::digest(session)).filter(|(_, used)| now - *used < IDLE_MAX)?;
        *used = now;
        Some(principal.clone())
    }

    pub(crate) fn close(&mut self, session: &str) {
        self.0.remove(&secret::digest(session));
    }
}
