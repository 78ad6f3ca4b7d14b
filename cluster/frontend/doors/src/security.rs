//! What a client protocol needs in order to require TLS and login.

use cluster_auth::Authenticator;
use cluster_base::net::tls::Tls;
use std::sync::Arc;

#[derive(Clone)]
pub struct Security {
    pub tls: Tls,
    pub authenticator: Arc<Authenticator>,
}
