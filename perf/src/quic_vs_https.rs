//! Compares QUIC with HTTPS on a temporary node with TLS and login.
//!
//! Each protocol has one open, uncompressed connection, and they take turns. Times include decoding and checking every value.

use anyhow::{Context, Result, ensure};
use arrow_array::cast::AsArray;
use arrow_array::types::{Float64Type, Int64Type};
use clap::Args;
use cluster_client::{Client, Rows};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::io::{BufRead, BufReader};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Instant;
use ureq::tls::{Certificate, RootCerts, TlsConfig};

const SELECT: &str = "SELECT id, name, price FROM items";

#[derive(Args)]
pub struct Options {
    /// The gamay binary
    gamay: PathBuf,
    /// Rows in the table
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(i64).range(1..=10_000_000))]
    rows: i64,
    /// Timed lookups per protocol
    #[arg(long, default_value_t = 5000, value_parser = clap::value_parser!(i64).range(1..=10_000_000))]
    lookups: i64,
    /// Timed reads of the whole table per protocol
    #[arg(long, default_value_t = 9, value_parser = clap::value_parser!(i64).range(1..=1000))]
    scans: i64,
}

struct Node(Child);

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// Returns the node with its URLs by name.
fn start(gamay: &Path, data: &Path) -> Result<(Node, HashMap<String, String>)> {
    let ports = ["controller", "broker", "postgres", "flight", "quic", "query", "control", "bulk"];
    let mut command = Command::new(gamay);
    command.args(["start", "--secure", "--data-dir"]).arg(data).args(ports.map(|name| format!("--{name}-port=0")));
    let mut node = Node(command.env("GAMAY_LOG", "error").stdout(Stdio::piped()).spawn().context("start gamay")?);
    let lines = BufReader::new(node.0.stdout.as_mut().context("no output")?).lines().map_while(Result::ok);
    let entry = |line: String| line.split_once(' ').map(|(name, url)| (name.to_owned(), url.trim().to_owned()));
    let urls: HashMap<_, _> = lines.take_while(|line| line != "ready").filter_map(entry).collect();
    ensure!(urls.contains_key("quic"), "the node did not start");
    Ok((node, urls))
}

fn item(id: i64) -> (i64, String, f64) {
    (id, format!("item-{}", id % 1000), (id % 9973) as f64 / 4.0)
}

fn checksum(id: i64, name: &str, price: f64) -> i64 {
    id + name.len() as i64 + (price * 4.0) as i64
}

fn expected(ids: Range<i64>) -> i64 {
    ids.map(item).map(|(id, name, price)| checksum(id, &name, price)).sum()
}

fn sum_json(body: &[u8]) -> Result<i64> {
    #[derive(Deserialize)]
    struct Response<'a> {
        #[serde(borrow, rename = "resultTable")]
        table: Table<'a>,
    }
    #[derive(Deserialize)]
    struct Table<'a> {
        #[serde(borrow)]
        rows: Vec<(i64, &'a str, f64)>,
    }
    let response: Response<'_> = serde_json::from_slice(body)?;
    Ok(response.table.rows.into_iter().map(|(id, name, price)| checksum(id, name, price)).sum())
}

async fn sum_arrow(query: impl Future<Output = Result<Rows, cluster_client::Error>>) -> Result<i64> {
    let (mut rows, mut sum) = (query.await?, 0);
    while let Some(batch) = rows.next_batch().await? {
        let (ids, names) = (batch.column(0).as_primitive::<Int64Type>(), batch.column(1).as_string::<i32>());
        let prices = batch.column(2).as_primitive::<Float64Type>();
        sum += (0..batch.num_rows()).map(|n| checksum(ids.value(n), names.value(n), prices.value(n))).sum::<i64>();
    }
    Ok(sum)
}

/// Its name, and a query that takes the first id and returns the checksum.
type Contender<'a> = (&'static str, &'a dyn Fn(i64) -> Result<i64>);

/// The median milliseconds of each contender, after a warm-up. `ids` gives the rows that a round must return.
fn compare(rounds: i64, ids: impl Fn(i64) -> Range<i64>, contenders: &[Contender<'_>]) -> Result<Value> {
    let mut times = vec![Vec::new(); contenders.len()];
    let warm_up = rounds / 10 + 1;
    for round in 0..warm_up + rounds {
        let sum = expected(ids(round));
        // Rotated, because the first one warms the caches for the others.
        for index in (0..contenders.len()).map(|turn| (turn + round as usize) % contenders.len()) {
            let ((name, query), started) = (contenders[index], Instant::now());
            ensure!(query(ids(round).start)? == sum, "{name} returned wrong rows");
            if round >= warm_up {
                times[index].push(started.elapsed().as_micros());
            }
        }
    }
    times.iter_mut().for_each(|times| times.sort_unstable());
    Ok(contenders.iter().zip(times).map(|((name, _), times)| (*name, times[times.len() / 2] as f64 / 1e3)).collect())
}

pub fn run(args: &Options) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let (data, csv) = (folder.path().join("data"), folder.path().join("items.csv"));
    let (_node, urls) = start(&args.gamay, &data)?;
    let ca = std::fs::read(data.join("tls/ca.pem"))?;
    let bearer = format!("Bearer {}", std::fs::read_to_string(data.join("admin.token"))?.trim());

    let roots = RootCerts::new_with_certs(&[Certificate::from_pem(&ca)?]);
    let tls =
        TlsConfig::builder().root_certs(roots).unversioned_rustls_crypto_provider(cluster_transport::crypto_provider());
    let agent = ureq::Agent::config_builder().tls_config(tls.build()).proxy(None).build().new_agent();
    let post = |role: &str, path: &str, body: Value| -> Result<Vec<u8>> {
        let request = agent.post(format!("{}{path}", urls[role])).header("Authorization", &bearer);
        let request = request.header("Accept-Encoding", "identity").header("Content-Type", "application/json");
        Ok(request.send(body.to_string())?.body_mut().with_config().limit(1 << 32).read_to_vec()?)
    };

    let columns = [("id", "LONG"), ("name", "STRING"), ("price", "DOUBLE")]
        .map(|(name, ty)| json!({"name": name, "dataType": ty}));
    post("controller", "/schemas", json!({"schemaName": "items", "dimensionFieldSpecs": columns}))?;
    let indexes = json!({"sortedColumn": ["id"]});
    post("controller", "/tables", json!({"tableName": "items", "tableType": "OFFLINE", "tableIndexConfig": indexes}))?;
    let lines: String = (0..args.rows).map(item).map(|(id, name, price)| format!("{id},{name},{price}\n")).collect();
    std::fs::write(&csv, format!("id,name,price\n{lines}"))?;
    let mut ingest = Command::new(&args.gamay);
    ingest.arg("ingest").arg(&csv).args(["--table", "items"]).env("GAMAY_CA_FILE", data.join("tls/ca.pem"));
    ingest.envs([
        ("GAMAY_CONTROLLER", &urls["controller"]),
        ("GAMAY_BROKER", &urls["broker"]),
        ("GAMAY_TOKEN", &bearer),
    ]);
    let loaded = ingest.output()?;
    ensure!(loaded.status.success(), "{}", String::from_utf8_lossy(&loaded.stderr));

    // One thread, like the HTTPS client.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let client = runtime.block_on(Client::connect(urls["quic"].trim_start_matches("quic://"), &ca, Some(&bearer)))?;
    let statement = runtime.block_on(client.prepare(&format!("{SELECT} WHERE id = ?"), &[]))?;
    let https = |sql: &str| sum_json(&post("broker", "/query", json!({"sql": sql}))?);
    let quic = |sql: &str| runtime.block_on(sum_arrow(client.query(sql, &[], &[])));
    let lookup = compare(
        args.lookups,
        |round| round * 7919 % args.rows..round * 7919 % args.rows + 1,
        &[
            ("https", &|id: i64| https(&format!("{SELECT} WHERE id = {id}"))),
            ("quic", &|id: i64| quic(&format!("{SELECT} WHERE id = {id}"))),
            ("quicPrepared", &|id: i64| runtime.block_on(sum_arrow(statement.execute(&[id.into()], &[])))),
        ],
    )?;
    let scan = compare(args.scans, |_| 0..args.rows, &[("https", &|_| https(SELECT)), ("quic", &|_| quic(SELECT))])?;
    println!("{:#}", json!({"rows": args.rows, "lookupP50Ms": lookup, "allRowsP50Ms": scan}));
    Ok(())
}
