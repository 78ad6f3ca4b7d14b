//! Lead controllers: Pinot's resource of 24 partitions.

use super::extract::Path;
use super::parameters::in_database;
use super::{ApiError, AppState};
use crate::cluster::directory::Directory;
use axum::Json;
use axum::extract::State;
use axum::http::HeaderMap;
use cluster_catalog::topology::LEAD_PARTITIONS;
use cluster_controller::leads::partition_of;
use cluster_controller::settings::Settings;
use cluster_types::TableName;
use serde_json::{Map, Value, json};

/// With the resource disabled, Pinot lists no partitions.
fn answer(directory: &Directory, partitions: impl IntoIterator<Item = (u32, Vec<String>)>) -> Json<Value> {
    let enabled = Settings::of(directory.state.configs()).lead_partitions_enabled;
    let mut entries = Map::new();
    for (number, tables) in partitions.into_iter().filter(|_| enabled) {
        let entry = json!({"leadControllerId": directory.lead(number), "tableNames": tables});
        entries.insert(format!("leadControllerResource_{number}"), entry);
    }
    Json(json!({"leadControllerEntryMap": entries, "leadControllerResourceEnabled": enabled}))
}

/// Leaders of all tables
#[utoipa::path(get, path = "/leader/tables", tag = "Leader", responses((status = 200, description = "tables by partition")))]
pub async fn tables(State(app): State<AppState>) -> Json<Value> {
    let directory = Directory::of(&app);
    let mut led = vec![Vec::new(); LEAD_PARTITIONS as usize];
    for table in directory.state.tables() {
        led[partition_of(&table.raw_name()) as usize].push(table.name.clone());
    }
    answer(&directory, (0..).zip(led))
}

/// The leader of a table
#[utoipa::path(get, path = "/leader/tables/{tableName}", tag = "Leader", params(("tableName" = String, Path)),
    responses((status = 200, description = "its partition and leader")))]
pub(crate) async fn table_in_database(
    app: State<AppState>,
    Path(name): Path<String>,
    headers: HeaderMap,
) -> Result<Json<Value>, ApiError> {
    table(app, Path(in_database(&name, &headers)?)).await
}

/// The same for a fully qualified table name.
pub async fn table(State(app): State<AppState>, Path(name): Path<String>) -> Result<Json<Value>, ApiError> {
    let raw = TableName::parse(&name).map_err(|e| ApiError::bad_request(e.to_string()))?.raw();
    Ok(answer(&Directory::of(&app), [(partition_of(&raw), vec![name])]))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Values of Kafka's own test of the same function.
    #[test]
    fn murmur2_as_kafka_has_it() {
        for (text, expected) in [
            ("21", -973_932_308i32),
            ("foobar", -790_332_482),
            ("a-little-bit-long-string", -985_981_536),
            ("a-little-bit-longer-string", -1_486_304_829),
            ("lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8", -58_897_971),
        ] {
            assert_eq!(partition_of(text).cast_signed(), (expected & i32::MAX) % 24, "{text}");
        }
    }
}
