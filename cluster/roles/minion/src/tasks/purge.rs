//! `PurgeTask`: a recurring `DELETE`. A SQL condition takes the place of Pinot's `RecordPurger` plugin.

use super::{DAY_MS, Planning};
use crate::DeleteRequest;
use crate::attempt::Attempt;
use crate::config::TaskConfig;
use crate::counted;
use crate::metadata::Metadata;
use crate::subtask::Work;
use anyhow::{Context, Result};
use cluster_base::blocking::block_on;
use cluster_catalog::Table;
use cluster_statement::QueryOptions;
use cluster_statement::delete::Delete;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

const LAST_PURGE: &str = "lastPurge";

#[derive(Debug)]
pub(crate) struct Purge {
    condition: String,
    threshold_ms: i64,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct LastPurge {
    time_ms: i64,
    condition_hash: u64,
}

impl Purge {
    pub fn new(config: &TaskConfig) -> Result<Purge> {
        let condition =
            config.get("where").context("set `where` to the SQL condition of the rows to purge")?.to_owned();
        Ok(Purge { condition, threshold_ms: config.period_ms("lastPurgeTimeThresholdPeriod")?.unwrap_or(14 * DAY_MS) })
    }

    fn request(&self, table: &Table) -> Result<DeleteRequest> {
        let sql = format!(
            "DELETE FROM \"{}\" WHERE {}",
            table.name.replace('"', "\"\"").replace('.', "\".\""),
            self.condition
        );
        let options = QueryOptions::parse("timeoutMs=3600000")?;
        let delete = Delete::parse(&sql.into(), &options).context("`where` is not a SQL condition")??;
        let dialect = table.config().ok().and_then(|config| config.dialect()).unwrap_or_default();
        Ok(DeleteRequest::new(&delete, cluster_sql::Profile::Mse, None).with_default_dialect(dialect))
    }

    pub fn plan(&self, planning: &Planning<'_>) -> Result<Vec<Work>> {
        let minion = planning.minion;
        block_on(self.request(planning.table)?.plan(&minion.broker))?;
        let is_recent = planning.metadata.get(planning.state, LAST_PURGE).is_some_and(|last: LastPurge| {
            last.condition_hash == xxh3_64(self.condition.as_bytes())
                && planning.now_ms - last.time_ms < self.threshold_ms
                && planning.table.segments().all(|segment| segment.published_ms() < last.time_ms)
        });
        Ok(Vec::from_iter((!is_recent).then_some(Work::Purge)))
    }

    pub fn run(&self, attempt: &Attempt<'_>, metadata: &Metadata) -> Result<()> {
        let (minion, request) = (attempt.minion, self.request(&attempt.table)?);
        let mut rows = block_on(request.count(&minion.broker, true))?;
        if rows > 0 {
            rows = minion.delete_here(&request, Some(attempt.claim))?.rows;
        }
        let last =
            LastPurge { time_ms: attempt.state.log_time_ms(), condition_hash: xxh3_64(self.condition.as_bytes()) };
        let mut changes = attempt.claim.completed(&format!("purged {}", counted(rows, "row")));
        changes.ops.extend(metadata.put(LAST_PURGE, &last).ops);
        Ok(minion.commit(changes)?)
    }
}
