//! Plans transforms for the types that a row's own values have.
//!
//! A batch load infers the types of fields outside the schema from its files. Inferring them from a sample of a stream would let
//! replicas disagree, so each row is typed alone, and rows of the same types share a plan.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use arrow_array::Array;
use arrow_schema::{Field, Fields};
use cluster_types::clock::now_ms;
use cluster_types::{FieldJson, FieldSpec, Schema, SchemaJson, TableConfig};
use segfmt::DataType;

use super::{is_metadata, numeric_times};
use crate::batch::{Batch, CellKind, RawColumn};
use crate::infer::Seen;
use crate::{TransformPlanner, Transforms, fields, json};

const PLANS_MAX: usize = 1_024;
/// The planner fixes the value of `now()`, so plans that may use it expire.
const CLOCK_RESOLUTION: Duration = Duration::from_millis(100);
/// In lower case and without underscores.
const CLOCK_FUNCTIONS: &[&str] = &[
    "now",
    "ago",
    "agomv",
    "currentdate",
    "currenttimestamp",
    "localtimestamp",
    "clocktimestamp",
    "statementtimestamp",
    "transactiontimestamp",
];

/// Whether a transform, an aggregation or the filter may depend on the current time.
pub fn reads_clock(schema: &Schema, config: &TableConfig) -> bool {
    let aggregations = config.ingestion_config.iter().flat_map(|ingestion| &ingestion.aggregation_configs);
    let transforms = config.transform_functions(schema).into_iter().map(|(_, text)| text);
    let texts =
        transforms.chain(aggregations.map(|of| of.aggregation_function.as_str())).chain(config.filter_function());
    let text = texts.collect::<Vec<_>>().join(" ").replace('_', "").to_ascii_lowercase();
    text.split(|c: char| !c.is_alphanumeric()).any(|word| CLOCK_FUNCTIONS.contains(&word))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Kind {
    Null,
    Scalar(DataType),
    /// A string whose content can also be read as this type.
    Quoted(DataType),
    List(DataType),
    /// A key or header that a transform copies into a BYTES column.
    Binary,
}

impl Kind {
    fn of_cell(kind: CellKind, bytes: &[u8], from_json: bool) -> Kind {
        let mut seen = Seen::default();
        let wide = |seen: Seen| if seen.data_type() == DataType::Int { DataType::Long } else { seen.data_type() };
        match kind {
            CellKind::Null => Kind::Null,
            CellKind::Json => Kind::Scalar(DataType::Json),
            CellKind::Text => {
                seen.csv_cell(kind, bytes);
                let is_text = from_json || wide(seen) == DataType::Timestamp;
                if is_text { Kind::Quoted(wide(seen)) } else { Kind::Scalar(wide(seen)) }
            }
            CellKind::List => {
                let without_nulls = json::for_each_element(bytes, |kind, element| {
                    seen.json(kind, if kind == CellKind::Text { b"" } else { element });
                    if kind == CellKind::Null { Err(String::new()) } else { Ok(()) }
                });
                without_nulls.map_or(Kind::Scalar(DataType::Json), |()| Kind::List(wide(seen)))
            }
            CellKind::Number | CellKind::True | CellKind::False => {
                seen.json(kind, bytes);
                Kind::Scalar(wide(seen))
            }
        }
    }

    fn of_arrow(data_type: &arrow_schema::DataType) -> Kind {
        match fields::infer(&Fields::from(vec![Field::new("", data_type.clone(), true)]))[0].as_slice() {
            [one] if one.name.is_empty() && one.multi_value => Kind::List(one.data_type),
            [one] if one.name.is_empty() => Kind::Scalar(one.data_type),
            _ => Kind::Scalar(DataType::Json),
        }
    }

    /// The types that a value of this kind may take, the best first.
    fn candidates(self, name: &str) -> Vec<FieldSpec> {
        use DataType::{Boolean, Bytes, Json, Long, String, Timestamp};
        let types: &[(DataType, bool)] = match self {
            Kind::Null => &[
                (String, false),
                (Long, false),
                (Boolean, false),
                (Timestamp, false),
                (Bytes, false),
                (String, true),
                (Long, true),
            ],
            Kind::Scalar(own) => &[(own, false), (String, false)],
            Kind::Quoted(content) => &[(String, false), (content, false), (Bytes, false)],
            Kind::Binary => &[(Bytes, false), (String, false)],
            Kind::List(element) => &[(element, true), (Json, false), (Long, true)],
        };
        let field = |&(data_type, multi_value): &(DataType, bool)| {
            let dimension_field_specs = vec![FieldJson::new("field", data_type.to_string())];
            let json = SchemaJson { schema_name: "message".to_owned(), dimension_field_specs, ..SchemaJson::default() };
            let plain = Schema::new(json).expect("every data type makes a valid column").columns()[0].clone();
            FieldSpec { name: name.to_owned(), multi_value, max_length: None, ..plain }
        };
        types.iter().map(field).collect()
    }
}

pub(super) struct Plans {
    schema: Schema,
    config: TableConfig,
    planner: Arc<dyn TransformPlanner>,
    /// The fields outside the schema that transforms read.
    pub(super) fields: Vec<String>,
    /// The columns and fields from which JSON functions extract numbers.
    pub(super) numeric_documents: Vec<String>,
    /// For each of `fields`, the columns that are derived from it. `None` if every row needs it.
    dependents: Vec<Option<Vec<usize>>>,
    cache: HashMap<Vec<Kind>, Result<Arc<Transforms>, String>>,
    expires: Option<Instant>,
    /// All plans share one `now()`, so that it never decreases from one row to the next.
    now_ms: i64,
    /// The columns and fields that transforms or the filter read.
    inputs: Vec<String>,
}

impl Plans {
    pub(super) fn new(
        schema: &Schema,
        config: &TableConfig,
        planner: Arc<dyn TransformPlanner>,
    ) -> Result<Plans, String> {
        let planned = match config.transform_functions(schema).is_empty() && config.filter_function().is_none() {
            true => Transforms::default(),
            false => planner.plan_typed(schema, config, &|name| Kind::Null.candidates(name))?,
        };
        let is_derived = |name: &str| planned.columns.iter().any(|(column, _)| column == name);
        let is_in_payload = |name: &str| !is_derived(name) && !is_metadata(name);
        let dependents = |field: &FieldSpec| {
            let is_filtered = planned.filter.as_ref().is_some_and(|filter| filter.inputs.contains(&field.name));
            let readers = planned.columns.iter().filter(|(_, function)| function.inputs.contains(&field.name));
            readers.map(|(column, _)| schema.position(column)).collect::<Option<Vec<_>>>().filter(|_| !is_filtered)
        };
        let functions = planned.columns.iter().map(|(_, function)| function).chain(&planned.filter);
        Ok(Plans {
            inputs: functions.flat_map(|function| function.inputs.clone()).collect(),
            dependents: planned.fields.iter().map(dependents).collect(),
            numeric_documents: numeric_times::read_copies(&mut planned.clone(), &is_in_payload),
            schema: schema.clone(),
            config: config.clone(),
            planner,
            fields: planned.fields.iter().map(|field| field.name.clone()).collect(),
            cache: HashMap::from([(vec![Kind::Null; planned.fields.len()], Ok(Arc::new(planned)))]),
            expires: reads_clock(schema, config).then(Instant::now),
            now_ms: now_ms(),
        })
    }

    pub(super) fn reads(&self, column: &str) -> bool {
        self.inputs.iter().any(|input| input == column)
    }

    /// Notes that the transforms of `columns` need their fields even in a row that has its own value.
    pub(super) fn always_derive(&mut self, columns: &[usize]) {
        for dependents in &mut self.dependents {
            dependents.take_if(|derived| derived.iter().any(|column| columns.contains(column)));
        }
    }

    pub(super) fn advance_clock(&mut self) {
        if self.expires.is_some_and(|at| at <= Instant::now()) {
            self.cache.clear();
            (self.expires, self.now_ms) = (Some(Instant::now() + CLOCK_RESOLUTION), now_ms());
        }
    }

    /// Groups rows by plan. If a row's types have none, the fields that it does not need count as null.
    pub(super) fn group(&mut self, batch: &Batch) -> Vec<(Vec<Kind>, Vec<u32>)> {
        let mut groups = Vec::new();
        for (kinds, rows) in self.group_by_kinds(batch) {
            if self.get(kinds.clone()).is_ok() {
                groups.push((kinds, rows));
                continue;
            }
            let mut regrouped = HashMap::<Vec<Kind>, Vec<u32>>::new();
            for row in rows {
                let has_own_value = |column: &usize| match &batch.columns[*column] {
                    RawColumn::Missing => false,
                    RawColumn::Text(text) => text.kinds[row as usize] != CellKind::Null,
                    RawColumn::Arrow(array) => array.slice(row as usize, 1).logical_null_count() == 0,
                };
                let needed = kinds.iter().zip(&self.dependents).map(|(kind, columns)| match columns {
                    Some(columns) if columns.iter().all(has_own_value) => Kind::Null,
                    _ => *kind,
                });
                regrouped.entry(needed.collect()).or_default().push(row);
            }
            groups.extend(regrouped);
        }
        groups
    }

    /// Groups rows by the kinds of their `fields`, which are the last columns of the batch.
    fn group_by_kinds(&self, batch: &Batch) -> HashMap<Vec<Kind>, Vec<u32>> {
        let columns = &batch.columns[batch.columns.len() - self.fields.len()..];
        let fixed = |column: &RawColumn| match column {
            RawColumn::Arrow(array) => Kind::of_arrow(array.data_type()),
            _ => Kind::Null,
        };
        let mut kinds: Vec<Kind> = columns.iter().map(fixed).collect();
        let is_binary: Vec<bool> = self.fields.iter().map(|field| self.is_binary(field)).collect();
        let mut groups = HashMap::<Vec<Kind>, Vec<u32>>::new();
        for row in 0..batch.rows {
            for ((kind, column), is_binary) in kinds.iter_mut().zip(columns).zip(&is_binary) {
                if *is_binary {
                    *kind = Kind::Binary;
                } else if let RawColumn::Text(text) = column {
                    let (cell, bytes) = text.cell(row);
                    *kind = Kind::of_cell(cell, bytes, text.from_json);
                }
            }
            match groups.get_mut(&kinds) {
                Some(rows) => rows.push(row as u32),
                None => drop(groups.insert(kinds.clone(), vec![row as u32])),
            }
        }
        groups
    }

    fn is_binary(&self, field: &str) -> bool {
        let copies_it = |(column, function): (&str, &str)| {
            function.trim().trim_matches('"') == field
                && self.schema.column(column).is_some_and(|column| column.data_type == DataType::Bytes)
        };
        is_metadata(field) && self.config.transform_functions(&self.schema).into_iter().any(copies_it)
    }

    /// The plan with its numeric JSON functions reading the copies of `numeric_documents`.
    pub(super) fn reading_copies(&self, plan: &Transforms) -> Transforms {
        let mut plan = plan.clone();
        for name in numeric_times::read_copies(&mut plan, &|name| self.numeric_documents.iter().any(|own| own == name))
        {
            let original = self.schema.column(&name).or_else(|| plan.fields.iter().find(|field| field.name == name));
            let original = original.expect("a function reads only columns and fields").clone();
            plan.fields.push(FieldSpec { name: numeric_times::copy_name(&name), max_length: None, ..original });
        }
        plan
    }

    pub(super) fn get(&mut self, kinds: Vec<Kind>) -> Result<Arc<Transforms>, String> {
        if self.cache.len() >= PLANS_MAX {
            self.cache.clear();
        }
        let plan = self.cache.entry(kinds).or_insert_with_key(|kinds| {
            let kind = |name: &str| self.fields.iter().position(|field| field == name).map_or(Kind::Null, |i| kinds[i]);
            self.planner
                .plan_typed_at(&self.schema, &self.config, &|name| kind(name).candidates(name), self.now_ms)
                .map(Arc::new)
        });
        plan.clone()
    }
}
