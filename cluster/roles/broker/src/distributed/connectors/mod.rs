//! Scans for Pinot's Trino and Spark connectors, which get a route from a broker and then read from its servers.
//!
//! A route lists segment names, or with [`CONNECTOR_ROUTING`] the splits of a ticket. The ticket carries what the
//! connectors do not send: the login, the table's version and the exact boundary of a hybrid table.

mod halves;
mod pin;
mod route;
mod scan;
mod slices;
mod tickets;
mod time_predicate;

pub(crate) use halves::MissingBoundaries;
pub(super) use halves::RoutedBoundaries;
pub use scan::ScanBatch;
pub(crate) use tickets::Tickets;

use crate::Broker;
use cluster_base::rpc::{Method, RpcError, from_json, to_json};
use cluster_leaf::protocol::QUERY_ROLES;
use cluster_types::{NodeId, Plane};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The cluster config that makes the routing endpoints answer for connectors.
pub const CONNECTOR_ROUTING: &str = "gamay.routing.connectors";
/// The cluster config that lets scans send nulls to clients that may show them as default values.
pub const NULLS_AS_DEFAULTS: &str = "gamay.scans.nullsAsDefaults";

static PORT: Method = Method { name: "scan.port", plane: Plane::Control, callers: QUERY_ROLES };
static TICKET: Method = Method { name: "scan.ticket", plane: Plane::Query, callers: QUERY_ROLES };
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

pub fn has_connector_routing<'a>(mut configs: impl Iterator<Item = (&'a str, &'a str)>) -> bool {
    configs.any(|config| config == (CONNECTOR_ROUTING, "true"))
}

impl Broker {
    /// Tells other nodes that this one serves scans on `port`, and accepts their tickets.
    pub fn serve_scans(self: &Arc<Self>, port: u16) {
        if let Some(view) = self.view().cluster() {
            view.cluster.link.serve_json(&PORT, move |_, (): ()| std::future::ready(Ok::<_, RpcError>(port)));
        }
        self.serve(&TICKET, |broker, body| {
            Ok(to_json(&broker.tickets.issue(from_json(body)?, body.len(), Instant::now())))
        });
    }

    /// `None` if the server does not respond or serves no scans.
    pub async fn scan_port(&self, server: NodeId) -> Option<u16> {
        let link = self.view().cluster()?.cluster.link.clone();
        link.call_json(server, &PORT, &(), CALL_TIMEOUT).await.ok()
    }
}
