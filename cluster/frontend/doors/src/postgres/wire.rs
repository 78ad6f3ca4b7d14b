//! One connection's socket: whole messages in, buffered messages out.

use super::error::PgError;
use crate::WRITE_TIMEOUT;
use bytes::BytesMut;
use cluster_base::net::stall_deadline;
use cluster_base::net::tls::{Socket, Tls};
use pgwire::messages::response::SslResponse;
use pgwire::messages::{DecodeContext, PgWireBackendMessage, PgWireFrontendMessage, ProtocolVersion};
use std::io;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The longest message that is read. The longest SQL text has a megabyte.
const MESSAGE_MAX: usize = 8 * 1024 * 1024;

/// The longest message from a client that has yet to log in.
const LOGIN_MESSAGE_MAX: usize = 16 * 1024;

/// Bytes that are read ahead while a query runs.
const AHEAD_MAX: usize = 1024 * 1024;

pub struct Wire {
    stream: Socket,
    pub encrypted: bool,
    pub awaits_login: bool,
    input: BytesMut,
    pub output: BytesMut,
    context: DecodeContext,
}

impl Wire {
    pub fn new(stream: TcpStream, awaits_login: bool) -> Wire {
        let mut context = DecodeContext::default();
        context.protocol_version = ProtocolVersion::PROTOCOL3_0;
        Wire {
            stream: Box::new(stream),
            encrypted: false,
            awaits_login,
            input: BytesMut::new(),
            output: BytesMut::new(),
            context,
        }
    }

    /// Accepts the client's request for TLS.
    pub async fn encrypt(&mut self, tls: &Tls) -> Result<(), Fault> {
        // Such bytes would later pass for encrypted ones.
        if !self.input.is_empty() {
            return Err(PgError::fatal("08P01", "unencrypted data followed the request for TLS").into());
        }
        self.put(PgWireBackendMessage::SslResponse(SslResponse::Accept))?;
        self.flush().await?;
        let plain = std::mem::replace(&mut self.stream, Box::new(tokio::io::empty()));
        self.stream = tls.accept(plain, "postgresql").await?;
        self.encrypted = true;
        Ok(())
    }

    /// How far the connection is says what its bytes mean: the first message asks for encryption, or is the second one.
    pub fn expect(&mut self, encryption: bool, startup: bool) {
        self.context.awaiting_frontend_ssl = encryption;
        self.context.awaiting_frontend_startup = startup;
    }

    /// The next message. `None`: the client is gone.
    pub async fn receive(&mut self) -> Result<Option<PgWireFrontendMessage>, Fault> {
        loop {
            self.check_length()?;
            let decoded = PgWireFrontendMessage::decode(&mut self.input, &self.context);
            if let Some(message) = decoded.map_err(|error| PgError::fatal("08P01", error.to_string()))? {
                return Ok(Some(message));
            }
            self.input.reserve(8 * 1024);
            if self.stream.read_buf(&mut self.input).await? == 0 {
                return Ok(None);
            }
        }
    }

    /// Refuses a long message before it is read.
    fn check_length(&self) -> Result<(), PgError> {
        let at = usize::from(!self.context.awaiting_frontend_startup);
        let Some(length) = self.input.get(at..at + 4) else { return Ok(()) };
        let length = u32::from_be_bytes([length[0], length[1], length[2], length[3]]) as usize;
        let limit = if self.awaits_login { LOGIN_MESSAGE_MAX } else { MESSAGE_MAX };
        if length > limit {
            let message = format!("a message has {length} bytes, and {limit} are the most");
            return Err(PgError::fatal("08P01", message));
        }
        Ok(())
    }

    /// Ends when the client is gone. What it sends meanwhile is kept.
    pub async fn gone(&mut self) -> io::Error {
        loop {
            if self.input.len() >= AHEAD_MAX {
                return std::future::pending().await;
            }
            self.input.reserve(8 * 1024);
            match self.stream.read_buf(&mut self.input).await {
                Ok(0) => return io::ErrorKind::ConnectionAborted.into(),
                Ok(_) => {}
                Err(error) => return error,
            }
        }
    }

    pub fn put(&mut self, message: PgWireBackendMessage) -> Result<(), PgError> {
        message.encode(&mut self.output).map_err(|error| PgError::new("54000", error.to_string()))
    }

    pub async fn flush(&mut self) -> io::Result<()> {
        let sent = async {
            for chunk in self.output.chunks(128 << 10) {
                let write = async {
                    self.stream.write_all(chunk).await?;
                    self.stream.flush().await
                };
                tokio::select! {
                    biased;
                    written = write => written?,
                    error = stall_deadline(WRITE_TIMEOUT) => return Err(error),
                }
            }
            Ok(())
        };
        let sent = sent.await;
        self.output.clear();
        sent
    }

    pub async fn close(mut self) {
        // The client may be gone.
        let _ = self.flush().await;
        let _ = tokio::time::timeout(WRITE_TIMEOUT, self.stream.shutdown()).await;
    }
}

/// What ends a connection.
#[derive(Debug)]
pub enum Fault {
    /// The client is told.
    Told(PgError),
    Io(io::Error),
}

impl From<PgError> for Fault {
    fn from(error: PgError) -> Fault {
        Fault::Told(error)
    }
}

impl From<cluster_sql::SqlError> for Fault {
    fn from(error: cluster_sql::SqlError) -> Fault {
        Fault::Told(error.into())
    }
}

impl From<io::Error> for Fault {
    fn from(error: io::Error) -> Fault {
        Fault::Io(error)
    }
}
