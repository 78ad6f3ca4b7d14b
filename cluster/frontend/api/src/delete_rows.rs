//! `DELETE FROM t WHERE ...`, sent to a query route with POST. GET and the other protocols stay read-only.

use crate::parameters::{database, pairs};
use crate::{AppState, auth};
use axum::http::StatusCode;
use axum::http::request::Parts;
use cluster_broker::answer::{Answer, AnswerRows};
use cluster_minion::{DeleteRequest, Minion};
use cluster_sql::{Profile, ResultColumn, SqlError};
use cluster_statement::delete::{Delete, is_dry_run};
use cluster_types::{BrokerResponse, ErrorCode};
use serde_json::{Map, Value};
use shard_plan::eval::value::from_scalars;
use shard_plan::{Scalar, Type};
use std::sync::Arc;
use std::time::Instant;

pub(crate) async fn answer(
    app: &AppState,
    (head, body): (&Parts, &[u8]),
    delete: Result<Delete, SqlError>,
    profile: Profile,
) -> Answer {
    let started = Instant::now();
    let answer = async {
        let mut delete = delete?;
        delete.dry_run |= asks_dry_run(head, body)?;
        run(app, head, &delete, profile).await
    };
    let mut answer = app.broker.refuse(answer.await.unwrap_or_else(Answer::failed));
    answer.response.time_used_ms = started.elapsed().as_millis() as u64;
    answer
}

/// Other routes take `dryRun` as a parameter or in the body, so it must not be ignored in either place.
fn asks_dry_run(head: &Parts, body: &[u8]) -> Result<bool, SqlError> {
    let fields = serde_json::from_slice::<Map<String, Value>>(body).unwrap_or_default().into_iter();
    let given: Vec<_> = fields.map(|(name, value)| (name, value.to_string())).chain(pairs(head.uri.query())).collect();
    is_dry_run(given.iter().map(|(name, value)| (name.as_str(), value.trim_matches('"'))))
}

async fn run(app: &AppState, head: &Parts, delete: &Delete, profile: Profile) -> Result<Answer, SqlError> {
    let minion = head.extensions.get::<Arc<Minion>>();
    let minion = minion.ok_or_else(|| SqlError::validation("DELETE needs a router that is part of a cluster node"))?;
    let mut request = DeleteRequest::new(delete, profile, database(&head.headers).map(str::to_owned))
        .with_default_dialect(app.controller.dialect());
    let broker = auth::broker(app);
    let filter = request.plan(&broker).await.inspect_err(|error| {
        if error.code == ErrorCode::AccessDenied {
            auth::log_refused_delete(head, &delete.table);
        }
    })?;
    let table = filter.tables[0].raw_name();
    request.audit = auth::authorize_delete(head, &table, delete.dry_run).map_err(|error| match error.status {
        StatusCode::TOO_MANY_REQUESTS => SqlError::new(ErrorCode::TooManyRequests, error.message),
        _ => SqlError::new(ErrorCode::AccessDenied, error.message),
    })?;
    request.tables = Some(filter.tables.iter().map(|table| table.incarnation).collect());
    let deleted = if delete.dry_run {
        request.dry_run(&broker, &filter).await?
    } else {
        minion.delete_for(&broker, request).await?
    };
    let cells = [
        ("rows", Scalar::Long(deleted.rows as i64)),
        ("recoverableSegments", Scalar::Long(deleted.recoverable_segments as i64)),
        ("dryRun", Scalar::Boolean(delete.dry_run)),
        ("jobId", deleted.job.map_or(Scalar::Null(Type::STRING), |job| Scalar::String(job.into()))),
    ];
    let columns = cells.iter().map(|(name, cell)| ResultColumn { name: (*name).to_owned(), ty: cell.ty() }).collect();
    let arrays = cells.into_iter().map(|(_, cell)| from_scalars(cell.ty(), &[cell])).collect::<Result<_, _>>()?;
    let rows = AnswerRows { columns, batches: vec![cluster_leaf::ranking::batch_of(arrays, 1)?] };
    let response = BrokerResponse { num_rows_result_set: 1, tables_queried: vec![table], ..BrokerResponse::default() };
    Ok(Answer { rows: Some(rows), response, error: None })
}
