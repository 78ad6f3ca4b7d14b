//! Connections and prepared statements.

use crate::error::{Error, invalid};
use crate::protocol::message::{Close, Column, Execute, Hello, Options, Parameters, Prepare, Prepared, Query, Welcome};
use crate::protocol::{VERSION, endpoint, frame};
use crate::rows::{Rows, read_frame};
use quinn::{Connection, Endpoint, RecvStream, WriteError};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;
use std::io;

/// A connection to one broker. Clones share it and may run queries concurrently.
#[derive(Debug, Clone)]
pub struct Client {
    endpoint: Endpoint,
    connection: Connection,
}

impl Client {
    /// Connects to `HOST:PORT` and logs in. `authorization` has the form of the HTTP header, such as `Bearer TOKEN`.
    pub async fn connect(address: &str, ca_pem: &[u8], authorization: Option<&str>) -> Result<Client, Error> {
        let (endpoint, connection) = endpoint::connect(address, ca_pem).await?;
        let client = Client { endpoint, connection };
        let hello = Hello { versions: vec![VERSION], authorization: authorization.map(str::to_owned) };
        let welcome: Welcome = client.call(frame::json(frame::HELLO, &hello), frame::WELCOME).await?;
        if welcome.version != VERSION {
            return Err(invalid(format!("version {} was not offered", welcome.version)));
        }
        Ok(client)
    }

    /// Runs a query. Dropping the future or the [`Rows`] cancels it.
    ///
    /// A parameter is a plain JSON value, or a typed one such as `{"type": "BYTES", "value": "00ff"}`.
    pub async fn query(&self, sql: &str, parameters: &[Value], options: &[(&str, &str)]) -> Result<Rows, Error> {
        let query = Query { sql: sql.to_owned(), parameters: encode(parameters), options: owned(options) };
        Rows::open(self.send(frame::json(frame::QUERY, &query)).await?).await
    }

    /// Validates a statement and stores it on the broker. `options` apply to each execution.
    pub async fn prepare(&self, sql: &str, options: &[(&str, &str)]) -> Result<Statement, Error> {
        let prepare = Prepare { sql: sql.to_owned(), options: owned(options) };
        let prepared = self.call(frame::json(frame::PREPARE, &prepare), frame::PREPARED).await?;
        Ok(Statement { client: self.clone(), prepared })
    }

    pub fn is_closed(&self) -> bool {
        self.connection.close_reason().is_some()
    }

    /// Cancels all queries. Call it before the process exits, or the broker keeps the connection until it times out.
    pub async fn close(&self) {
        self.connection.close(0u32.into(), b"");
        self.endpoint.wait_idle().await;
    }

    async fn send(&self, request: Vec<u8>) -> io::Result<RecvStream> {
        let (mut send, receive) = self.connection.open_bi().await?;
        // Dropping `send` finishes it. If the broker stopped reading, its response says why.
        match send.write_chunk(request.into()).await {
            Ok(()) | Err(WriteError::Stopped(_)) => Ok(receive),
            Err(error) => Err(error.into()),
        }
    }

    async fn call<T: DeserializeOwned>(&self, request: Vec<u8>, response: u8) -> Result<T, Error> {
        let (_, payload) = read_frame(&mut self.send(request).await?, &[response]).await?;
        serde_json::from_slice(&payload).map_err(invalid)
    }
}

/// A prepared statement. The broker keeps it until [`Statement::close`] or the end of the connection.
#[derive(Debug)]
pub struct Statement {
    client: Client,
    prepared: Prepared,
}

impl Statement {
    /// The SQL type of each parameter, where the statement determines it.
    pub fn parameter_types(&self) -> &[Option<String>] {
        &self.prepared.parameters
    }

    pub fn columns(&self) -> &[Column] {
        &self.prepared.columns
    }

    /// See [`Client::query`].
    pub async fn execute(&self, parameters: &[Value], options: &[(&str, &str)]) -> Result<Rows, Error> {
        let execute =
            Execute { statement: self.prepared.statement, parameters: encode(parameters), options: owned(options) };
        Rows::open(self.client.send(frame::json(frame::EXECUTE, &execute)).await?).await
    }

    pub async fn close(self) -> Result<(), Error> {
        let request = frame::json(frame::CLOSE, &Close { statement: self.prepared.statement });
        self.client.call::<IgnoredAny>(request, frame::CLOSED).await.map(drop)
    }
}

fn encode(parameters: &[Value]) -> Parameters {
    Some(serde_json::value::to_raw_value(parameters).expect("JSON values serialize"))
}

fn owned(options: &[(&str, &str)]) -> Options {
    options.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect()
}
