//! Plans the functions of a table's `ingestionConfig`: SQL over one row, with the functions that queries have.

use anyhow::{Context, Result, anyhow, bail};
use cluster_ingest::{Cancel, InferOptions, OnProgress, ReadOptions, RowFunction, Source, Transforms, infer_schema};
use cluster_sql::{
    Body, ColumnInfo, Planner, PlannerOptions, Profile, QueryOptions, SqlRequest, TableCatalog, TableInfo,
};
use cluster_types::{FieldJson, FieldSpec, Schema, SchemaJson, TableConfig};
use shard_plan::leaf::Output;
use shard_plan::{Expr, Scalar, Type};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// What the planner takes a row for.
const ROW: &str = "ingested_row";

/// Plans transforms with the SQL planner of queries.
pub struct SqlTransformPlanner;

impl cluster_ingest::TransformPlanner for SqlTransformPlanner {
    fn plan(
        &self,
        schema: &Schema,
        config: &TableConfig,
        sources: &[Source],
        read: &ReadOptions,
        cancel: &Cancel,
    ) -> Result<Transforms, String> {
        plan(schema, config, sources, read, &|_| {}, cancel).map_err(|error| format!("{error:#}"))
    }

    fn plan_stored(&self, schema: &Schema, config: &TableConfig) -> Result<Transforms, String> {
        let mut functions = config.transform_functions(schema);
        // The others read source fields, which segments do not keep.
        functions.retain(|function| plan_over(schema, config, &[], &[*function], None, None).is_ok());
        if functions.is_empty() {
            return Ok(Transforms::default());
        }
        plan_over(schema, config, &[], &functions, None, None).map_err(|error| format!("{error:#}"))
    }

    fn plan_typed(
        &self,
        schema: &Schema,
        config: &TableConfig,
        types: &dyn Fn(&str) -> Vec<FieldSpec>,
    ) -> Result<Transforms, String> {
        self.plan_typed_at(schema, config, types, cluster_types::clock::now_ms())
    }

    fn plan_typed_at(
        &self,
        schema: &Schema,
        config: &TableConfig,
        types: &dyn Fn(&str) -> Vec<FieldSpec>,
        now_ms: i64,
    ) -> Result<Transforms, String> {
        let now_ms = Some(now_ms);
        let planned = plan_typed(schema, config, types, now_ms).map_err(|error| format!("{error:#}"))?;
        // String functions accept numbers, but reading `1.50` as a number first would lose its last digit.
        let mut fields = planned.fields.clone();
        for field in fields.iter_mut().filter(|field| is_only_cast_to_string(&planned, &field.name)) {
            if let Some(string) = types(&field.name).into_iter().find(is_string) {
                *field = string;
            }
        }
        if fields.iter().map(is_string).eq(planned.fields.iter().map(is_string)) {
            return Ok(planned);
        }
        plan_over(schema, config, &fields, &config.transform_functions(schema), config.filter_function(), now_ms)
            .map_err(|error| format!("{error:#}"))
    }
}

fn is_string(field: &FieldSpec) -> bool {
    ColumnInfo::from(field).ty == Type::STRING
}

fn is_only_cast_to_string(planned: &Transforms, field: &str) -> bool {
    fn holds(expr: &Expr, inputs: &[String], field: &str) -> bool {
        match expr {
            Expr::Cast { expr, to: Type::STRING, .. } if matches!(**expr, Expr::Column { ty, .. } if ty.is_numeric()) => {
                true
            }
            Expr::Column { index, .. } => inputs[*index as usize] != field,
            other => other.children().into_iter().all(|child| holds(child, inputs, field)),
        }
    }
    let mut functions = planned.columns.iter().map(|(_, function)| function).chain(&planned.filter);
    functions.all(|function| holds(&function.expr, &function.inputs, field))
}

/// The most combinations of field types that are tried for one expression.
const TYPINGS_MAX: usize = 256;

/// Adds one expression at a time and varies only its own fields, so the search does not grow with the whole config.
fn plan_typed(
    schema: &Schema,
    config: &TableConfig,
    types: &dyn Fn(&str) -> Vec<FieldSpec>,
    now_ms: Option<i64>,
) -> Result<Transforms> {
    let (functions, filter) = (config.transform_functions(schema), config.filter_function());
    let texts = || functions.iter().map(|(_, text)| *text).chain(filter);
    let mut names = identifiers(texts());
    // As in Pinot, `userid` may be derived from a field `userId`.
    let is_derived = |column: &str| functions.iter().any(|(name, _)| *name == column);
    let reads = |name: &str, column: &str| name == column || (name.eq_ignore_ascii_case(column) && !is_derived(column));
    names.retain(|name| !schema.columns().iter().any(|column| reads(name, &column.name)));
    let choices: Vec<_> = names.iter().map(|name| types(name)).filter(|types| !types.is_empty()).collect();
    let mut fields: Vec<FieldSpec> = choices.iter().map(|types| types[0].clone()).collect();
    if let Ok(planned) = plan_over(schema, config, &fields, &functions, filter, now_ms) {
        return Ok(planned);
    }
    for (index, text) in texts().enumerate() {
        let so_far = &functions[..functions.len().min(index + 1)];
        let plan = |fields: &[FieldSpec]| {
            plan_over(schema, config, fields, so_far, filter.filter(|_| index == functions.len()), now_ms)
        };
        let Err(error) = plan(&fields) else { continue };
        let names = identifiers([text].into_iter());
        let own: Vec<usize> = (0..fields.len()).filter(|i| names.contains(&fields[*i].name)).collect();
        let count = own.iter().fold(1, |count, i| TYPINGS_MAX.min(count * choices[*i].len()));
        // A sum of many fields needs all of them changed at once.
        own.iter().for_each(|i| fields[*i] = choices[*i][1 % choices[*i].len()].clone());
        let found = (count == TYPINGS_MAX && plan(&fields).is_ok())
            || (0..count).any(|mut typing| {
                for &i in &own {
                    fields[i] = choices[i][typing % choices[i].len()].clone();
                    typing /= choices[i].len();
                }
                plan(&fields).is_ok()
            });
        if !found {
            return Err(error);
        }
    }
    plan_over(schema, config, &fields, &functions, filter, now_ms)
}

/// Plans what `config` says. The files are looked at where a function reads fields that the schema does not have.
pub fn plan(
    schema: &Schema,
    config: &TableConfig,
    sources: &[Source],
    read: &ReadOptions,
    on_progress: &OnProgress<'_>,
    cancel: &Cancel,
) -> Result<Transforms> {
    let functions = config.transform_functions(schema);
    let filter = config.filter_function();
    if functions.is_empty() && filter.is_none() {
        return Ok(Transforms::default());
    }
    if let Ok(planned) = plan_over(schema, config, &[], &functions, filter, None) {
        return Ok(planned);
    }
    let names = identifiers(functions.iter().map(|(_, text)| *text).chain(filter));
    let mut first_error = None;
    // Pinot makes a number of a text where a function takes one, and a field that no file has is null there.
    for quoted_numbers in [false, true] {
        let read = ReadOptions { quoted_numbers, ..read.clone() };
        let complex_types = cluster_ingest::table_settings::BuildSettings::of(config, schema).complex_types;
        let infer = InferOptions { read, skip_bad_rows: true, complex_types, ..InferOptions::default() };
        let found = infer_schema(ROW, sources, &infer, on_progress, cancel)?.schema;
        for absent_type in ["STRING", "LONG"] {
            let (fields, absent) = fields(schema, &found, &names, absent_type)?;
            match plan_over(schema, config, &fields, &functions, filter, None) {
                Ok(mut planned) => {
                    planned.absent = absent;
                    let used = planned.fields.iter().map(|field| field.name.clone()).collect::<Vec<_>>();
                    planned.absent.retain(|name| used.contains(name));
                    return Ok(planned);
                }
                Err(error) => drop(first_error.get_or_insert(error)),
            }
        }
    }
    Err(first_error.expect("the loop ran"))
}

/// The fields of the files that the schema does not have; and those of `names` that neither has.
fn fields(
    schema: &Schema,
    found: &Schema,
    names: &[String],
    absent_type: &str,
) -> Result<(Vec<FieldSpec>, Vec<String>)> {
    // An object that would be taken apart can be read whole as well.
    let parents =
        found.columns().iter().flat_map(|field| field.name.match_indices('.').map(|(dot, _)| &field.name[..dot]));
    let wholes: BTreeSet<&str> = parents.filter(|name| found.column(name).is_none()).collect();
    let is_known = |name: &str| {
        let columns = schema.columns().iter().chain(found.columns()).map(|column| column.name.as_str());
        columns.chain(wholes.iter().copied()).any(|column| column.eq_ignore_ascii_case(name))
    };
    let absent: Vec<String> = names.iter().filter(|name| !is_known(name)).cloned().collect();
    let typed = wholes.iter().map(|name| FieldJson::new(*name, "JSON"));
    let typed = typed.chain(absent.iter().map(|name| FieldJson::new(name, absent_type)));
    let more =
        SchemaJson { schema_name: ROW.to_owned(), dimension_field_specs: typed.collect(), ..SchemaJson::default() };
    let mut fields = found.columns().to_vec();
    if !more.dimension_field_specs.is_empty() {
        fields.extend(Schema::new(more)?.columns().iter().cloned());
    }
    fields.retain(|field| schema.column(&field.name).is_none());
    Ok((fields, absent))
}

/// What may be names of fields in expressions: words in front of no bracket, and what stands in double quotes.
fn identifiers<'a>(texts: impl Iterator<Item = &'a str>) -> Vec<String> {
    let mut names = BTreeSet::new();
    for text in texts {
        let mut rest = text;
        while let Some(c) = rest.chars().next() {
            if c == '\'' || c == '"' {
                let end = rest[1..].find(c).map_or(rest.len(), |end| end + 2);
                if c == '"' {
                    names.insert(rest[1..end].trim_end_matches('"').to_owned());
                }
                rest = &rest[end..];
            } else if c.is_alphabetic() || c == '_' {
                let end = rest.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap_or(rest.len());
                let word = &rest[..end];
                rest = &rest[end..];
                if !rest.trim_start().starts_with('(') && !KEYWORDS.contains(&word.to_ascii_uppercase().as_str()) {
                    names.insert(word.to_owned());
                }
            } else {
                let end = rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len()).max(c.len_utf8());
                rest = &rest[end..];
            }
        }
    }
    names.remove("");
    names.into_iter().collect()
}

/// Words of SQL that stand among the fields of an expression.
const KEYWORDS: &[&str] = &[
    "AND",
    "AS",
    "BETWEEN",
    "BOOLEAN",
    "CASE",
    "DISTINCT",
    "DOUBLE",
    "ELSE",
    "END",
    "ESCAPE",
    "FALSE",
    "FLOAT",
    "FROM",
    "IN",
    "INT",
    "INTEGER",
    "IS",
    "LIKE",
    "LONG",
    "BIGINT",
    "NOT",
    "NULL",
    "OR",
    "STRING",
    "THEN",
    "TIMESTAMP",
    "TRUE",
    "VARCHAR",
    "WHEN",
];

fn plan_over(
    schema: &Schema,
    config: &TableConfig,
    fields: &[FieldSpec],
    functions: &[(&str, &str)],
    filter: Option<&str>,
    now_ms: Option<i64>,
) -> Result<Transforms> {
    let mut info = TableInfo::from_schema(ROW, schema, None, 0);
    info.columns.retain(|column| !column.name.starts_with('$'));
    info.columns.extend(fields.iter().map(ColumnInfo::from));
    // As in Pinot, arithmetic over an INT does not end where an INT does: `seconds * 1000`.
    for column in info.columns.iter_mut().filter(|column| column.ty == Type::INT) {
        (column.ty, column.default) = (Type::LONG, Scalar::Null(Type::LONG));
    }
    let row = Row(Arc::new(info));
    let planner = Planner::with_options(
        Arc::new(crate::functions()),
        PlannerOptions { cache_entries: 1, ..PlannerOptions::default() },
    )
    .with_fixed_time(now_ms);
    let one = |what: &str, text: &str| {
        plan_one(&planner, &row, config, text).with_context(|| format!("ingestionConfig: {what}"))
    };
    let mut planned = HashMap::new();
    for (name, text) in functions {
        planned.insert(*name, one(&format!("the transformFunction of `{name}`"), text)?);
    }
    let filter = filter.map(|text| one("the filterFunction", text)).transpose()?;
    let used = |name: &str| planned.values().chain(&filter).any(|function| function.inputs.iter().any(|i| i == name));
    let fields = fields.iter().filter(|field| used(&field.name)).cloned().collect();
    let mut columns = Vec::new();
    for (name, _) in functions {
        order(name, &mut planned, &mut Vec::new(), &mut columns)?;
    }
    Ok(Transforms { fields, columns, filter, absent: Vec::new() })
}

/// Puts a column behind those that its function reads.
fn order(
    name: &str,
    planned: &mut HashMap<&str, RowFunction>,
    open: &mut Vec<String>,
    out: &mut Vec<(String, RowFunction)>,
) -> Result<()> {
    if open.iter().any(|open| open == name) {
        bail!(
            "ingestionConfig: the transformFunction of `{name}` reads the column that it makes ({})",
            open.join(", ")
        );
    }
    let Some(function) = planned.get(name).cloned() else { return Ok(()) };
    open.push(name.to_owned());
    for input in &function.inputs {
        order(input, planned, open, out)?;
    }
    open.pop();
    planned.remove(name);
    out.push((name.to_owned(), function));
    Ok(())
}

fn plan_one(planner: &Planner, row: &Row, config: &TableConfig, text: &str) -> Result<RowFunction> {
    // The line end closes a comment that the text may end with.
    let sql = format!("SELECT {text}\nFROM {ROW}");
    let mut options = QueryOptions::default();
    options.set("enableNullHandling", "true");
    options.set(cluster_types::Dialect::OPTION, config.dialect().unwrap_or_default().name());
    let planned = planner.plan(&SqlRequest { sql: sql.into(), options, profile: Profile::Sse }, row);
    // Its place would be that in the statement around the text.
    let planned = planned.map_err(|e| anyhow!("`{text}`: {}", e.message))?;
    let not_one = || format!("`{text}` is not one expression over the fields of a row, or it is random");
    let Body::Leaf { leaf, .. } = &planned.plan.body else { bail!(not_one()) };
    let Output::Rows { exprs, order, .. } = &leaf.output else { bail!(not_one()) };
    let whole = order.is_empty() && planned.plan.first.is_empty();
    let ([expr], true, None) = (exprs.as_slice(), whole, &leaf.filter) else { bail!(not_one()) };
    Ok(RowFunction {
        text: text.to_owned(),
        expr: expr.clone(),
        params: planned.params.to_vec(),
        inputs: leaf.columns.iter().map(|column| column.name.clone()).collect(),
    })
}

/// The one table there is.
struct Row(Arc<TableInfo>);

impl TableCatalog for Row {
    fn table(&self, name: &str) -> cluster_sql::error::Result<Option<Arc<TableInfo>>> {
        Ok((name == ROW).then(|| self.0.clone()))
    }

    fn table_names(&self) -> Vec<String> {
        Vec::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_in_expressions() {
        let texts = ["concat(first, \"last name\", ' is ') || x1", "CASE WHEN a > 10 THEN 'b' ELSE upper (c) END"];
        assert_eq!(identifiers(texts.into_iter()), ["a", "c", "first", "last name", "x1"]);
    }
}
