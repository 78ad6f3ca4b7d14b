//! What a broker has allowed a connector to read from this server. A split is written `UNIT@SECRET`.

use cluster_auth::{Delegation, digest, random_secret};
use cluster_leaf::protocol::{PartitionOffsets, PartitionRead};
use cluster_routing::observed::SegmentSet;
use cluster_sql::SqlError;
use cluster_types::sync::lock;
use cluster_types::{ErrorCode, SegmentOrdinal, TableIncarnation};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

const LIFETIME: Duration = Duration::from_secs(6 * 3600);
const BYTES_MAX: usize = 32 << 20;
/// Added to the encoded size of each ticket.
const OVERHEAD_BYTES: usize = 512;
const SEPARATOR: &str = "@ticket_";

#[derive(Serialize, Deserialize)]
pub(super) struct Ticket {
    /// Whose memory it counts as. Empty without login.
    pub owner: String,
    pub login: Option<Delegation>,
    pub table: TableIncarnation,
    pub segments: SegmentSet,
    /// With the segments that each must still have.
    pub tails: Vec<(PartitionRead, Vec<String>)>,
    pub min_offsets: PartitionOffsets,
    pub last_delete: Option<u64>,
    /// The route is for a whole hybrid table.
    pub is_hybrid: bool,
    /// Encoded. `None` unless the OFFLINE half of such a table has rows.
    pub boundary: Option<Vec<u8>>,
}

/// The part of a ticket that one scan reads.
pub(super) struct Splits {
    pub ticket: Arc<Ticket>,
    pub units: BTreeSet<SegmentOrdinal>,
}

pub(super) fn split_name(unit: SegmentOrdinal, secret: &str) -> String {
    format!("{}{SEPARATOR}{secret}", unit.0)
}

#[derive(Default)]
pub(crate) struct Tickets(Mutex<Store>);

#[derive(Default)]
struct Store {
    by_digest: HashMap<String, Entry>,
    bytes: usize,
}

struct Entry {
    ticket: Arc<Ticket>,
    bytes: usize,
    issued: Instant,
    used: Instant,
}

impl Tickets {
    /// Returns the ticket's secret.
    pub(super) fn issue(&self, ticket: Ticket, bytes: usize, now: Instant) -> String {
        let (secret, bytes) = (random_secret(), bytes + OVERHEAD_BYTES);
        let mut store = lock(&self.0);
        while store.bytes > 0 && store.bytes + bytes > BYTES_MAX {
            store.evict(now);
        }
        store.bytes += bytes;
        store.by_digest.insert(digest(&secret), Entry { ticket: Arc::new(ticket), bytes, issued: now, used: now });
        secret
    }

    /// `None` if these are the names of segments.
    pub(super) fn redeem(&self, names: &[String], now: Instant) -> Result<Option<Splits>, SqlError> {
        let Some((_, secret)) = names.iter().find_map(|name| name.split_once(SEPARATOR)) else { return Ok(None) };
        let unit = |name: &String| {
            let (unit, _) = name.split_once(SEPARATOR).filter(|(_, other)| *other == secret)?;
            unit.parse().ok().map(SegmentOrdinal)
        };
        let units = names.iter().map(unit).collect::<Option<_>>();
        let units = units.ok_or_else(|| SqlError::validation("the segments of a scan must come from one route"))?;
        let mut store = lock(&self.0);
        let Some(entry) = store.by_digest.get_mut(&digest(secret)).filter(|entry| now < entry.issued + LIFETIME) else {
            let message =
                "the route has expired, is for another server, or this server has restarted; run the query again";
            return Err(SqlError::new(ErrorCode::AccessDenied, message));
        };
        entry.used = now;
        Ok(Some(Splits { ticket: entry.ticket.clone(), units }))
    }
}

impl Store {
    /// Drops expired tickets, and the less recently used half of the largest owner's, so that nobody evicts others.
    fn evict(&mut self, now: Instant) {
        let mut by_owner: HashMap<&str, Vec<&Entry>> = HashMap::new();
        for entry in self.by_digest.values() {
            by_owner.entry(&entry.ticket.owner).or_default().push(entry);
        }
        let largest = by_owner.into_values().max_by_key(|all| all.iter().map(|entry| entry.bytes).sum::<usize>());
        let Some(mut largest) = largest else { return };
        largest.sort_unstable_by_key(|entry| entry.used);
        let median = largest[(largest.len() - 1) / 2];
        let (owner, used) = (median.ticket.owner.clone(), median.used);
        self.by_digest.retain(|_, of| now < of.issued + LIFETIME && (of.ticket.owner != owner || of.used > used));
        self.bytes = self.by_digest.values().map(|entry| entry.bytes).sum();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ticket_survives_other_users_tickets_until_it_expires() {
        let (tickets, start) = (Tickets::default(), Instant::now());
        let issue = |owner: &str, second| {
            let ticket = Ticket {
                owner: owner.to_owned(),
                login: None,
                table: TableIncarnation(1),
                segments: SegmentSet::default(),
                tails: Vec::new(),
                min_offsets: Vec::new(),
                last_delete: None,
                is_hybrid: false,
                boundary: None,
            };
            [split_name(SegmentOrdinal(3), &tickets.issue(ticket, 1 << 20, start + Duration::from_secs(second)))]
        };
        let quiet = issue("quiet", 0);
        let busy: Vec<_> = (1..100).map(|second| issue("busy", second)).collect();
        assert!(lock(&tickets.0).bytes <= BYTES_MAX);
        let is_valid = |names: &[String], age| matches!(tickets.redeem(names, start + age), Ok(Some(_)));
        assert_eq!([&quiet, &busy[0], &busy[98]].map(|names| is_valid(names, LIFETIME / 2)), [true, false, true]);
        assert!(!is_valid(&quiet, LIFETIME));
    }
}
