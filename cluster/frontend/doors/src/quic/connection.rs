//! One connection: version negotiation, login, then a task for each request.

use super::request::{self, Budget};
use super::response::{self, Response, query_error};
use super::session::{Login, Session};
use cluster_auth::{Authenticator, Component, FairShare};
use cluster_base::net::serve::stopped;
use cluster_broker::Broker;
use cluster_client::protocol::message::{Hello, Welcome};
use cluster_client::protocol::{VERSION, frame};
use cluster_client::{ErrorKind, Refusal};
use cluster_sql::SqlError;
use cluster_types::ErrorCode;
use quinn::{Connection, Incoming, RecvStream, VarInt};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

const REFUSED: VarInt = VarInt::from_u32(1);
pub(super) const STOPPING: VarInt = VarInt::from_u32(2);
pub(super) const STOPPING_REASON: &str = "the broker is stopping";

const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);
const HELLO_BYTES_MAX: usize = 8 << 10;
const REQUESTS_MAX: u32 = 128;
/// Unread bytes of all requests.
const WINDOW: u32 = 2 << 20;

pub(super) async fn serve(
    incoming: Incoming,
    broker: Arc<Broker>,
    authenticator: Option<Arc<Authenticator>>,
    shares: Arc<FairShare>,
    mut stop: watch::Receiver<bool>,
) {
    let deadline = Instant::now() + LOGIN_TIMEOUT;
    let Ok(Ok(connection)) = timeout_at(deadline, incoming).await else { return };
    let session = match timeout_at(deadline, greet(&connection, authenticator, &shares)).await {
        Ok(Ok(login)) => Arc::new(Session::new(broker, login)),
        Ok(Err(_)) => return connection.close(REFUSED, b"HELLO was refused"),
        Err(_) => return connection.close(REFUSED, b"login timed out"),
    };
    // Dropping the set cancels the queries.
    let mut requests = JoinSet::new();
    let mut stopping = false;
    let mut revoked = std::pin::pin!(session.revoked());
    while !(stopping && requests.is_empty()) {
        let accepted = tokio::select! {
            accepted = connection.accept_bi() => accepted,
            Some(_) = requests.join_next() => continue,
            () = &mut revoked => return connection.close(REFUSED, b"the user was deleted or the token has ended"),
            () = stopped(&mut stop), if !stopping => {
                stopping = true;
                continue;
            }
        };
        let Ok((mut send, receive)) = accepted else { return };
        let session = session.clone();
        requests.spawn(async move {
            let response = if stopping {
                Err(query_error(SqlError::new(ErrorCode::ServerShuttingDown, STOPPING_REASON)))
            } else {
                tokio::select! {
                    biased;
                    response = session.handle(receive) => response,
                    _ = send.stopped() => return,
                }
            };
            response::send(&mut send, response).await;
            response::delivered(send).await;
        });
    }
    connection.close(STOPPING, STOPPING_REASON.as_bytes());
}

async fn greet(
    connection: &Connection,
    authenticator: Option<Arc<Authenticator>>,
    shares: &Arc<FairShare>,
) -> Result<Option<Login>, Refusal> {
    let (mut send, receive) = connection.accept_bi().await.map_err(request::malformed)?;
    let login = log_in(connection, receive, authenticator, shares).await;
    match &login {
        Ok(login) => {
            connection.set_max_concurrent_bi_streams(REQUESTS_MAX.into());
            connection.set_receive_window(WINDOW.into());
            let welcome = Welcome { version: VERSION, user: login.as_ref().map(|login| login.user.username.clone()) };
            response::send(&mut send, Ok(Response::Frame(frame::json(frame::WELCOME, &welcome)))).await;
        }
        Err(refusal) => {
            response::send(&mut send, Err(refusal.clone())).await;
            response::delivered(send).await;
        }
    }
    login
}

async fn log_in(
    connection: &Connection,
    stream: RecvStream,
    authenticator: Option<Arc<Authenticator>>,
    shares: &Arc<FairShare>,
) -> Result<Option<Login>, Refusal> {
    let request = request::read(stream, HELLO_BYTES_MAX, &Budget::new()).await?;
    if request.kind != frame::HELLO {
        return Err(request::malformed("the first frame must be HELLO"));
    }
    let hello: Hello = request.parse()?;
    if !hello.versions.contains(&VERSION) {
        let message =
            format!("this broker supports protocol version {VERSION}; the client offered {:?}", hello.versions);
        return Err(Refusal { versions: vec![VERSION], ..Refusal::new(ErrorKind::UnsupportedVersion, message) });
    }
    let Some(authenticator) = authenticator else { return Ok(None) };
    let verified = authenticator.header(Component::Broker, hello.authorization.as_deref().map(str::as_bytes)).await;
    match verified {
        Ok(user) => match shares.try_take(Some(&user), 1) {
            Some(share) => Ok(Some(Login { authenticator, user, _connection: share })),
            None => Err(Refusal::new(ErrorKind::LimitExceeded, "the user has too many connections; close some")),
        },
        Err(error @ cluster_auth::Error::Busy) => Err(Refusal::new(ErrorKind::LimitExceeded, error)),
        Err(cluster_auth::Error::NoCredentials) => {
            let message = "login required: send Basic or Bearer credentials in `authorization`, or set GAMAY_TOKEN";
            Err(Refusal::new(ErrorKind::Unauthenticated, message))
        }
        Err(error) => {
            let user = authenticator.known_name_in(hello.authorization.as_deref().map(str::as_bytes));
            tracing::warn!(client = %connection.remote_address(), user, "QUIC login failed");
            Err(Refusal::new(ErrorKind::Unauthenticated, error))
        }
    }
}
