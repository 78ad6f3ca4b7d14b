//! The time that divides a hybrid table: offline segments answer up to and including it, the stream after it.

use cluster_catalog::{State, Table};
use cluster_ingest::TimeColumn;
use cluster_sql::ColumnInfo;
use cluster_types::{TableConfig, TableType};
use shard::TableSnapshot;
use shard::source::SEGMENT_NAME;
use shard_plan::leaf::ColumnRef;
use shard_plan::{CompareOp, Expr, LeafPlan, Scalar, Type, wire};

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

    /// For a server that must divide the table where the broker does.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let (name, text) = (Scalar::String(self.column().into()), Scalar::String(self.text().into()));
        wire::encode_params(&[name, self.column.default.clone(), self.value.clone(), text])
    }

    pub(crate) fn decode(bytes: &[u8]) -> shard_plan::Result<TimeBoundary> {
        let [Scalar::String(name), default, value, Scalar::String(text)] = &wire::decode_params(bytes)?[..] else {
            return Err(shard_plan::Error::Plan("bytes are not an encoded time boundary".to_owned()));
        };
        let column = ColumnRef { name: name.to_string(), ty: default.ty(), nulls: false, default: default.clone() };
        Ok(TimeBoundary { column, value: value.clone(), text: text.to_string() })
    }

    /// The plan for one half.
    pub fn restrict(&self, plan: &LeafPlan, half: TableType) -> LeafPlan {
        let mut plan = plan.clone();
        let side = self.side(&mut plan, half);
        with_filter(plan, side)
    }

    /// The plan for one scan of both halves, which it tells apart by segment name. `None` if their names interleave.
    pub(crate) fn restrict_both(
        &self,
        plan: &LeafPlan,
        offline: &TableSnapshot,
        realtime: &TableSnapshot,
    ) -> Option<LeafPlan> {
        let names = || realtime.segments.iter().map(|segment| segment.source().name());
        let Some((first, last)) = names().min().zip(names().max()) else {
            return Some(self.restrict(plan, TableType::Offline));
        };
        if offline.segments.iter().any(|segment| (first..=last).contains(&segment.source().name())) {
            return None;
        }
        let (mut plan, text) = (plan.clone(), |name: &str| Scalar::String(name.into()));
        let name = ColumnRef { name: SEGMENT_NAME.to_owned(), ty: Type::STRING, nulls: false, default: text("") };
        let is_realtime = Expr::And(vec![
            compare(&mut plan, &name, CompareOp::GtEq, text(first)),
            compare(&mut plan, &name, CompareOp::LtEq, text(last)),
        ]);
        let sides = Expr::Or(vec![
            Expr::And(vec![Expr::Not(Box::new(is_realtime.clone())), self.side(&mut plan, TableType::Offline)]),
            Expr::And(vec![is_realtime, self.side(&mut plan, TableType::Realtime)]),
        ]);
        Some(with_filter(plan, sides))
    }

    fn side(&self, plan: &mut LeafPlan, half: TableType) -> Expr {
        let op = if half == TableType::Offline { CompareOp::LtEq } else { CompareOp::Gt };
        compare(plan, &self.column, op, self.value.clone())
    }
}

/// Adds the column to the plan if it is missing.
fn compare(plan: &mut LeafPlan, column: &ColumnRef, op: CompareOp, value: Scalar) -> Expr {
    let index = plan.columns.iter().position(|other| other == column).unwrap_or_else(|| {
        plan.columns.push(column.clone());
        plan.columns.len() - 1
    });
    let left = Box::new(Expr::Column { index: index as u32, ty: column.ty });
    Expr::Compare { op, left, right: Box::new(Expr::Literal(value)) }
}

fn with_filter(mut plan: LeafPlan, term: Expr) -> LeafPlan {
    plan.filter = Some(match plan.filter.take() {
        None => term,
        Some(Expr::And(terms)) => Expr::And([term].into_iter().chain(terms).collect()),
        Some(filter) => Expr::And(vec![term, filter]),
    });
    plan
}
