//! Who sent the request that the current task handles.

use crate::{ApiError, AppState};
use axum::http::{HeaderMap, StatusCode, header};
use cluster_auth::{Authenticator, Component, Error, Principal};
use cluster_base::rpc::Link;
use cluster_broker::Broker;
use cluster_broker::answer::Answer;
use cluster_types::sync::lock;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::oneshot;

tokio::task_local! {
    /// Unset if login is off. Not an extractor, because the signatures of the query handlers are public.
    pub(super) static CALLER: Caller;
}

#[derive(Clone)]
pub(super) struct Caller {
    pub port: Arc<Port>,
    /// `None` only on public routes.
    pub principal: Option<Principal>,
}

/// A port that requires login.
pub(super) struct Port {
    pub app: AppState,
    pub authenticator: Arc<Authenticator>,
    pub link: Arc<dyn Link>,
    pub component: Component,
    /// By request id: the [`Principal::version`] of the owner.
    pub cursor_owners: Mutex<HashMap<String, u64>>,
    /// At most one for each connection.
    pub running: Mutex<Vec<Running>>,
}

/// A query that its user may cancel.
pub(super) struct Running {
    pub account: String,
    pub client_id: String,
    pub cancel: oneshot::Sender<()>,
}

impl Port {
    pub(super) fn running(&self) -> MutexGuard<'_, Vec<Running>> {
        let mut running = lock(&self.running);
        running.retain(|query| !query.cancel.is_closed());
        running
    }

    /// Browsers share cookies between the ports of a host.
    pub(super) fn cookie_name(&self) -> String {
        format!("__Host-gamay-{}", self.app.controller_address.port())
    }

    pub(super) fn session<'a>(&self, headers: &'a HeaderMap) -> Option<&'a str> {
        let cookies = headers.get_all(header::COOKIE).iter().filter_map(|value| str::from_utf8(value.as_bytes()).ok());
        let mut pairs = cookies.flat_map(|cookies| cookies.split(';')).filter_map(|pair| pair.trim().split_once('='));
        pairs.find(|(name, _)| *name == self.cookie_name()).map(|(_, session)| session)
    }

    pub(super) fn is_cursor_owner(&self, id: &str, principal: &Principal) -> bool {
        lock(&self.cursor_owners).get(id) == Some(&principal.version())
    }
}

pub(super) fn current() -> Result<Caller, ApiError> {
    let off = "login is off on this node; start it with --secure or on an address other than loopback";
    CALLER.try_with(Caller::clone).map_err(|_| ApiError::not_found(off))
}

/// The broker, limited to the tables that the caller may read.
pub(crate) fn broker(app: &AppState) -> Arc<Broker> {
    let readable = CALLER.try_with(|caller| match &caller.principal {
        Some(principal) => principal.readable_tables(),
        None => Some(Arc::new(|_: &str| false) as _),
    });
    readable.ok().flatten().map_or_else(|| app.broker.clone(), |readable| app.broker.restricted(readable))
}

/// Makes the caller the owner of the cursor that `first_page` belongs to.
pub(crate) fn claim_cursor(first_page: Answer) -> Answer {
    if let Ok(Caller { port, principal: Some(principal) }) = current()
        && first_page.response.cursor.is_some()
    {
        let mut owners = lock(&port.cursor_owners);
        // Before the map grows, forget the cursors that are gone.
        if owners.len() == owners.capacity() {
            let open = port.app.broker.cursors().list().into_iter();
            *owners = open.filter_map(|cursor| owners.remove_entry(&cursor.request_id)).collect();
        }
        owners.insert(first_page.response.request_id.clone(), principal.version());
    }
    first_page
}

impl From<Error> for ApiError {
    fn from(error: Error) -> ApiError {
        let status = match error {
            Error::NoCredentials | Error::BadCredentials => StatusCode::UNAUTHORIZED,
            Error::Busy => StatusCode::TOO_MANY_REQUESTS,
            Error::Invalid(_) => StatusCode::BAD_REQUEST,
            Error::NotFound(_) => StatusCode::NOT_FOUND,
            Error::Conflict(_) => StatusCode::CONFLICT,
            Error::Catalog(error) => return cluster_controller::Error::from(error).into(),
        };
        ApiError::new(status, error.to_string())
    }
}
