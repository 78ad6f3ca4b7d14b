//! Who sent the request that the current task handles.

use super::catalog_space::CatalogSpace;
use crate::{ApiError, AppState};
use axum::http::{HeaderMap, StatusCode, header};
use cluster_auth::{Authenticator, Component, Error, FairShare, Principal};
use cluster_base::rpc::Link;
use cluster_broker::Broker;
use cluster_broker::answer::Answer;
use cluster_types::sync::lock;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};

const BROKERS_MAX: usize = 1024;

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
    /// The broker's handles for recent logins, by [`Principal::instance_id`]. Each keeps its principal alive.
    pub brokers: Mutex<BTreeMap<usize, Arc<Broker>>>,
    /// Requests in progress. Idle connections are closed to make room, and these are not.
    pub requests: Arc<FairShare>,
    pub space: Arc<CatalogSpace>,
}

impl Port {
    /// Browsers share cookies between the ports of a host.
    pub(super) fn cookie_name(&self) -> String {
        format!("__Host-gamay-{}", self.app.controller_address.port())
    }

    pub(super) fn session<'a>(&self, headers: &'a HeaderMap) -> Option<&'a str> {
        cookie(headers, &self.cookie_name())
    }

    pub(super) fn broker_for(&self, user: &Principal) -> Arc<Broker> {
        let mut brokers = lock(&self.brokers);
        if brokers.len() >= BROKERS_MAX {
            brokers.clear();
        }
        brokers.entry(user.instance_id()).or_insert_with(|| self.app.broker.for_user(user)).clone()
    }

    pub(super) fn is_cursor_owner(&self, id: &str, principal: &Principal) -> bool {
        lock(&self.cursor_owners).get(id) == Some(&principal.version())
    }
}

pub(super) fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let cookies = headers.get_all(header::COOKIE).iter().filter_map(|value| str::from_utf8(value.as_bytes()).ok());
    let mut pairs = cookies.flat_map(|cookies| cookies.split(';')).filter_map(|pair| pair.trim().split_once('='));
    pairs.find(|(key, _)| *key == name).map(|(_, value)| value)
}

pub(super) fn current() -> Result<Caller, ApiError> {
    let off = "login is off on this node; start it with --secure or on an address other than loopback";
    CALLER.try_with(Caller::clone).map_err(|_| ApiError::not_found(off))
}

/// `None` if login is off.
pub(super) fn principal() -> Option<Principal> {
    CALLER.try_with(|caller| caller.principal.clone()).ok().flatten()
}

/// The broker, with the permissions and limits of the caller.
pub(crate) fn broker(app: &AppState) -> Arc<Broker> {
    let of_caller = CALLER.try_with(|caller| match &caller.principal {
        Some(principal) => caller.port.broker_for(principal),
        None => app.broker.restricted(Arc::new(|_: &str| false)),
    });
    of_caller.unwrap_or_else(|_| app.broker.clone())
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
