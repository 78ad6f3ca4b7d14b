//! Checks `Host` against DNS rebinding and `Origin` against cross-site request forgery.

use crate::ApiError;
use axum::Router;
use axum::extract::{Request, State};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::map_request_with_state;
use std::net::IpAddr;
use std::str::FromStr;
use std::sync::Arc;

/// A name under which clients reach the node: `NAME` or `NAME:PORT`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostName(Authority);

impl HostName {
    /// The name or address, without a port.
    pub fn host(&self) -> &str {
        self.0.host().trim_matches(['[', ']'])
    }
}

impl FromStr for HostName {
    type Err = String;

    fn from_str(text: &str) -> Result<HostName, String> {
        match text.parse::<Authority>() {
            Ok(name) if !text.contains(['@', '*']) && (name.host() == text || name.port().is_some()) => {
                Ok(HostName(name))
            }
            _ => Err(format!("`{text}` is not NAME or NAME:PORT; leave out the scheme, path and wildcards")),
        }
    }
}

/// The hosts that a node serves: loopback, its listen address and the configured names.
#[derive(Debug, Clone)]
pub struct AllowedHosts {
    listen: IpAddr,
    names: Arc<[HostName]>,
}

impl AllowedHosts {
    pub fn new(listen: IpAddr, names: &[HostName]) -> AllowedHosts {
        AllowedHosts { listen, names: names.into() }
    }

    /// Applies the checks to every route of `router`.
    pub fn guard(&self, router: Router) -> Router {
        router.layer(map_request_with_state(self.clone(), check))
    }

    /// Any port is accepted, because tunnels and port mappings change it.
    fn serves(&self, host: &str) -> bool {
        let Ok(HostName(authority)) = host.parse() else { return false };
        let host = authority.host().trim_end_matches('.');
        let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
        address.is_ok_and(|address| address.is_loopback() || address == self.listen)
            || host.eq_ignore_ascii_case("localhost")
            || self.names.iter().any(|name| name.0.host().eq_ignore_ascii_case(host))
    }

    /// Here the port counts: a page on another port of this machine is foreign.
    fn is_own_origin(&self, headers: &HeaderMap) -> bool {
        if headers.get("sec-fetch-site").is_some_and(|site| site == "cross-site" || site == "same-site") {
            return false;
        }
        headers.get_all(header::ORIGIN).iter().all(|origin| {
            let Some(("http" | "https", origin)) = origin.to_str().unwrap_or_default().split_once("://") else {
                return false;
            };
            headers.get(header::HOST).is_some_and(|host| host.as_bytes().eq_ignore_ascii_case(origin.as_bytes()))
                || self.names.iter().any(|name| name.0.as_str().eq_ignore_ascii_case(origin))
        })
    }
}

async fn check(State(hosts): State<AllowedHosts>, request: Request) -> Result<Request, ApiError> {
    // Browsers always send Host, so a request without it (an HTTP/1.0 health check) is safe.
    for host in request.headers().get_all(header::HOST) {
        let host = String::from_utf8_lossy(host.as_bytes());
        if !hosts.serves(&host) {
            let message = format!("unknown host `{host}`; to use this name, start the node with --allowed-host");
            return Err(ApiError::new(StatusCode::FORBIDDEN, message));
        }
    }
    if !request.method().is_safe() && !hosts.is_own_origin(request.headers()) {
        let message = "a page of another site may not send this request; behind a proxy, start the node with \
                       --allowed-host and the name and port that the browser shows";
        return Err(ApiError::new(StatusCode::FORBIDDEN, message));
    }
    Ok(request)
}
