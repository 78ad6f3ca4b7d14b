//! The time that divides a hybrid table: offline segments answer up to and including it, the stream after it.

use cluster_catalog::{State, Table};
use cluster_ingest::TimeColumn;
use cluster_sql::ColumnInfo;
use cluster_types::{TableConfig, TableType};
use shard_plan::leaf::ColumnRef;
use shard_plan::{CompareOp, Expr, LeafPlan, Scalar};

const HOUR_MS: i64 = 3_600_000;

#[derive(Debug, Clone)]
pub struct TimeBoundary {
    column: ColumnRef,
    value: Scalar,
    text: String,
}

impl TimeBoundary {
    /// A function of one catalog version, so it moves in the same step that makes offline segments visible. `None` until
    /// an offline segment has a time.
    pub fn of(state: &State, offline: &Table, realtime: &Table) -> Option<TimeBoundary> {
        let config = offline.config().ok()?;
        let schema = state.schema(&offline.schema)?.schema().ok()?;
        let field = schema.column(config.segments_config.time_column_name.as_deref()?)?;
        let newest = offline.segments().filter_map(|segment| segment.max_time_ms).max()?;
        let millis = realtime.stream().time_boundary_ms().unwrap_or(newest.saturating_sub(Self::margin_ms(config)));
        let (value, text) = TimeColumn::of(field)?.value(millis)?;
        let ColumnInfo { name, ty, default, .. } = ColumnInfo::from(field);
        // A null time counts as the default value, so that its row is on exactly one side.
        Some(TimeBoundary { column: ColumnRef { name, ty, nulls: false, default }, value, text })
    }

    /// The newest push period may be incomplete, so the stream answers for it.
    pub fn margin_ms(config: &TableConfig) -> i64 {
        let batch = config.ingestion_config.as_ref().and_then(|ingestion| ingestion.other.get("batchIngestionConfig"));
        let frequency = batch
            .and_then(|batch| batch["segmentIngestionFrequency"].as_str())
            .or_else(|| config.segments_config.other.get("segmentPushFrequency")?.as_str());
        if frequency.is_some_and(|name| name.eq_ignore_ascii_case("hourly")) { HOUR_MS } else { 24 * HOUR_MS }
    }

    pub fn column(&self) -> &str {
        &self.column.name
    }

    /// In the column's format.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The plan for one half.
    pub(crate) fn restrict(&self, plan: &LeafPlan, half: TableType) -> LeafPlan {
        let mut plan = plan.clone();
        let index = plan.columns.iter().position(|column| *column == self.column).unwrap_or_else(|| {
            plan.columns.push(self.column.clone());
            plan.columns.len() - 1
        });
        let side = Expr::Compare {
            op: if half == TableType::Offline { CompareOp::LtEq } else { CompareOp::Gt },
            left: Box::new(Expr::Column { index: index as u32, ty: self.column.ty }),
            right: Box::new(Expr::Literal(self.value.clone())),
        };
        plan.filter = Some(match plan.filter.take() {
            None => side,
            Some(Expr::And(terms)) => Expr::And([side].into_iter().chain(terms).collect()),
            Some(filter) => Expr::And(vec![side, filter]),
        });
        plan
    }
}
