//! `gamay sql --quic`: feeds Arrow results to the printers and file writers that HTTP results use.

use super::answer::{Columns, Sink, Summary};
use super::connection;
use anyhow::{Context, Result, anyhow, bail, ensure};
use arrow_array::cast::AsArray;
use cluster_broker::encode::RowEncoder;
use cluster_client::{Client, Error, Refusal, Rows};
use cluster_types::{BrokerResponse, QueryException};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::Mutex;

const CANCEL_POLL: Duration = Duration::from_millis(50);

/// Connects on first use, and again after the connection is lost.
#[derive(Debug)]
pub(super) struct QuicBroker {
    addresses: Vec<String>,
    runtime: Handle,
    client: Mutex<Option<Client>>,
}

impl QuicBroker {
    /// `urls` are separated by commas; only their hosts and ports count.
    pub fn new(urls: &str, runtime: Handle) -> Result<QuicBroker> {
        let address = |url: &str| url.split_once("://").map_or(url, |(_, rest)| rest).trim_end_matches('/').to_owned();
        let addresses: Vec<_> = urls.split([',', ' ']).filter(|url| !url.is_empty()).map(address).collect();
        ensure!(!addresses.is_empty(), "the broker address is empty");
        Ok(QuicBroker { addresses, runtime, client: Mutex::default() })
    }

    pub fn first_address(&self) -> &str {
        &self.addresses[0]
    }

    /// Runs a query into `sink`, and cancels it once `stopped` is set. Each of `options` is `NAME=VALUE;...`.
    pub fn query(&self, sql: &str, options: &[String], sink: &mut dyn Sink, stopped: &AtomicBool) -> Result<Summary> {
        let options: Vec<_> =
            options.iter().flat_map(|list| list.split(';')).filter_map(|o| o.split_once('=')).collect();
        let cancelled = async {
            while !stopped.load(Ordering::Relaxed) {
                tokio::time::sleep(CANCEL_POLL).await;
            }
        };
        self.runtime.block_on(async {
            tokio::select! {
                summary = self.run(sql, &options, sink) => summary,
                () = cancelled => Err(anyhow!("the query was cancelled")),
            }
        })
    }

    /// The values of a query that returns one string column.
    pub fn strings(&self, sql: &str) -> Result<Vec<String>> {
        self.runtime.block_on(async {
            let mut rows = self.client().await?.query(sql, &[], &[]).await?;
            let mut strings = Vec::new();
            while let Some(batch) = rows.next_batch().await? {
                let column = batch.column(0).as_string_opt::<i32>().context("expected a string column")?;
                strings.extend(column.iter().flatten().map(str::to_owned));
            }
            Ok(strings)
        })
    }

    async fn run(&self, sql: &str, options: &[(&str, &str)], sink: &mut dyn Sink) -> Result<Summary> {
        let (rows, json) = match self.client().await?.query(sql, &[], options).await {
            Ok(mut rows) => (copy_rows(&mut rows, sink).await?, rows.finish().await?.json),
            Err(Error::Refused(Refusal { error_code: Some(error_code), message, .. })) => {
                let mut response = BrokerResponse::default();
                response.add_exception(QueryException { error_code, message });
                (0, serde_json::to_string(&response)?)
            }
            Err(error) => {
                *self.client.lock().await = None;
                return Err(error.into());
            }
        };
        let summary = Summary { rows, fields: serde_json::from_str(&json)? };
        for (name, value) in &summary.fields {
            sink.field(name, &serde_json::value::to_raw_value(value)?)?;
        }
        Ok(summary)
    }

    async fn client(&self) -> Result<Client> {
        let mut current = self.client.lock().await;
        if let Some(client) = current.as_ref().filter(|client| !client.is_closed()) {
            return Ok(client.clone());
        }
        let path = connection::ca_file()
            .context("QUIC always uses TLS; set GAMAY_CA_FILE to a copy of tls/ca.pem from a node's data directory")?;
        let ca = std::fs::read(&path).with_context(|| format!("read the CA file {}", path.display()))?;
        let mut failures = Vec::new();
        for address in &self.addresses {
            match Client::connect(address, &ca, connection::authorization().as_deref()).await {
                Ok(client) => return Ok(current.insert(client).clone()),
                Err(error) => failures.push(format!("{address}: {}", crate::error_chain(&error))),
            }
        }
        bail!("cannot connect to the broker at {}", failures.join("; or at "))
    }
}

impl Drop for QuicBroker {
    fn drop(&mut self) {
        if let Some(client) = self.client.get_mut().take() {
            self.runtime.block_on(client.close());
        }
    }
}

async fn copy_rows(rows: &mut Rows, sink: &mut dyn Sink) -> Result<u64> {
    let schema = rows.schema();
    let types: Option<_> = schema.fields().iter().map(|field| field.metadata().get("gamay.type").cloned()).collect();
    sink.columns(&Columns {
        column_names: schema.fields().iter().map(|field| field.name().clone()).collect(),
        column_data_types: types.context("a column of the result has no SQL type")?,
    })?;
    let (mut count, mut json) = (0, Vec::new());
    while let Some(batch) = rows.next_batch().await? {
        let encoder = RowEncoder::new(&batch)?;
        for row in 0..encoder.rows() {
            json.clear();
            encoder.write(row, &mut json)?;
            sink.row(serde_json::from_slice::<&serde_json::value::RawValue>(&json)?)?;
            count += 1;
        }
        // Lets Ctrl-C through even if the next batch is always ready.
        tokio::task::yield_now().await;
    }
    Ok(count)
}
