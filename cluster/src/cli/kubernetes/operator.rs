//! `gamay kubernetes operator`: the HTTPS server for admission and enrollment.

use super::api_server::ApiServer;
use super::https::read;
use super::{admission, enrollment, reconciler};
use anyhow::{Context, Result, anyhow, ensure};
use axum::extract::{DefaultBodyLimit, Path, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::routing::{get, post};
use axum::{Json, Router};
use cluster_base::net::tls::Tls;
use cluster_base::net::{listener, serve};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::Value;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Semaphore;

const PORT: u16 = 8443;
/// Less than the webhook's timeout: `kubectl drain` retries after a refusal, but not after a failed call.
const DECISION_TIMEOUT: Duration = Duration::from_secs(20);
const DECISIONS_MAX: usize = 16;
const REQUEST_BYTES_MAX: usize = 2 << 20;
const KEY_BYTES_MIN: usize = 32;

/// Let pods join, and send their evictions and deletions through the maintenance gate
#[derive(Debug, clap::Args)]
pub(super) struct OperatorArgs {
    /// Address on whose port 8443 to listen
    #[arg(long, value_name = "ADDRESS")]
    listen: IpAddr,
    /// Directory with tls.crt, tls.key and webhook-key
    #[arg(long, value_name = "DIR")]
    credentials: PathBuf,
    /// Address of the Kubernetes API
    #[arg(long, value_name = "URL", default_value = "https://kubernetes.default.svc")]
    pub api_server: String,
    /// Namespace of the Helm release
    #[arg(long, value_name = "NAME")]
    pub namespace: String,
    /// Name of the Helm release
    #[arg(long, value_name = "NAME")]
    pub release: String,
    /// Addresses of the Gamay controllers
    #[arg(long, value_name = "URL,...", value_delimiter = ',', required = true)]
    pub controllers: Vec<String>,
    /// Secret with the cluster's ca.pem and an administrator's token
    #[arg(long, value_name = "NAME")]
    pub secret: String,
    /// The pod that may found a cluster while the Secret is missing or empty (default: none)
    #[arg(long, value_name = "POD")]
    pub founder: Option<String>,
    /// How many controller pods must have empty volumes before a cluster is founded
    #[arg(long, value_name = "N", default_value_t = 3)]
    pub expected_controllers: usize,
    /// Node label that names the zone
    #[arg(long, value_name = "LABEL")]
    pub zone_label: String,
    /// Node label that names the SKU
    #[arg(long, value_name = "LABEL")]
    pub sku_label: String,
    /// After this time a pod that has not come back loses its claim, and counts as failed
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u32).range(600..=604_800))]
    pub max_away_seconds: u32,
    /// Let the only replica, broker or controller stop
    #[arg(long)]
    pub allow_downtime: bool,
}

struct Operator {
    args: OperatorArgs,
    /// Part of the webhook's URL. By default the API server has no other way to identify itself to a webhook.
    webhook_key: String,
    // Separate, so that neither kind of call can starve the other.
    admissions: Arc<Semaphore>,
    enrollments: Arc<Semaphore>,
}

pub(super) fn run(args: OperatorArgs) -> Result<()> {
    let tls = load_tls(&args).with_context(|| format!("load the certificate in {}", args.credentials.display()))?;
    let webhook_key = read(&args.credentials.join("webhook-key"))?.trim().to_owned();
    ensure!(webhook_key.len() >= KEY_BYTES_MIN, "webhook-key needs at least {KEY_BYTES_MIN} characters");
    let socket = listener::bind("operator", args.listen, PORT)?;
    let slots = || Arc::new(Semaphore::new(DECISIONS_MAX));
    let operator = Arc::new(Operator { args, webhook_key, admissions: slots(), enrollments: slots() });
    let routes = Router::new()
        .route("/health", get(|| async { "OK" }))
        .route("/admit/{key}", post(admit))
        .route("/enroll", post(enroll))
        .layer(DefaultBodyLimit::max(REQUEST_BYTES_MAX))
        .with_state(operator.clone());

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let served: Result<()> = runtime.block_on(async {
        let mut terminate = signal(SignalKind::terminate())?;
        let (stop, stopping) = tokio::sync::watch::channel(false);
        tokio::spawn(async move {
            terminate.recv().await;
            stop.send_replace(true);
        });
        let reconciling = tokio::task::spawn_blocking(move || reconciler::run(&operator.args));
        let limits = serve::Limits { drain: DECISION_TIMEOUT, ..serve::Limits::default() };
        tokio::select! {
            served = serve::serve_with(socket, routes, limits, Some(tls), stopping) => served.context("serve HTTPS"),
            _ = reconciling => Err(anyhow!("the reconciler has failed")),
        }
    });
    runtime.shutdown_background();
    served
}

fn load_tls(args: &OperatorArgs) -> Result<Tls> {
    let chain = read(&args.credentials.join("tls.crt"))?;
    let chain = CertificateDer::pem_slice_iter(chain.as_bytes()).collect::<Result<Vec<_>, _>>()?;
    let key = PrivateKeyDer::from_pem_slice(read(&args.credentials.join("tls.key"))?.as_bytes())?;
    let builder = rustls::ServerConfig::builder_with_provider(cluster_transport::crypto_provider());
    Ok(Tls::new(builder.with_safe_default_protocol_versions()?.with_no_client_auth().with_single_cert(chain, key)?))
}

async fn admit(
    State(operator): State<Arc<Operator>>,
    Path(key): Path<String>,
    Json(review): Json<Value>,
) -> Result<Json<Value>, StatusCode> {
    if !equal_in_constant_time(&key, &operator.webhook_key) {
        return Err(StatusCode::FORBIDDEN);
    }
    let uid = review["request"]["uid"].clone();
    let slots = operator.admissions.clone();
    let decision = decide(operator, slots, move |api| admission::admit(api, &review["request"])).await;
    Ok(Json(admission::response(&uid, &decision)))
}

async fn enroll(
    State(operator): State<Arc<Operator>>,
    headers: HeaderMap,
    Json(request): Json<enrollment::Request>,
) -> Result<Json<enrollment::Enrollment>, (StatusCode, String)> {
    let unknown = || (StatusCode::UNAUTHORIZED, "only a pod of this release may enroll".to_owned());
    let token = headers.get(header::AUTHORIZATION).and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
    let token = token.ok_or_else(unknown)?.to_owned();
    let slots = operator.enrollments.clone();
    let enrolled = decide(operator, slots, move |api| {
        api.authenticate(&token)?.map(|pod| enrollment::enroll(api, &pod, request)).transpose()
    });
    let enrolled = enrolled.await.map_err(|error| (StatusCode::SERVICE_UNAVAILABLE, format!("{error:#}")))?;
    enrolled.map(Json).ok_or_else(unknown)
}

/// Runs blocking calls within the limits on concurrency and time.
async fn decide<T: Send + 'static>(
    operator: Arc<Operator>,
    slots: Arc<Semaphore>,
    work: impl FnOnce(&ApiServer<'_>) -> Result<T> + Send + 'static,
) -> Result<T> {
    let deadline = tokio::time::Instant::now() + DECISION_TIMEOUT;
    let slot = tokio::time::timeout_at(deadline, slots.acquire_owned()).await.context("the operator is busy")??;
    let running = tokio::task::spawn_blocking(move || -> Result<T> {
        let _slot = slot;
        let api = ApiServer::new(&operator.args)?;
        work(&api)
    });
    tokio::time::timeout_at(deadline, running).await.context("the cluster has not decided yet")??
}

fn equal_in_constant_time(given: &str, secret: &str) -> bool {
    let difference = given.bytes().zip(secret.bytes()).fold(0_u8, |all, (a, b)| std::hint::black_box(all | (a ^ b)));
    given.len() == secret.len() && difference == 0
}
