//! A Pinot schema out of inferred columns.
//!
//! FLOAT, DOUBLE and BIG_DECIMAL become metrics (a null counts as 0 where nulls are not handled); everything else,
//! multi-values included, becomes a dimension: whole numbers are keys and codes as often as amounts.

use cluster_types::{FieldJson, Schema, SchemaJson};
use segfmt::DataType;

use super::Inferred;
use crate::error::{Error, Result, Shown};

/// `time` is the field of the column that has its name.
pub(super) fn build(
    table: &str,
    columns: Vec<Inferred>,
    mut time: Option<FieldJson>,
    keep_order: bool,
) -> Result<Schema> {
    let mut schema = SchemaJson { schema_name: table.to_owned(), ..SchemaJson::default() };
    for column in columns {
        let declare_date = |field: &mut FieldJson| {
            if column.dates_only && field.data_type == DataType::Timestamp.pinot_name() {
                field.make_date();
            }
        };
        if let Some(time) = time.as_mut().filter(|time| time.name == column.name) {
            declare_date(time);
            continue;
        }
        if column.name.starts_with('$') {
            let reason = format!(
                "column {}: names that begin with `$` are those of virtual columns, such as $segmentName; rename it in the files, or \
                 name a CSV's columns anew with --skip-lines 1 --header NAME,...",
                Shown(column.name.as_bytes())
            );
            return Err(Error::Schema(reason));
        }
        let mut field = FieldJson::new(&column.name, column.data_type.pinot_name());
        field.single_value_field = !column.multi_value;
        declare_date(&mut field);
        let metric = matches!(column.data_type, DataType::Float | DataType::Double | DataType::BigDecimal)
            && !column.multi_value
            && !keep_order;
        if metric { &mut schema.metric_field_specs } else { &mut schema.dimension_field_specs }.push(field);
    }
    schema.date_time_field_specs.extend(time);
    Schema::new(schema).map_err(|e| Error::Schema(e.to_string()))
}
