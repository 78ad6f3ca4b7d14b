//! What a client protocol needs in order to require TLS and login.

use cluster_auth::{Authenticator, Principal};
use cluster_base::net::tls::Tls;
use cluster_broker::Broker;
use std::sync::Arc;

#[derive(Clone)]
pub struct Security {
    pub tls: Tls,
    pub authenticator: Arc<Authenticator>,
}

/// The broker, limited to the tables that `user` may read.
pub(crate) fn broker_for(broker: &Arc<Broker>, user: &Principal) -> Arc<Broker> {
    user.readable_tables().map_or_else(|| broker.clone(), |readable| broker.restricted(readable))
}
