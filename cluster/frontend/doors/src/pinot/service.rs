//! Authenticates a call, runs its scan and streams the blocks.

use super::data_table;
use super::messages::{ServerRequest, ServerResponse};
use super::unread::UnreadBlocks;
use crate::grpc_connections::Peer;
use cluster_auth::{Authenticator, Component, Error, FairShare, Principal};
use cluster_base::net::stall_deadline;
use cluster_broker::{Broker, CONNECTOR_ROUTING, ScanBatch};
use cluster_sql::SqlError;
use cluster_types::ErrorCode;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc};
use tonic::body::Body;
use tonic::codegen::http;
use tonic::server::{Grpc, ServerStreamingService};
use tonic::{Code, Request, Response, Status};
use tonic_prost::ProstCodec;

const SUBMIT: &str = "/org.apache.pinot.common.proto.PinotQueryServer/Submit";
const REQUEST_BYTES_MAX: usize = 1 << 20;
/// Requests of logged-in clients that are received at a time.
const RECEIVING_MAX: usize = 128;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
pub(super) const SCANS_MAX: usize = 1024;
/// Long, because a join stops reading one side while it builds the other.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(600);
const ERROR_BYTES_MAX: usize = 2000;

type Blocks = BoxStream<'static, Result<ServerResponse, Status>>;

pub(super) struct Service {
    broker: Arc<Broker>,
    authenticator: Option<Arc<Authenticator>>,
    receiving: Semaphore,
    scans: Arc<Semaphore>,
    shares: Arc<FairShare>,
}

struct Submit {
    service: Arc<Service>,
    peer: Arc<Peer>,
    unread: UnreadBlocks,
}

impl ServerStreamingService<ServerRequest> for Submit {
    type Response = ServerResponse;
    type ResponseStream = Blocks;
    type Future = BoxFuture<'static, Result<Response<Blocks>, Status>>;

    fn call(&mut self, request: Request<ServerRequest>) -> Self::Future {
        Box::pin(self.service.clone().submit(self.peer.clone(), self.unread.clone(), request))
    }
}

impl Service {
    pub fn new(broker: Arc<Broker>, authenticator: Option<Arc<Authenticator>>) -> Arc<Service> {
        let (scans, shares) = (Arc::new(Semaphore::new(SCANS_MAX)), FairShare::new(SCANS_MAX as u64));
        Arc::new(Service { broker, authenticator, receiving: Semaphore::new(RECEIVING_MAX), scans, shares })
    }

    pub async fn respond(self: Arc<Self>, request: http::Request<Body>) -> Result<http::Response<Body>, Infallible> {
        if request.uri().path() != SUBMIT {
            return Ok(Status::unimplemented(format!("this port serves only {SUBMIT}")).into_http());
        }
        let peer = request.extensions().get::<Arc<Peer>>().expect("every connection has a peer").clone();
        let needs_login = self.authenticator.is_some();
        let unread = UnreadBlocks::new();
        let submit = Submit { service: self.clone(), peer: peer.clone(), unread: unread.clone() };
        let responding = async {
            // The login may be in the body, so a stranger gets to send only one at a time.
            let turn = if needs_login { peer.await_turn().await } else { None };
            let _receiving = if turn.is_none() { self.receiving.acquire().await.ok() } else { None };
            let codec = ProstCodec::<ServerResponse, ServerRequest>::default();
            Grpc::new(codec).max_decoding_message_size(REQUEST_BYTES_MAX).server_streaming(submit, request).await
        };
        let response = tokio::time::timeout(REQUEST_TIMEOUT, responding).await;
        let response = response.map(|response| response.map(|body| unread.track_frames(body)));
        Ok(response.unwrap_or_else(|_| Status::deadline_exceeded("the request did not arrive in time").into_http()))
    }

    async fn submit(
        self: Arc<Self>,
        peer: Arc<Peer>,
        unread: UnreadBlocks,
        request: Request<ServerRequest>,
    ) -> Result<Response<Blocks>, Status> {
        let user = self.log_in(&peer, &request).await?;
        let request = request.into_inner();
        request.check()?;
        let admitted = self.scans.clone().try_acquire_owned().ok().zip(self.shares.try_take(user.as_ref(), 1));
        let admitted =
            admitted.ok_or_else(|| Status::resource_exhausted("too many scans on this server; retry later"))?;
        let broker = user.map_or_else(|| self.broker.clone(), |user| self.broker.for_user(&user));

        // HTTP/2 stops polling the response of a stalled client, so a task owns the scan and can end it.
        let (sender, mut receiver) = mpsc::channel(1);
        let held = (admitted, peer.begin_call());
        let scan = tokio::spawn(async move {
            let _held = held;
            let send = |batch| send_blocks(sender.clone(), unread.clone(), batch);
            let rows = tokio::select! {
                rows = broker.scan(request.sql.as_str().into(), &request.segments, send) => rows,
                () = sender.closed() => Err(cancelled()),
            };
            tokio::spawn(unread.free_under_pressure(peer));
            rows
        });
        let end = async move {
            let rows = scan.await.map_err(|error| Status::internal(format!("the scan failed: {error}")))?;
            rows.map(|rows| ServerResponse::end(data_table::statistics(rows))).map_err(status)
        };
        let blocks = stream::poll_fn(move |context| receiver.poll_recv(context)).map(Ok);
        Ok(Response::new(blocks.chain(stream::once(end)).boxed()))
    }

    /// `None` if login is off.
    async fn log_in(&self, peer: &Peer, request: &Request<ServerRequest>) -> Result<Option<Principal>, Status> {
        let Some(authenticator) = &self.authenticator else { return Ok(None) };
        let header = request.metadata().get("authorization").map(|value| value.as_bytes());
        let credentials = header.or_else(|| request.get_ref().get("authorization").map(str::as_bytes));
        let user = if credentials.is_some() {
            authenticator.header(Component::Server, credentials).await.map_err(|error| match error {
                Error::Busy => Status::resource_exhausted(error.to_string()),
                _ => {
                    let user = authenticator.known_name_in(credentials);
                    tracing::warn!(client = %peer.address, user, "gRPC login failed");
                    Status::unauthenticated(error.to_string())
                }
            })?
        } else {
            self.broker.scan_user(&request.get_ref().segments).await.map_err(status)?.ok_or_else(|| {
                Status::unauthenticated(format!(
                    "the scan has no login; send an authorization header, or set the cluster config \
                     {CONNECTOR_ROUTING}=true and get the route as a user with an account"
                ))
            })?
        };
        if !peer.admit(authenticator, &user) {
            return Err(Status::resource_exhausted(format!(
                "too many connections for user `{}`; close some",
                user.username
            )));
        }
        Ok(Some(user))
    }
}

async fn send_blocks(
    sender: mpsc::Sender<ServerResponse>,
    unread: UnreadBlocks,
    batch: ScanBatch,
) -> Result<(), SqlError> {
    let mut start = 0;
    while start < batch.rows.num_rows() {
        let slot = tokio::select! {
            biased;
            slot = sender.reserve() => slot.map_err(|_| cancelled())?,
            _ = stall_deadline(STALL_TIMEOUT) => {
                let message = "the client stopped reading the result; run the query again";
                return Err(SqlError::new(ErrorCode::ExecutionTimeout, message));
            }
        };
        let (block, rows) = data_table::next_block(&batch, start)?;
        slot.send(ServerResponse::data(unread.track(block.into())));
        start += rows;
        tokio::task::yield_now().await;
    }
    Ok(())
}

fn cancelled() -> SqlError {
    SqlError::new(ErrorCode::QueryCancellation, "the client cancelled the scan")
}

fn status(error: SqlError) -> Status {
    let code = match error.code {
        ErrorCode::AccessDenied => Code::PermissionDenied,
        ErrorCode::ServerSegmentMissing => Code::Unavailable,
        _ => crate::flight::status(&error).code(),
    };
    let message = error.to_string();
    let message = &message[..message.floor_char_boundary(ERROR_BYTES_MAX)];
    Status::new(code, format!("{message} (error {})", error.code.code()))
}
