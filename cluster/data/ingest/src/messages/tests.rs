use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::json;

use super::*;
use crate::{Cancel, Source};

pub(super) struct NoPlanner;

impl TransformPlanner for NoPlanner {
    fn plan(
        &self,
        _: &Schema,
        _: &TableConfig,
        _: &[Source],
        _: &ReadOptions,
        _: &Cancel,
    ) -> Result<Transforms, String> {
        Err("these tables have no transforms".to_owned())
    }
}

fn reader(ingestion: serde_json::Value) -> MessageReader {
    let types = ["INT", "LONG", "DOUBLE", "FLOAT", "STRING", "BOOLEAN", "TIMESTAMP", "JSON"];
    let mut fields = types.map(|name| json!({"name": name[..1].to_lowercase(), "dataType": name})).to_vec();
    fields.push(json!({"name": "a_rather_long_name", "dataType": "STRING", "maxLength": 5}));
    let schema = Schema::from_json(&json!({"schemaName": "t", "dimensionFieldSpecs": fields}).to_string()).unwrap();
    let config = TableConfig::from_json(&json!({"tableName": "t", "ingestionConfig": ingestion}).to_string()).unwrap();
    MessageReader::new(&schema, &config, ReadOptions::default(), Arc::new(NoPlanner)).unwrap()
}

fn read(reader: &mut MessageReader, payloads: &[impl AsRef<[u8]>], batch: usize) -> Rows {
    let messages: Vec<_> = (0..).zip(payloads.iter().map(AsRef::as_ref)).collect();
    let mut out = reader.output();
    messages.chunks(batch).for_each(|part| reader.read(Encoding::Json, part, &|_, _| None, &mut out));
    out.finish()
}

fn message() -> impl Strategy<Value = Vec<u8>> {
    let member = prop_oneof![
        r#""[ildt]": ?-?[0-9]{1,20}"#,
        r#""[dfl]":-?[0-9]{1,9}\.[0-9]{0,12}(e-?[0-9])?"#,
        r#" ?"(s|S|x|a_rather_long_name)":"[a-z é]{0,20}(\\n|\\u00e9|\\ud800|\\"|x|y|z)?" ?"#,
        r#""[ildfsbtjx]":(null|true|0|-0|-0\.0|"7"|""|NaN|\[1\]|\{"i": 1\})"#,
    ];
    let damage = prop::option::weighted(0.2, any::<(prop::sample::Index, u8)>());
    (prop::collection::vec(member, 0..4), damage).prop_map(|(members, damage)| {
        let mut bytes = format!("{{{}}}", members.join(",")).into_bytes();
        if let Some((at, byte)) = damage {
            *at.get_mut(&mut bytes) = byte;
        }
        bytes
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn neither_the_fast_path_nor_batching_changes_the_outcome(
        payloads in prop::collection::vec(message(), 1..40),
        batch in 1..40usize,
        lenient: bool,
    ) {
        let config = json!({"continueOnError": lenient});
        let mut general = MessageReader { flat: None, ..reader(config.clone()) };
        let rows = read(&mut reader(config), &payloads, batch);
        prop_assert_eq!(rows.messages.len() + rows.rejected.len(), payloads.len());
        prop_assert_eq!(rows, read(&mut general, &payloads, 1));
    }
}

#[test]
fn the_fast_path_takes_ordinary_messages() {
    let mut flat = reader(json!({})).flat.unwrap();
    for message in [r#"{"i":1,"s":"a\n","x":[{}]}"#, "{ \"d\": 1e3, \"b\": true, \"l\": null }\n"] {
        assert!(flat.push(message.as_bytes()), "{message}");
    }
}

#[test]
fn one_bad_element_rejects_all_rows_of_its_message() {
    let mut reader = reader(json!({"complexTypeConfig": {"fieldsToUnnest": ["i"]}}));
    let rows = read(&mut reader, &[r#"{"i":[1,2]}"#, r#"{"i":[3,"x"]}"#, "{", r#"{"i":[4]}"#], 4);
    assert_eq!(rows.messages, [0, 0, 3]);
    assert!(rows.rejected[&1].starts_with("column 'i'") && rows.rejected[&2].starts_with("invalid JSON"));
}

#[test]
fn expressions_that_read_the_clock() {
    let schema = json!({"schemaName": "t", "dimensionFieldSpecs": [{"name": "l", "dataType": "LONG"}]});
    let schema = Schema::from_json(&schema.to_string()).unwrap();
    let cases = [("NOW ()", true), ("clock_timestamp()", true), ("CURRENT_DATE", true), ("current_price", false)];
    for (text, expected) in cases {
        let ingestion = json!({"transformConfigs": [{"columnName": "l", "transformFunction": text}]});
        let config = json!({"tableName": "t", "ingestionConfig": ingestion});
        assert_eq!(reads_clock(&schema, &TableConfig::from_json(&config.to_string()).unwrap()), expected, "{text}");
    }
}
