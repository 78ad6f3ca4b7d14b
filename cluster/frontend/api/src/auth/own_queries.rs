//! Lets a user cancel their own queries by `clientQueryId`. The broker's own list is shared by all users.

use super::caller::{CALLER, Port, Running};
use crate::{ApiError, AppState};
use cluster_auth::Principal;
use cluster_broker::answer::Answer;
use cluster_broker::request::QueryRequest;
use cluster_sql::Profile;
use cluster_types::ErrorCode;
use tokio::sync::oneshot;

/// Runs a query with the caller's permissions.
pub(crate) async fn answer(
    app: &AppState,
    query: QueryRequest,
    profile: Profile,
    database: Option<String>,
    correlation: Option<String>,
) -> Answer {
    let cancelled = CALLER.try_with(|caller| {
        let client_id = query.options.get("clientQueryId")?.to_owned();
        let account = caller.principal.as_ref().filter(|user| !user.is_admin())?.account();
        let (cancel, cancelled) = oneshot::channel();
        caller.port.running().push(Running { account, client_id, cancel });
        Some(cancelled)
    });
    let broker = super::caller::broker(app);
    let running = std::pin::pin!(broker.answer(query, profile, database, correlation));
    let Ok(Some(cancelled)) = cancelled else { return running.await };
    tokio::select! {
        answer = running => answer,
        _ = cancelled => broker.refuse(Answer::error(ErrorCode::QueryCancellation, "the query was cancelled")),
    }
}

pub(super) fn cancel(port: &Port, user: &Principal, client_id: &str) -> Result<String, ApiError> {
    let (mut running, account) = (port.running(), user.account());
    // Dropping the sender wakes the query.
    match running.extract_if(.., |query| query.account == account && query.client_id == client_id).count() {
        0 => Err(ApiError::not_found(format!("no query of yours with client id {client_id} runs on this port"))),
        _ => Ok(format!("Cancelled client query: {client_id}")),
    }
}
