//! When to repeat a request.

use std::time::Duration;

use cluster_types::retry::{self, RetryPolicy};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService, ReqwestConnector,
};
use object_store::{ClientOptions, RetryConfig};
use reqwest::StatusCode;
use reqwest::header::{HeaderMap, RETRY_AFTER};

const RETRY: RetryPolicy = RetryPolicy::from_millis(100, 8_000);

/// Exponential backoff within a budget of total waiting time.
pub(super) struct Backoff {
    delays: retry::Backoff,
    left: Duration,
}

impl Backoff {
    /// For a server that reports overload or a temporary fault.
    pub(super) fn for_throttling() -> Backoff {
        Backoff { delays: RETRY.backoff(), left: Duration::from_secs(60) }
    }

    /// For connections that fail without progress: five more attempts.
    pub(super) fn for_connections() -> Backoff {
        Backoff { delays: RETRY.backoff(), left: (0..5).map(|retry| RETRY.delay_max(retry)).sum() }
    }

    /// Returns false at once if the budget is used up.
    pub(super) async fn wait(&mut self, at_least: Duration) -> bool {
        // Jitter must not change the number of attempts.
        let wait = self.delays.next_delay_max().max(at_least);
        let Some(left) = self.left.checked_sub(wait) else { return false };
        self.left = left;
        tokio::time::sleep(self.delays.next_delay().max(at_least)).await;
        true
    }

    /// Waits and returns true if the response calls for another attempt.
    pub(super) async fn retries(&mut self, status: StatusCode, headers: &HeaderMap) -> bool {
        let seconds = headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
        matches!(status.as_u16(), 408 | 429 | 500 | 502..=504)
            && self.wait(Duration::from_secs(seconds.unwrap_or(0))).await
    }
}

/// Short, so that a wrong endpoint or missing credentials fail fast.
pub(super) fn client_config() -> RetryConfig {
    RetryConfig { max_retries: 3, retry_timeout: Duration::from_secs(30), ..RetryConfig::default() }
}

/// Makes an object store's client wait out throttling.
#[derive(Debug)]
pub(super) struct Connector;

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(Transport(ReqwestConnector::default().connect(options)?)))
    }
}

#[derive(Debug)]
struct Transport(HttpClient);

#[async_trait::async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let mut backoff = Backoff::for_throttling();
        loop {
            let (head, body) = self.0.execute(request.clone()).await?.into_parts();
            if !backoff.retries(head.status, &head.headers).await {
                return Ok(HttpResponse::from_parts(head, body));
            }
        }
    }
}
