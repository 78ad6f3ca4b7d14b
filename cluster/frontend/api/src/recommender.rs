//! Recommends indexes from the filters in the plans of a workload.

use crate::{ApiError, AppState, receive};
use axum::Json;
use axum::extract::{Request, State};
use cluster_sql::{Planner, Profile, SqlError, SqlRequest, TableCatalog, TableInfo};
use cluster_types::Schema;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use shard_plan::{CompareOp, Expr};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const QUERIES_MAX: usize = 200;
/// An index must serve this share of the workload's weight.
const SHARE_MIN: f64 = 0.1;
/// With fewer distinct values, most segments hold every value and a bloom filter prunes nothing.
const BLOOM_CARDINALITY_MIN: f64 = 10_000.0;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Workload {
    schema: Value,
    queries_with_weights: BTreeMap<String, f64>,
    #[serde(flatten)]
    other: Map<String, Value>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Filter {
    Equality,
    Range,
}

/// Every table name in a workload means its one schema.
struct OneSchema(Schema);

impl TableCatalog for OneSchema {
    fn table(&self, name: &str) -> Result<Option<Arc<TableInfo>>, SqlError> {
        Ok(Some(Arc::new(TableInfo::from_schema(name, &self.0, None, 0))))
    }

    fn table_names(&self) -> Vec<String> {
        vec![self.0.name().to_owned()]
    }
}

/// Recommend indexes for `{"schema", "queriesWithWeights": {sql: weight}}`; fields may state a `cardinality`
#[utoipa::path(put, path = "/tables/recommender", tag = "Table", request_body = Value,
    responses((status = 200, description = "`{\"indexConfig\", \"flaggedQueries\", \"ignoredProperties\"}`")))]
pub(crate) async fn recommend(State(app): State<AppState>, request: Request) -> Result<Json<Value>, ApiError> {
    let workload: Workload = receive::json(request, app.limits.document).await?;
    let weights = &workload.queries_with_weights;
    if !(1..=QUERIES_MAX).contains(&weights.len()) || weights.values().any(|weight| *weight <= 0.0) {
        return Err(ApiError::bad_request(format!(
            "queriesWithWeights needs 1 to {QUERIES_MAX} queries with weights above 0"
        )));
    }
    app.control(move |_| workload.recommend().map(Json)).await
}

impl Workload {
    fn recommend(&self) -> cluster_controller::Result<Value> {
        let catalog = OneSchema(Schema::from_json(&self.schema.to_string())?);
        let planner = Planner::new(Arc::new(cluster_broker::functions()));
        let (mut weights, mut flagged, mut total) = (BTreeMap::<_, f64>::new(), Map::new(), 0.0);
        for (sql, weight) in &self.queries_with_weights {
            match filters_of(&planner, sql, &catalog) {
                Ok(filters) => {
                    filters.into_iter().for_each(|filter| *weights.entry(filter).or_default() += weight);
                    total += weight;
                }
                Err(error) => flagged.extend([(sql.clone(), error.to_string().into())]),
            }
        }
        let column = |name: &str| catalog.0.columns().iter().find(|column| column.name == name);
        weights.retain(|(name, _), weight| *weight >= SHARE_MIN * total && column(name).is_some());
        let sortable = weights.iter().filter(|((name, _), _)| column(name).is_some_and(|column| !column.multi_value));
        let scores = sortable.map(|((name, _), weight)| (name, weight * self.cardinality(name).max(2.0).ln()));
        let sorted = scores.max_by(|a, b| a.1.total_cmp(&b.1)).map(|(name, _)| name);
        let with = |filter| weights.keys().filter(move |(_, kind)| *kind == filter).map(|(name, _)| name);
        let unsorted = |filter| with(filter).filter(|name| Some(*name) != sorted).collect::<Vec<_>>();
        let bloom: Vec<_> =
            with(Filter::Equality).filter(|name| self.cardinality(name) >= BLOOM_CARDINALITY_MIN).collect();
        Ok(json!({
            "indexConfig": {
                "sortedColumn": sorted.map_or("", String::as_str),
                "invertedIndexColumns": unsorted(Filter::Equality),
                "rangeIndexColumns": unsorted(Filter::Range),
                "bloomFilterColumns": bloom,
            },
            "flaggedQueries": {"flaggedQueries": flagged},
            "ignoredProperties": self.other.keys().collect::<Vec<_>>(),
        }))
    }

    fn cardinality(&self, column: &str) -> f64 {
        let lists = self.schema.as_object().into_iter().flatten().filter_map(|(_, fields)| fields.as_array());
        lists
            .flatten()
            .find(|field| field["name"] == column)
            .and_then(|field| field["cardinality"].as_f64())
            .unwrap_or(0.0)
    }
}

fn filters_of(planner: &Planner, sql: &str, catalog: &OneSchema) -> Result<BTreeSet<(String, Filter)>, SqlError> {
    let planned =
        planner.plan(&SqlRequest { sql: sql.into(), options: Default::default(), profile: Profile::Sse }, catalog)?;
    let mut found = BTreeSet::new();
    for leaf in planned.plan.leaves() {
        let Some(filter) = &leaf.filter else { continue };
        filter.walk(&mut |node| {
            let (kind, operands) = match node {
                Expr::Compare { op: CompareOp::NotEq, .. } => return,
                Expr::Compare { op: CompareOp::Eq, left, right } => (Filter::Equality, [left, right]),
                Expr::Compare { left, right, .. } => (Filter::Range, [left, right]),
                Expr::In { expr, list, negated: false } => (Filter::Equality, [expr, list]),
                _ => return,
            };
            if let [Expr::Column { index, .. }, other] | [other, Expr::Column { index, .. }] =
                operands.map(|side| &**side)
                && other.columns().is_empty()
            {
                found.insert((leaf.columns[*index as usize].name.clone(), kind));
            }
        });
    }
    Ok(found)
}
