//! An HTTP transport that repeats an upload while the bucket throttles it.

use cluster_types::retry::RetryPolicy;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService, ReqwestConnector,
};
use std::time::{Duration, Instant};

/// The client's own retries have the same limit, so it does not start again when this has passed.
pub(crate) const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY: RetryPolicy = RetryPolicy::from_millis(100, 2_000);

#[derive(Debug)]
pub(crate) struct Connector;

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
        if !is_part_of_upload(&request) {
            return self.0.execute(request).await;
        }
        let (started, mut backoff) = (Instant::now(), RETRY.backoff());
        loop {
            let response = self.0.execute(request.clone()).await?;
            if !matches!(response.status().as_u16(), 429 | 503) || started.elapsed() > RETRY_TIMEOUT {
                return Ok(response);
            }
            drop(response);
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }
}

/// An upload ends with a HEAD. A download does better to try another copy, and nothing should wait for a deletion.
fn is_part_of_upload(request: &HttpRequest) -> bool {
    // S3 and Azure delete with a POST.
    let is_deletion = request.uri().query().is_some_and(|query| query == "delete" || query.contains("comp=batch"));
    matches!(request.method().as_str(), "PUT" | "POST" | "HEAD") && !is_deletion
}
