//! Routes that examine a query: its validity, tables and fingerprint, and its result in both SQL modes.

use crate::parameters::database;
use crate::{ApiError, AppState, auth, receive};
use axum::Json;
use axum::extract::{Request, State};
use cluster_broker::request::QueryRequest;
use cluster_sql::Profile;
use cluster_statement::lexer::{self, Kind};
use serde_json::{Value, json};

const BODY_BYTES_MAX: usize = 1 << 20;
/// Compared results are held as JSON values, outside any query's budget.
const COMPARED_BYTES_MAX: usize = 1 << 20;

/// The body and the database.
async fn read(request: Request) -> Result<(Value, Option<String>), ApiError> {
    let database = database(request.headers()).map(str::to_owned);
    Ok((receive::json(request, BODY_BYTES_MAX).await?, database))
}

/// The query under `key`, or else under `sql`.
fn query(body: &Value, key: &str) -> Result<QueryRequest, ApiError> {
    let options = body.get("queryOptions").cloned().unwrap_or_else(|| "".into());
    let request = json!({"sql": body.get(key).unwrap_or(&body["sql"]), "queryOptions": options});
    QueryRequest::from_json(request.to_string().as_bytes()).map_err(|error| ApiError::bad_request(error.message))
}

/// Plan a query without running it
#[utoipa::path(post, path = "/validateMultiStageQuery", tag = "Query", request_body = Value,
    responses((status = 200, description = "`{\"compiledSuccessfully\", \"errorMessage\", \"errorCode\"}`")))]
pub(crate) async fn validate(State(app): State<AppState>, request: Request) -> Result<Json<Value>, ApiError> {
    let (body, database) = read(request).await?;
    if let Some(key) =
        ["sqls", "schemas", "tableConfigs", "logicalTableConfigs"].iter().find(|key| !body[**key].is_null())
    {
        return Err(ApiError::bad_request(format!("`{key}` is not supported; send one `sql` on existing tables")));
    }
    let error = auth::broker(&app).resolve_tables(query(&body, "sql")?, database).await.err();
    Ok(Json(json!({
        "compiledSuccessfully": error.is_none(),
        "errorMessage": error.as_ref().map(ToString::to_string),
        "errorCode": error.map(|error| error.code.name()),
    })))
}

/// The tables that a query reads
#[utoipa::path(post, path = "/query/tableNames", tag = "Query", request_body = Value, responses((status = 200, description = "names")))]
pub(crate) async fn table_names(State(app): State<AppState>, request: Request) -> Result<Json<Vec<String>>, ApiError> {
    let (body, database) = read(request).await?;
    let tables = auth::broker(&app).resolve_tables(query(&body, "sql")?, database).await;
    tables.map(Json).map_err(|error| ApiError::bad_request(error.to_string()))
}

/// A query without its literals, comments and layout, and a hash of that
#[utoipa::path(post, path = "/query/sql/queryFingerprint", tag = "Query", request_body = Value,
    responses((status = 200, description = "`{\"queryHash\", \"fingerprint\"}`")))]
pub(crate) async fn fingerprint(request: Request) -> Result<Json<Value>, ApiError> {
    let (sql, mut text) = (query(&read(request).await?.0, "sql")?.sql, String::new());
    for token in lexer::tokens(&sql).map_err(|error| ApiError::bad_request(error.to_string()))? {
        match token.kind {
            // Lists of any length are alike.
            Kind::Text | Kind::Number if text.ends_with(" in ( ? ,") => text.truncate(text.len() - 2),
            Kind::Text | Kind::Number => text.push_str(" ?"),
            Kind::Word => text.extend([" ", &token.text(&sql).to_lowercase()]),
            _ => text.extend([" ", token.text(&sql)]),
        }
    }
    let text = text.trim_matches([' ', ';']);
    Ok(Json(json!({"queryHash": format!("{:016x}", xxhash_rust::xxh3::xxh3_64(text.as_bytes())), "fingerprint": text})))
}

/// Run `sql`, or `sqlV1` and `sqlV2`, in the single-stage and the multi-stage mode, and name the differences
#[utoipa::path(post, path = "/query/compare", tag = "Query", request_body = Value,
    responses((status = 200, description = "`{\"v1Response\", \"v2Response\", \"comparisonAnalysis\"}`")))]
pub(crate) async fn compare(State(app): State<AppState>, request: Request) -> Result<Json<Value>, ApiError> {
    let (body, database) = read(request).await?;
    let v1 = run(&app, query(&body, "sqlV1")?, Profile::Sse, database.clone()).await?;
    let v2 = run(&app, query(&body, "sqlV2")?, Profile::Mse, database).await?;
    let sorted_rows = |response: &Value| {
        let mut rows: Vec<_> =
            response["resultTable"]["rows"].as_array().into_iter().flatten().map(Value::to_string).collect();
        rows.sort_unstable();
        rows
    };
    let types = |response: &Value| response["resultTable"]["dataSchema"]["columnDataTypes"].clone();
    let findings = [
        (v1["exceptions"] != json!([]), "the single-stage query failed"),
        (v2["exceptions"] != json!([]), "the multi-stage query failed"),
        (types(&v1) != types(&v2), "the column types differ"),
        (sorted_rows(&v1) != sorted_rows(&v2), "the rows differ"),
    ];
    let analysis: Vec<_> = findings.iter().filter(|(found, _)| *found).map(|(_, finding)| finding).collect();
    Ok(Json(json!({"v1Response": v1, "v2Response": v2, "comparisonAnalysis": analysis})))
}

async fn run(app: &AppState, query: QueryRequest, mode: Profile, database: Option<String>) -> Result<Value, ApiError> {
    let tokens = lexer::tokens(&query.sql).unwrap_or_default();
    if tokens.windows(2).any(|pair| pair[0].is_word(&query.sql, "delete") && pair[1].is_word(&query.sql, "from")) {
        return Err(ApiError::bad_request("only queries can be compared, not DELETE"));
    }
    let mut json = Vec::new();
    for chunk in auth::broker(app).answer(query, mode, database, None).await.into_chunks() {
        json.extend_from_slice(&chunk);
        if json.len() > COMPARED_BYTES_MAX {
            return Err(ApiError::bad_request(format!(
                "a compared result may have {COMPARED_BYTES_MAX} bytes; add a LIMIT"
            )));
        }
    }
    serde_json::from_slice(&json).map_err(|error| ApiError::internal(error.to_string()))
}
