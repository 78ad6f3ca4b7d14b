//! Star-trees: what queries find in the records is what the rows say, for every question to the dimensions.

use std::collections::BTreeMap;

use segfmt::fuzzing::{Decoded, decode_column, read};
use segfmt::index::{StarTree, StateColumn, Want};
use segfmt::{Segment, Value, decimal};
use serde_json::{Value as Json, json};

use crate::support::{Job, rows, schema, text_source};

const COLUMNS: &[(&str, &str)] = &[("a", "STRING"), ("b", "INT"), ("c", "STRING"), ("m", "LONG"), ("x", "DOUBLE")];

/// Rows with nulls in dimensions and in `m`; `c` says what `a` is, as a city does of its country.
fn input(rows: u64, seed: u64) -> String {
    let mut out = String::from("a,b,c,m,x\n");
    let mut state = seed;
    for _ in 0..rows {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let (p, q) = ((state >> 33) % 997, (state >> 45) % 1009);
        let a = p % 5;
        let shown = |null: bool, text: String| if null { String::new() } else { text };
        out.push_str(&format!(
            "{},{},{},{},{}\n",
            shown(a == 4, format!("a{a}")),
            shown(q % 13 == 0, (q % 6).to_string()),
            shown(a == 4 && p % 3 == 0, format!("c{a}{}", p % 7)),
            shown(q % 4 == 1, (i64::MAX - q as i64).to_string()),
            p as f64 / 4.0,
        ));
    }
    out
}

fn job(dir: &std::path::Path, max_leaf_records: u32, skip: &[&str], seed: u64) -> Job {
    let mut job = Job::new(vec![text_source(dir, "input.csv", input(3_000, seed).as_bytes())], schema(COLUMNS));
    let tree = json!([{
        "dimensionsSplitOrder": ["a", "b", "c"], "skipStarNodeCreationForDimensions": skip,
        "functionColumnPairs": ["SUM__m", "MAX__x", "DISTINCTCOUNT__b"], "maxLeafRecords": max_leaf_records}]);
    job.table_config.table_index_config.star_tree_index_configs = serde_json::from_value(tree).expect("a star-tree");
    job.options.rows_per_segment = Some(2_000);
    job
}

/// What a query sums up: rows, rows with `m`, the sum of `m` without and with null rows, the greatest `x`, different `b`.
#[derive(Debug, Default, PartialEq, Clone)]
struct Answer {
    rows: i128,
    valid: i128,
    sum: i128,
    sum_of_all: i128,
    max: f64,
    distinct: std::collections::BTreeSet<i64>,
}

/// The answer for each group, from the tree alone.
fn from_tree(columns: &BTreeMap<String, Decoded>, tree: &StarTree, wants: &[Want<'_>]) -> BTreeMap<Vec<i64>, Answer> {
    let number = |name: &str, record: usize| -> i128 {
        let column = &columns[name];
        match &column.values[record] {
            _ if column.nulls.get(record) => 0,
            Value::Int(v) => i128::from(*v),
            Value::Long(v) => i128::from(*v),
            Value::BigDecimal(v) => decimal::to_plain_string(v).expect("a decimal").parse().expect("a whole number"),
            other => panic!("{other:?}"),
        }
    };
    let mut groups: BTreeMap<Vec<i64>, Answer> = BTreeMap::new();
    for picked in tree.select(wants) {
        for record in picked.records.start as usize..picked.records.end as usize {
            let ids: Vec<u32> = ["a", "b", "c"].map(|d| number(d, record) as u32).to_vec();
            let passes = wants.iter().zip(&ids).skip(picked.test_from).all(|(want, id)| match want {
                Want::Ids { test, .. } => test(*id),
                _ => true,
            });
            if !passes {
                continue;
            }
            let key =
                wants.iter().zip(&ids).map(|(w, id)| if matches!(w, Want::Nothing) { -1 } else { i64::from(*id) });
            let group = groups.entry(key.collect()).or_default();
            group.rows += number("count/1//all/0/", record);
            group.valid += number("count/1//valid/0/m", record);
            group.sum += number("sum/1//valid/0/m", record);
            group.sum_of_all += number("sum/1//all/0/m", record);
            if let Value::Double(x) = &columns["max/1//valid/0/x"].values[record] {
                group.max = group.max.max(*x);
            }
            let lists = &columns["distinctcount/1//valid/0/b"];
            let ends = lists.lists.as_ref().expect("lists");
            group.distinct.extend(lists.values[ends[record] as usize..ends[record + 1] as usize].iter().map(
                |v| match v {
                    Value::Int(v) => i64::from(*v),
                    other => panic!("{other:?}"),
                },
            ));
        }
    }
    groups
}

/// The same from the rows.
fn from_rows(rows: &[Json], ids: &[Vec<u32>], wants: &[Want<'_>]) -> BTreeMap<Vec<i64>, Answer> {
    let mut groups: BTreeMap<Vec<i64>, Answer> = BTreeMap::new();
    for (row, ids) in rows.iter().zip(ids) {
        let passes = wants.iter().zip(ids).all(|(want, id)| match want {
            Want::Ids { test, .. } => test(*id),
            _ => true,
        });
        if passes {
            let key = wants.iter().zip(ids).map(|(w, id)| if matches!(w, Want::Nothing) { -1 } else { i64::from(*id) });
            let group = groups.entry(key.collect()).or_default();
            group.rows += 1;
            group.valid += i128::from(!row["m"].is_null());
            group.sum += row["m"].as_i64().map_or(0, i128::from);
            group.sum_of_all += i128::from(row["m"].as_i64().unwrap_or(i64::MIN));
            group.max = group.max.max(row["x"].as_f64().expect("a number"));
            group.distinct.extend(row["b"].as_i64());
        }
    }
    groups
}

#[test]
fn trees_answer_as_rows_do() {
    let dir = tempfile::tempdir().expect("a folder");
    for (max_leaf_records, skip, seed) in [(1, &[][..], 3), (4, &["b"][..], 4), (25, &[][..], 5), (10_000, &[][..], 6)]
    {
        let job = job(dir.path(), max_leaf_records, skip, seed);
        let report = job.run().expect("it builds");
        assert_eq!(report.segments.len(), 2);
        for segment in &report.segments {
            let file = std::fs::read(&segment.path).expect("the segment");
            assert_eq!(file.len() as u64, segment.bytes);
            let rows = rows(&segment.path);
            let opened = Segment::open(&file, file.len() as u64).expect("a segment");
            let region = opened.star_trees()[0];
            let tree =
                StarTree::open(&region, |at, len| read(&file, at, len as u64).map(|b| b.to_vec())).expect("a tree");
            let inner = &file[region.offset as usize..][..tree.records().file_len() as usize];
            let columns: BTreeMap<String, Decoded> = tree
                .records()
                .columns()
                .iter()
                .map(|c| (c.name().to_owned(), decode_column(inner, c).expect("a column")))
                .collect();
            assert!(StateColumn::parse("sum/1//all/0/m").is_ok());
            // Ids of each row: the rank among the distinct values of all rows (null rows hold the default), or one past them.
            let ids: Vec<Vec<u32>> = {
                let dictionaries = ["a", "b", "c"].map(|name| {
                    let column = decode_column(&file, opened.column(name).expect("a column")).expect("it decodes");
                    let sort = |v: &Value| v.ordered_key();
                    let mut all: Vec<(u64, String)> =
                        column.values.iter().map(|v| (sort(v), format!("{v:?}"))).collect();
                    all.sort();
                    all.dedup();
                    (column, all)
                });
                let id = |(column, all): &(Decoded, Vec<(u64, String)>), row: usize| {
                    if column.nulls.get(row) {
                        return all.len() as u32;
                    }
                    let value = &column.values[row];
                    all.binary_search(&(value.ordered_key(), format!("{value:?}"))).expect("it is there") as u32
                };
                (0..rows.len()).map(|row| dictionaries.iter().map(|d| id(d, row)).collect()).collect()
            };
            let odd = |id: u32| id % 2 == 1;
            let wants = [
                Want::Nothing,
                Want::Each,
                Want::Ids { lo: 2, hi: 2, test: &|id| id == 2 },
                Want::Ids { lo: 0, hi: u32::MAX - 1, test: &odd },
                Want::Ids { lo: 3, hi: 40, test: &|id| (3..=40).contains(&id) },
            ];
            for case in 0..wants.len().pow(3) {
                let wants = [0, 1, 2].map(|d| wants[case / wants.len().pow(d) % wants.len()]);
                assert_eq!(
                    from_tree(&columns, &tree, &wants),
                    from_rows(&rows, &ids, &wants),
                    "leaves of {max_leaf_records}, {wants:?}"
                );
            }
        }
    }
}

#[test]
fn the_same_bytes_whatever_the_threads() {
    let dir = tempfile::tempdir().expect("a folder");
    let bytes = |threads| {
        let mut job = job(dir.path(), 10, &[], 9);
        job.options.threads = threads;
        let report = job.run().expect("it builds");
        report.segments.iter().map(|s| std::fs::read(&s.path).expect("a segment")).collect::<Vec<_>>()
    };
    assert!(bytes(1) == bytes(3));
}

#[test]
fn functions_without_states_are_refused_by_name() {
    let dir = tempfile::tempdir().expect("a folder");
    for (pair, says) in
        [("MEDAIN__m", "median"), ("SUM__a", "SUM"), ("SUM__*", "a column"), ("COVARPOP__x", "more than one")]
    {
        let mut job = job(dir.path(), 10, &[], 9);
        job.table_config.table_index_config.star_tree_index_configs[0].function_column_pairs = vec![pair.to_owned()];
        let error = job.run().expect_err(pair).to_string();
        let named = error.contains("functionColumnPairs[0]") && error.to_lowercase().contains(&says.to_lowercase());
        assert!(named, "{error}");
    }
}
