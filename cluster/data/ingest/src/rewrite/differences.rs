//! What a rewrite would change in a segment.

use arrow_array::Array;
use cluster_types::{Schema, TableConfig};
use segfmt::{Column, ColumnSpec, EncodingHint, Physical, RegionKind};
use shard_plan::Type;

use super::read::{StoredSegment, type_of};
use crate::stream_segment::{ARRIVAL_COLUMN, OUT_OF_ORDER_COLUMN, SEQUENCE_COLUMN, WATERMARK_COLUMN};
use crate::{Error, Result, Transforms, star_tree};

impl StoredSegment {
    /// One line per difference. Reads rows only if nothing else differs and a derived column has nulls.
    pub fn differences(&self, schema: &Schema, config: &TableConfig, derived: &Transforms) -> Result<Vec<String>> {
        let invalid = |error: cluster_types::Error| Error::Schema(error.to_string());
        let (footer, mut found) = (self.footer(), Vec::new());
        if footer.rows() == 0 {
            return Ok(found);
        }
        let functions = config.transform_functions(schema);
        let needs_source = |name: &str| {
            functions.iter().any(|(column, _)| *column == name)
                && derived.columns.iter().all(|(column, _)| column != name)
        };
        for spec in config.column_specs(schema).map_err(invalid)? {
            let changes = match footer.column(&spec.name) {
                Some(column) => column_changes(column, &spec, config),
                None if needs_source(&spec.name) => {
                    vec!["add the column as NULL, because stored columns cannot compute its transform".to_owned()]
                }
                None => vec!["add the column".to_owned()],
            };
            found.extend(changes.iter().map(|change| format!("{}: {change}", spec.name)));
        }
        for name in footer.columns().iter().map(Column::name) {
            if schema.column(name).is_none()
                && ![ARRIVAL_COLUMN, OUT_OF_ORDER_COLUMN, SEQUENCE_COLUMN, WATERMARK_COLUMN].contains(&name)
            {
                found.push(format!("{name}: drop the column"));
            }
        }
        let sort = &config.table_index_config.sorted_column;
        if !footer.info().sort_columns.starts_with(sort) {
            found.push(format!("sort by {}", sort.join(", ")));
        }
        let trees = config.star_trees(schema).map_err(invalid)?;
        // A tree that cannot be read, or planned over the stored columns, is not the configured one.
        if !matches!(star_tree::are_built(&self.file, &trees), Ok(true)) {
            found.push(if trees.is_empty() { "drop the star-trees" } else { "build the star-trees" }.to_owned());
        }
        for column in derived.columns.iter().filter_map(|(name, _)| footer.column(name)) {
            if found.is_empty() && column.has_nulls() && self.can_fill(column, schema, config, derived)? {
                found.push(format!("{}: compute the missing values", column.name()));
            }
        }
        Ok(found)
    }

    fn can_fill(&self, column: &Column, schema: &Schema, config: &TableConfig, derived: &Transforms) -> Result<bool> {
        let mut scan = self.scan_derived(column.name(), schema, config, derived)?;
        for block in (0..column.blocks()).filter(|block| column.null_count(*block) > 0) {
            if scan.block(block)?.null_count() < column.null_count(block) as usize {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

fn column_changes(column: &Column, spec: &ColumnSpec, config: &TableConfig) -> Vec<String> {
    let (mut changes, stored) = (Vec::new(), Type { data: column.data_type(), multi: column.multi_value() });
    if stored != type_of(spec) {
        changes.push(format!("convert from {stored} to {}", type_of(spec)));
    }
    let has = |kind| column.region(kind).is_some();
    let wants_dictionary = match spec.encoding {
        EncodingHint::Auto => column.has_dictionary(),
        EncodingHint::Dictionary => true,
        EncodingHint::Raw { codec } => {
            if !column.has_dictionary() && stored.data.physical() == Physical::Var && codec != column.codec() {
                changes.push("change the compression".to_owned());
            }
            false
        }
    };
    for (index, exists, wanted) in [
        ("dictionary", column.has_dictionary(), wants_dictionary),
        ("inverted index", has(RegionKind::Inverted), spec.inverted && !has(RegionKind::Sorted)),
        ("range index", has(RegionKind::Range), spec.range),
        ("bloom filter", has(RegionKind::Bloom), spec.bloom.is_some()),
    ] {
        if exists != wanted {
            changes.push(format!("{} the {index}", if wanted { "build" } else { "drop" }));
        }
    }
    let partitioned = column.partition().map(|of| (of.function.as_str(), of.count));
    if config.partitioner(&spec.name).is_some_and(|by| partitioned != Some((by.id(), by.partitions()))) {
        changes.push("record the partitions".to_owned());
    }
    changes
}
