//! The CLI's HTTP client: one small agent, errors that say which address did not answer and what to do.

use super::connection;
use anyhow::{Context, Result, bail};
use serde_json::Value;
use std::fs::File;
use std::io::{Cursor, Read};
use std::path::Path;
use std::sync::mpsc;
use ureq::typestate::WithBody;
use ureq::{Agent, RequestBuilder, SendBody};

type Response = ureq::http::Response<ureq::Body>;

/// An answer: its status and its JSON (`Null` for an empty body, a string for text that is not JSON).
#[derive(Debug)]
pub struct Answer {
    pub status: u16,
    pub body: Value,
}

impl Answer {
    /// The body of a success, or the error that it holds.
    pub fn success(self) -> Result<Value> {
        if self.status < 300 {
            return Ok(self.body);
        }
        bail!("{}", error_text(&self.body).unwrap_or_else(|| format!("HTTP status {}", self.status)))
    }
}

fn error_text(body: &Value) -> Option<String> {
    match body {
        Value::String(text) if !text.is_empty() => Some(text.clone()),
        Value::Object(object) => object.get("error").and_then(Value::as_str).map(str::to_owned),
        _ => None,
    }
}

/// The broker's address where none is given: `GAMAY_BROKER`, else Pinot's port on this host.
pub fn broker_address() -> String {
    std::env::var("GAMAY_BROKER").unwrap_or_else(|_| format!("{}://127.0.0.1:8099", connection::default_scheme()))
}

/// The controller's address where none is given: `GAMAY_CONTROLLER`, else Pinot's port on this host.
pub fn controller_address() -> String {
    std::env::var("GAMAY_CONTROLLER").unwrap_or_else(|_| format!("{}://127.0.0.1:9000", connection::default_scheme()))
}

/// One of a node's two addresses.
#[derive(Debug, Clone)]
pub struct Client {
    base: String,
    role: &'static str,
    agent: Agent,
}

impl Client {
    pub fn controller(url: &str) -> Result<Client> {
        Client::new(url, "controller")
    }

    pub fn broker(url: &str) -> Result<Client> {
        Client::new(url, "broker")
    }

    pub(super) fn new(url: &str, role: &'static str) -> Result<Client> {
        let (base, agent) = connection::choose(url, role)?;
        Ok(Client { base, role, agent })
    }

    pub fn base(&self) -> &str {
        &self.base
    }

    pub fn get(&self, path: &str) -> Result<Answer> {
        self.read(self.agent.get(self.url(path)).call())
    }

    /// A GET that sees every acknowledged change. For reads that decide what is skipped, deleted or overwritten.
    pub(super) fn get_latest(&self, path: &str) -> Result<Answer> {
        self.read(self.agent.get(self.url(path)).header(cluster_api::CONSISTENT_READ_HEADER, "true").call())
    }

    /// Waits until queries see every segment that the controller has for a table.
    pub(super) fn await_brokers(&self, table: &str) -> Result<()> {
        let request = self.agent.get(self.url(&format!("/segments/{}/metadata?type=OFFLINE", encode(table))));
        self.read(request.header(cluster_api::AWAIT_BROKERS_HEADER, "true").call())?.success().map(drop)
    }

    /// A GET, or a POST of `body`, that gives up on a frozen node.
    pub(super) fn call_within(&self, path: &str, body: Option<&Value>, limit: std::time::Duration) -> Result<Answer> {
        self.read(match body {
            None => self.agent.get(self.url(path)).config().timeout_global(Some(limit)).build().call(),
            Some(body) => self.agent.post(self.url(path)).config().timeout_global(Some(limit)).build().send_json(body),
        })
    }

    /// Keeps a push's lease while `work` runs.
    pub(super) fn renewing_push<T>(&self, id: &str, work: impl FnOnce() -> T) -> T {
        const INTERVAL: std::time::Duration = std::time::Duration::from_secs(15);
        let (_working, ended) = mpsc::channel::<()>();
        let (client, path) = (self.clone(), format!("/pushes/{id}/renew"));
        std::thread::spawn(move || {
            while ended.recv_timeout(INTERVAL) == Err(mpsc::RecvTimeoutError::Timeout) {
                // If the push is lost, its next call says so.
                let _ = client.post(&path, &Value::Null);
            }
        });
        work()
    }

    /// Gets a config with its secrets unmasked. If it has any, only an administrator may.
    pub(super) fn get_with_secrets(&self, path: &str) -> Result<Answer> {
        self.read(self.agent.get(self.url(path)).header("X-Gamay-Show-Secrets", "true").call())
    }

    /// Writes the body of an answer into a file.
    pub fn get_file(&self, path: &str, file: &Path) -> Result<()> {
        let response = self.answered(self.agent.get(self.url(path)).call())?;
        if !response.status().is_success() {
            return self.whole(response)?.success().map(drop);
        }
        let mut out = File::create(file).with_context(|| format!("create {}", file.display()))?;
        let copied = std::io::copy(&mut response.into_body().into_reader(), &mut out).and_then(|_| out.sync_all());
        copied.with_context(|| format!("copy {} into {}", self.url(path), file.display()))
    }

    pub fn delete(&self, path: &str) -> Result<Answer> {
        self.read(self.agent.delete(self.url(path)).call())
    }

    pub fn post(&self, path: &str, body: &Value) -> Result<Answer> {
        // A route that reads no body closes the connection if one arrives late, which would fail the next call.
        if body.is_null() && path.starts_with("/pushes") {
            return self.read(self.agent.post(self.url(path)).send(""));
        }
        self.read(self.agent.post(self.url(path)).send_json(body))
    }

    /// Posts, and hands the answer's body out while it comes. A failure without `exceptions` is an error.
    pub fn post_streamed(&self, path: &str, body: &Value) -> Result<Box<dyn Read>> {
        let response = self.answered(self.agent.post(self.url(path)).send_json(body))?;
        if response.status().is_success() {
            return Ok(Box::new(response.into_body().into_reader()));
        }
        let answer = self.whole(response)?;
        if answer.body.get("exceptions").is_some_and(Value::is_array) {
            return Ok(Box::new(Cursor::new(answer.body.to_string())));
        }
        answer.success()?;
        bail!("what answers at {} is not a broker", self.base)
    }

    /// For a route that reads no body: see `post`.
    pub(super) fn put_empty(&self, path: &str) -> Result<Answer> {
        self.read(self.agent.put(self.url(path)).send(""))
    }

    pub fn put(&self, path: &str, body: &Value) -> Result<Answer> {
        self.read(self.agent.put(self.url(path)).send_json(body))
    }

    /// Sends a file as the body.
    pub fn put_file(&self, path: &str, file: &Path) -> Result<Answer> {
        self.send_file(self.agent.put(self.url(path)), file)
    }

    pub fn post_file(&self, path: &str, file: &Path) -> Result<Answer> {
        self.send_file(self.agent.post(self.url(path)), file)
    }

    /// Appends JSON lines to a table's embedded stream.
    pub(super) fn post_rows(&self, table: &str, key: Option<&str>, lines: &[u8]) -> Result<Answer> {
        let request = self.agent.post(self.url(&format!("/tables/{}/rows", encode(table))));
        let request = request.config().timeout_global(Some(std::time::Duration::from_secs(60))).build();
        let request = key.into_iter().fold(request, |request, key| request.header("Idempotency-Key", key.as_bytes()));
        self.read(request.header("Content-Type", "application/x-ndjson").send(lines))
    }

    fn send_file(&self, request: RequestBuilder<WithBody>, file: &Path) -> Result<Answer> {
        let mut file = File::open(file).with_context(|| format!("open {}", file.display()))?;
        let request = request.header("Content-Type", "application/octet-stream");
        self.read(request.send(SendBody::from_reader(&mut file)))
    }

    fn url(&self, path: &str) -> String {
        format!("{}{path}", self.base)
    }

    fn read(&self, sent: Result<Response, ureq::Error>) -> Result<Answer> {
        self.whole(self.answered(sent)?)
    }

    fn answered(&self, sent: Result<Response, ureq::Error>) -> Result<Response> {
        if sent.as_ref().is_err_and(|error| error.to_string().contains("certificate")) {
            let advice = "set GAMAY_CA_FILE to a copy of tls/ca.pem from a node's data directory, or to the CA that \
                          signed its --tls-cert, which must not be a CA certificate itself";
            return sent.with_context(|| format!("cannot verify the {} at {}; {advice}", self.role, self.base));
        }
        sent.with_context(|| {
            format!(
                "no answer from the {} at {}; is a node running? `gamay start --data-dir DIR` starts one",
                self.role, self.base
            )
        })
    }

    fn whole(&self, mut response: Response) -> Result<Answer> {
        let status = response.status().as_u16();
        const BODY_BYTES_MAX: u64 = 4 << 30;
        let text = response.body_mut().with_config().limit(BODY_BYTES_MAX).read_to_string();
        let text = text.with_context(|| format!("the answer of {} broke off", self.base))?;
        let body =
            if text.is_empty() { Value::Null } else { serde_json::from_str(&text).unwrap_or(Value::String(text)) };
        Ok(Answer { status, body })
    }
}

/// For commands that use both addresses: one may be a default that leads to another node on this host.
pub(super) fn check_same_cluster(controller: &Client, broker: &Client) -> Result<()> {
    let info = broker.get("/cluster/info")?;
    // Brokers of earlier releases do not name their cluster.
    if info.status == 404 {
        return Ok(());
    }
    if info.success()?["clusterId"] != controller.get("/cluster/info")?.success()?["clusterId"] {
        bail!(
            "the controller at {} and the broker at {} belong to different clusters; pass both --controller and \
             --broker, or set GAMAY_CONTROLLER and GAMAY_BROKER",
            controller.base,
            broker.base
        );
    }
    Ok(())
}

/// A path segment or query value, percent-encoded.
pub fn encode(text: &str) -> String {
    use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
    utf8_percent_encode(text, ESCAPED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_safe_in_a_path() {
        assert_eq!(encode("a b/ü?x"), "a%20b%2F%C3%BC%3Fx");
    }

    #[test]
    fn an_address_that_does_not_answer_is_named() {
        let closed = {
            let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
            listener.local_addr().unwrap()
        };
        let client = Client::controller(&format!("http://{closed}/")).unwrap();
        let error = format!("{:#}", client.get("/health").unwrap_err());
        assert!(error.contains(&closed.to_string()) && error.contains("gamay start"), "{error}");
        assert_eq!(Client::broker("localhost:8099").unwrap().base(), "http://localhost:8099");
        assert!(Client::broker("ftp://localhost:8099").is_err());
    }
}
