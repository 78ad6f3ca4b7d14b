//! Connections of a gRPC server, no more than a number at once.

use cluster_base::net::tls::{Socket, Tls};
use futures_util::{Stream, StreamExt};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpListener;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::transport::server::{Connected, TcpConnectInfo};

/// Connections at once; more are closed on arrival.
const CONNECTIONS: usize = 256;

pub struct Limited {
    stream: Socket,
    info: TcpConnectInfo,
    _permit: OwnedSemaphorePermit,
}

/// Handshakes run concurrently, so that a slow client delays nobody.
pub fn accepted(listener: TcpListener, tls: Option<Tls>) -> impl Stream<Item = io::Result<Limited>> {
    let handshakes = plain(listener).map(move |connection| encrypt(connection, tls.clone()));
    handshakes.buffer_unordered(CONNECTIONS + 1).filter_map(|connection| std::future::ready(connection.map(Ok)))
}

async fn encrypt(mut connection: Limited, tls: Option<Tls>) -> Option<Limited> {
    if let Some(tls) = tls {
        let accepted = tls.accept(connection.stream, "h2").await;
        connection.stream = accepted.inspect_err(|error| tracing::debug!(%error, "TLS handshake failed")).ok()?;
    }
    Some(connection)
}

fn plain(listener: TcpListener) -> impl Stream<Item = Limited> {
    let permits = Arc::new(Semaphore::new(CONNECTIONS));
    futures_util::stream::unfold((listener, permits), |(listener, permits)| async move {
        loop {
            match listener.accept().await {
                Ok((stream, _)) => {
                    let Ok(permit) = permits.clone().try_acquire_owned() else {
                        tracing::debug!(limit = CONNECTIONS, "refused a Flight SQL connection");
                        continue;
                    };
                    if let Err(error) = stream.set_nodelay(true) {
                        tracing::debug!(%error, "set TCP_NODELAY");
                    }
                    return Some((
                        Limited { info: stream.connect_info(), stream: Box::new(stream), _permit: permit },
                        (listener, permits),
                    ));
                }
                // Out of descriptors, or the peer is gone already.
                Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
            }
        }
    })
}

impl Connected for Limited {
    type ConnectInfo = TcpConnectInfo;

    fn connect_info(&self) -> TcpConnectInfo {
        self.info.clone()
    }
}

impl AsyncRead for Limited {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, into)
    }
}

impl AsyncWrite for Limited {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
