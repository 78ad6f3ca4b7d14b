//! Authenticates every gRPC call before the Flight service sees it.

use super::service::FlightSql;
use crate::grpc_connections::Peer;
use crate::security::Security;
use arrow_flight::flight_service_server::FlightServiceServer;
use cluster_auth::{Component, Error};
use cluster_broker::Broker;
use std::convert::Infallible;
use std::sync::Arc;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::header::AUTHORIZATION;
use tonic::codegen::http::{HeaderValue, Request, Response};
use tower::ServiceExt;

const HANDSHAKE: &str = "/arrow.flight.protocol.FlightService/Handshake";

pub(super) async fn call(
    mut broker: Arc<Broker>,
    security: Option<Security>,
    message_bytes_max: usize,
    request: Request<Body>,
) -> Result<Response<Body>, Infallible> {
    let mut session = None;
    if let Some(Security { authenticator, .. }) = security {
        let peer = request.extensions().get::<Arc<Peer>>().cloned();
        let credentials = request.headers().get(AUTHORIZATION).cloned();
        let user = match authenticator.header(Component::Broker, credentials.as_ref().map(HeaderValue::as_bytes)).await
        {
            Ok(user) => user,
            Err(error @ Error::Busy) => return Ok(Status::resource_exhausted(error.to_string()).into_http()),
            Err(error) => {
                if matches!(error, Error::BadCredentials) {
                    let client = peer.map(|peer| peer.address);
                    let user = authenticator.known_name_in(credentials.as_ref().map(HeaderValue::as_bytes));
                    tracing::warn!(?client, user, "Flight SQL login failed");
                }
                return Ok(Status::unauthenticated(error.to_string()).into_http());
            }
        };
        if peer.is_some_and(|peer| !peer.admit(&authenticator, &user)) {
            let message = format!("too many connections for user `{}`; close some", user.username);
            return Ok(Status::resource_exhausted(message).into_http());
        }
        broker = broker.for_user(&user);
        if request.uri().path() == HANDSHAKE {
            let bearer = format!("Bearer {}", authenticator.open_session(user));
            session = Some(HeaderValue::try_from(bearer).expect("a session secret is ASCII"));
        }
    }
    // The service keeps nothing between calls, so each gets its own with the caller's permissions.
    let service = FlightServiceServer::new(FlightSql::new(broker)).max_decoding_message_size(message_bytes_max);
    let mut response = service.oneshot(request).await?;
    if let Some(session) = session {
        response.headers_mut().insert(AUTHORIZATION, session);
    }
    Ok(response)
}
