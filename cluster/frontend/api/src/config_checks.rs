//! What a schema may hold, and which stored documents are no longer valid.

use crate::parameters::database;
use crate::{ApiError, AppState};
use axum::Json;
use axum::extract::State;
use axum::http::HeaderMap;
use cluster_catalog::Table;
use cluster_controller::Controller;
use cluster_types::{Schema, error_chain, segment_value};
use serde_json::{Value, json};

/// Pinot's name, stored type, bytes (-1 if they vary) and whether it is a number.
const TYPES: [(&str, &str, i32, bool); 10] = [
    ("INT", "INT", 4, true),
    ("LONG", "LONG", 8, true),
    ("FLOAT", "FLOAT", 4, true),
    ("DOUBLE", "DOUBLE", 8, true),
    ("BIG_DECIMAL", "BIG_DECIMAL", -1, true),
    ("BOOLEAN", "INT", 4, false),
    ("TIMESTAMP", "LONG", 8, false),
    ("STRING", "STRING", -1, false),
    ("JSON", "STRING", -1, false),
    ("BYTES", "BYTES", -1, false),
];

/// The data types that each kind of field allows, with their default values
#[utoipa::path(get, path = "/schemas/fieldSpec", tag = "Schema",
    responses((status = 200, description = "`{\"fieldTypes\", \"dataTypes\"}`")))]
pub(crate) async fn field_spec() -> Json<Value> {
    let mut answer = json!({});
    for (name, stored, size, numeric) in TYPES {
        answer["dataTypes"][name] =
            json!({"storedType": stored, "size": size, "numeric": numeric, "sortable": name != "JSON"});
        for (kind, list) in
            [("DIMENSION", "dimensionFieldSpecs"), ("METRIC", "metricFieldSpecs"), ("DATE_TIME", "dateTimeFieldSpecs")]
        {
            // Asks the validator, so that this cannot disagree with it.
            let field =
                json!({"name": "c", "dataType": name, "format": "1:MILLISECONDS:EPOCH", "granularity": "1:DAYS"});
            let Ok(schema) = Schema::from_json(&json!({"schemaName": "s", list: [field]}).to_string()) else {
                continue;
            };
            let default =
                schema.columns().first().map(|column| segment_value::text(&column.default_null)).unwrap_or_default();
            let number = default.parse().ok().map(Value::Number);
            let default = number.unwrap_or_else(|| default.replace("inf", "Infinity").into());
            answer["fieldTypes"][kind]["allowedDataTypes"][name] = json!({"nullDefault": default});
        }
    }
    Json(answer)
}

/// The tables whose stored config would be refused now, for example after a forced schema change
#[utoipa::path(get, path = "/invalidconfigs", tag = "Table", responses((status = 200, description = "`{table: reason}`")))]
pub(crate) async fn invalid(State(app): State<AppState>, headers: HeaderMap) -> Result<Json<Value>, ApiError> {
    let database = database(&headers).map(str::to_owned);
    app.control(move |controller| {
        let state = controller.state();
        let selected = |name: &str| database.as_ref().is_none_or(|of| cluster_broker::database::contains(of, name));
        let tables = state.tables().filter(|table| selected(&table.name));
        let invalid =
            tables.filter_map(|table| Some((table.name.clone(), error_chain(&check(controller, table).err()?))));
        Ok::<_, ApiError>(Json(invalid.collect()))
    })
    .await
}

fn check(controller: &Controller, table: &Table) -> cluster_controller::Result<()> {
    controller.check_table(table.config()?.clone(), Some(&controller.schema_of(table)?)).map(drop)
}
