//! Replays the quickstart's flights into a real-time table.

use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::client::Client;
use super::ingest::follow::{create_table, table_config, table_exists};

pub(super) const TABLE: &str = "flights_live";
const COLUMNS: [(&str, &str); 7] = [
    ("carrier", "STRING"),
    ("flight", "INT"),
    ("origin", "STRING"),
    ("dest", "STRING"),
    ("dep_delay", "DOUBLE"),
    ("arr_delay", "DOUBLE"),
    ("distance", "DOUBLE"),
];
/// Each step sends one hour of departures, so the rate follows the airports' day.
const STEP: Duration = Duration::from_millis(500);

/// Creates the table if it is missing, and feeds it until it is dropped or the node stops.
pub(super) fn start(controller: Client, broker: &Client) -> Result<()> {
    let names = COLUMNS.map(|column| column.0);
    let sql = format!(
        "SELECT time_hour, {} FROM flights WHERE month = 1 AND day <= 7 ORDER BY 1 LIMIT 10000",
        names.join(", ")
    );
    let mut answer = broker.post("/query/sql", &json!({"sql": sql}))?.success()?;
    let flights: Vec<Vec<Value>> = serde_json::from_value(answer["resultTable"]["rows"].take())
        .with_context(|| format!("read the flights: {}", answer["exceptions"]))?;
    if !table_exists(&controller, TABLE)? {
        let schema = json!({
            "schemaName": TABLE,
            "dimensionFieldSpecs": COLUMNS.map(|(name, data_type)| json!({"name": name, "dataType": data_type})),
            "dateTimeFieldSpecs": [{"name": "ts", "dataType": "TIMESTAMP", "format": "TIMESTAMP", "granularity": "1:SECONDS"}],
        });
        let mut config = table_config(TABLE, Some("ts"));
        config["segmentsConfig"]["retentionTimeUnit"] = json!("DAYS");
        config["segmentsConfig"]["retentionTimeValue"] = json!("1");
        create_table(&controller, &schema, &config)?;
    }
    let replay = move || {
        for hour in flights.chunk_by(|a, b| a[0] == b[0]).cycle() {
            let now = json!(cluster_types::clock::now_ms());
            let line = |flight: &Vec<Value>| {
                let fields = names.into_iter().zip(flight[1..].iter().cloned()).chain([("ts", now.clone())]);
                fields.collect::<Value>().to_string()
            };
            let lines = hour.iter().map(line).collect::<Vec<_>>().join("\n");
            match controller.post_rows(TABLE, None, lines.as_bytes()).map(|answer| answer.status) {
                Ok(200 | 429 | 503) => std::thread::sleep(STEP),
                Ok(status) => return eprintln!("the replay into {TABLE} ended with HTTP status {status}"),
                Err(_) => return,
            }
        }
    };
    std::thread::Builder::new().name("replay".to_owned()).spawn(replay)?;
    Ok(())
}
