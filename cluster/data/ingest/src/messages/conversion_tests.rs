//! What one value of a message is stored as. The expected values follow Pinot's `DataTypeTransformerUtils` and `PinotDataType`.

use arrow_array::Array;
use arrow_array::cast::AsArray;
use serde_json::{Value as Json, json};

use super::tests::NoPlanner;
use super::*;
use crate::convert::arrow_json;

const REJECTED: &str = "rejected";

/// For one column. `LONG[]` is multi-value.
fn reader(name: &str, data_type: &str, custom: Json) -> MessageReader {
    let element = data_type.trim_end_matches("[]");
    let schema = match element.strip_prefix("MAP ") {
        Some(values) => {
            let children =
                json!({"key": {"name": "key", "dataType": "STRING"}, "value": {"name": "value", "dataType": values}});
            json!({"schemaName": "t", "complexFieldSpecs": [{"name": name, "dataType": "MAP", "childFieldSpecs": children}]})
        }
        None => {
            let field = json!({"name": name, "dataType": element, "singleValueField": element == data_type});
            json!({"schemaName": "t", "dimensionFieldSpecs": [field]})
        }
    };
    let schema = Schema::from_json(&schema.to_string()).unwrap();
    let config = json!({"tableName": "t", "metadata": {"customConfigs": custom}});
    let config = TableConfig::from_json(&config.to_string()).unwrap();
    let csv = ReadOptions { header: Some(vec![name.to_owned()]), ..ReadOptions::default() };
    MessageReader::new(&schema, &config, csv, Arc::new(NoPlanner)).unwrap()
}

/// The stored value of each message as JSON, but a JSON column's own text.
fn stored(reader: &mut MessageReader, encoding: Encoding<'_>, payloads: &[&[u8]]) -> Vec<String> {
    let messages: Vec<_> = (0..).zip(payloads.iter().copied()).collect();
    let mut out = reader.output();
    reader.read(encoding, &messages, &|_, _| None, &mut out);
    shown(reader, &messages, out)
}

fn shown(reader: &MessageReader, messages: &[(u32, &[u8])], out: Output) -> Vec<String> {
    let rows = out.finish();
    let column = rows.batch.column(0);
    let show = |row| match reader.targets[0].data_type {
        _ if column.is_null(row) => "null".to_owned(),
        DataType::Json => column.as_string::<i32>().value(row).to_owned(),
        DataType::BigDecimal => segfmt::decimal::to_plain_string(column.as_binary::<i64>().value(row)).unwrap(),
        _ => {
            let mut text = Vec::new();
            arrow_json::write(column, row, &mut text).unwrap();
            String::from_utf8(text).unwrap()
        }
    };
    let row_of = |id| rows.messages.iter().position(|message| *message == id);
    messages.iter().map(|(id, _)| row_of(*id).map_or(REJECTED.to_owned(), show)).collect()
}

const JSON_CASES: &[(&str, &str, &str)] = &[
    ("LONG", "1700000000000.5", "1700000000000"),
    ("LONG", "-1.9", "-1"),
    ("LONG", "1e30", "9223372036854775807"),
    ("LONG", "18446744073709551615", "-1"),
    ("LONG", "-18446744073709551621", "-5"),
    ("LONG", "true", "1"),
    ("LONG", r#""\n7 ""#, "7"),
    ("LONG", r#""1.5""#, REJECTED),
    ("LONG", r#""""#, REJECTED),
    ("LONG", r#""x""#, REJECTED),
    ("INT", "4294967301", "5"),
    ("INT", "3e9", "2147483647"),
    ("INT", r#""4294967301""#, REJECTED),
    ("FLOAT", "16777217", "16777216.0"),
    ("FLOAT", r#""16777217""#, "16777216.0"),
    ("FLOAT", "1e39", r#""inf""#),
    ("FLOAT", r#""1.5f""#, "1.5"),
    ("DOUBLE", "9007199254740993", "9007199254740992.0"),
    ("DOUBLE", "-1e999", r#""-inf""#),
    ("DOUBLE", "false", "0.0"),
    ("DOUBLE", r#""1,5""#, REJECTED),
    ("BIG_DECIMAL", "true", "1"),
    ("BIG_DECIMAL", r#"["1.25"]"#, "1.25"),
    ("BOOLEAN", "2", "true"),
    ("BOOLEAN", "0.0", "false"),
    ("BOOLEAN", r#""2""#, "false"),
    ("BOOLEAN", r#""yes""#, "false"),
    ("BOOLEAN", r#""TRUE\n""#, "true"),
    ("TIMESTAMP", "1000.9", r#""1970-01-01T00:00:01""#),
    ("TIMESTAMP", r#""2024-1-2 3:4:5.25""#, r#""2024-01-02T03:04:05.250""#),
    ("TIMESTAMP", r#""2023-02-29 24:00:00""#, r#""2023-03-02T00:00:00""#),
    ("TIMESTAMP", r#""2024-01-02+01:00""#, r#""2024-01-01T23:00:00""#),
    ("TIMESTAMP", r#""2024-13-02 00:00:00""#, REJECTED),
    ("TIMESTAMP", "true", REJECTED),
    ("BYTES", r#"" 00ff ""#, r#""00ff""#),
    ("BYTES", "12", REJECTED),
    ("JSON", r#""plain \"text\"""#, r#""plain \"text\"""#),
    ("JSON", "[5]", "[5]"),
    ("MAP LONG", r#"{"a":1.5,"b":"2","c":null}"#, r#"{"a":1,"b":"2","c":null}"#),
    ("MAP LONG", r#"{"a":"x"}"#, REJECTED),
    // Containers.
    ("LONG", "[5]", "5"),
    ("LONG", "[[5.5]]", "5"),
    ("LONG", "[null,5,[]]", "5"),
    ("LONG", r#"{"long":5}"#, "5"),
    ("LONG", "[]", "null"),
    ("LONG", "{}", "null"),
    ("LONG", "[null]", "null"),
    ("LONG", "[5,6]", REJECTED),
    ("STRING[]", r#"["a",null]"#, r#"["a"]"#),
    ("STRING[]", "[null,null]", "null"),
    ("LONG[]", r#"[1.5,true,"3",null]"#, "[1,1,3]"),
    ("LONG[]", "[[1,2]]", "[1,2]"),
    ("LONG[]", "[[1],[2],[]]", "[1,2]"),
    ("LONG[]", r#"{"a":1,"b":2}"#, "[1,2]"),
    ("LONG[]", "2.5", "[2]"),
    ("LONG[]", "[[1,2],3]", REJECTED),
    ("LONG[]", r#"[1,null,"x"]"#, REJECTED),
    // What Jackson accepts.
    ("LONG", r#"1,"v":2"#, "2"),
    ("STRING", r#""a\ud83d""#, r#""a?""#),
    ("STRING", r#""\udc00\ud83d\ude00\\ud83d""#, r#""?😀\\ud83d""#),
];

#[test]
fn json_values_on_the_fast_path_and_the_general_one() {
    for (data_type, value, expected) in JSON_CASES {
        let message = format!(r#"{{"v":{value}}}"#);
        let marked = format!("\u{feff}{message}");
        let payloads = [message.as_bytes(), b"{}", marked.as_bytes()];
        let fast = reader("v", data_type, json!({}));
        let general = MessageReader { flat: None, ..reader("v", data_type, json!({})) };
        for mut reader in [fast, general] {
            let found = stored(&mut reader, Encoding::Json, &payloads);
            assert_eq!(found, [expected, "null", expected], "{value} in {data_type}");
        }
    }
}

#[test]
fn the_fast_path_converts_numbers_itself() {
    let mut flat = reader("v", "LONG", json!({})).flat.unwrap();
    assert!(flat.push(br#"{"v":1700000000000.5}"#));
}

#[test]
fn an_inferred_schema_and_the_gamay_dialect_stay_strict() {
    for custom in [json!({"inferredSchema": "true"}), json!({"dialect": "gamay"})] {
        let found = stored(&mut reader("v", "LONG", custom), Encoding::Json, &[br#"{"v":1.5}"#, br#"{"v":[1]}"#]);
        assert_eq!(found, [REJECTED; 2]);
    }
}

#[test]
fn csv_values() {
    for (data_type, cell, expected) in [
        ("FLOAT", "16777217", "16777216.0"),
        ("DOUBLE", "2d", "2.0"),
        ("BOOLEAN", "no", "false"),
        ("TIMESTAMP", "2024-1-2 3:04:05", r#""2024-01-02T03:04:05""#),
        ("JSON", "plain", r#""plain""#),
        ("LONG[]", "1;;2;", "[1,2]"),
        ("LONG[]", r#""[1,null]""#, "[1]"),
        ("LONG", "1;2", REJECTED),
        ("LONG", "1.5", REJECTED),
    ] {
        let found = stored(&mut reader("v", data_type, json!({})), Encoding::Csv, &[cell.as_bytes()]);
        assert_eq!(found, [expected], "{cell} in {data_type}");
    }
}

fn long(value: i64) -> Vec<u8> {
    let mut rest = ((value << 1) ^ (value >> 63)).cast_unsigned();
    let mut bytes = Vec::new();
    while rest >= 0x80 {
        bytes.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    bytes.push(rest as u8);
    bytes
}

fn bytes(value: &[u8]) -> Vec<u8> {
    [&long(value.len() as i64), value].concat()
}

fn record(name: &str, fields: &[(&str, Json)]) -> Json {
    let fields: Vec<_> = fields.iter().map(|(name, ty)| json!({"name": name, "type": ty})).collect();
    json!({"type": "record", "name": name, "fields": fields})
}

#[test]
fn avro_values() {
    let logical = |ty: &str, name: &str| json!({"type": ty, "logicalType": name});
    let list = |items: Json| json!({"type": "array", "items": items});
    let decimal = json!({"type": "bytes", "logicalType": "decimal", "precision": 30, "scale": 2});
    let times = [
        ("at", logical("long", "timestamp-micros")),
        ("local", logical("long", "local-timestamp-micros")),
        ("day", logical("int", "date")),
        ("x", json!("double")),
        ("ok", json!("boolean")),
        ("price", decimal.clone()),
    ];
    let time_values = [long(2_999), long(7), long(1), 1.5f64.to_le_bytes().to_vec(), vec![1], bytes(&[0xff])].concat();
    let uuid = b"00112233-4455-6677-8899-aabbccddeeff";
    let cases: Vec<(&str, Json, Vec<u8>, &str)> = vec![
        ("LONG", json!("double"), 1_700_000_000_000.5f64.to_le_bytes().into(), "1700000000000"),
        ("INT", json!("double"), f64::NAN.to_le_bytes().into(), "0"),
        ("INT", json!("long"), long(4_294_967_301), "5"),
        ("FLOAT", json!("int"), long(16_777_217), "16777216.0"),
        ("DOUBLE", json!("long"), long((1 << 53) + 1), "9007199254740992.0"),
        ("LONG", json!("boolean"), vec![1], "1"),
        ("BOOLEAN", json!("int"), long(2), "true"),
        ("BOOLEAN", json!("string"), bytes(b"2"), "false"),
        ("LONG", json!("string"), bytes(b"1.5"), REJECTED),
        ("LONG", json!(["null", "string", "double"]), [&long(2)[..], &2.5f64.to_le_bytes()].concat(), "2"),
        ("LONG", decimal.clone(), bytes(&900_719_925_474_099_399_i64.to_be_bytes()), "9007199254740993"),
        ("BYTES", decimal, bytes(&[0x30, 0x39]), r#""00023039""#),
        ("BIG_DECIMAL", json!("bytes"), bytes(&[0, 2, 0x30, 0x39]), "123.45"),
        ("BIG_DECIMAL", json!("bytes"), bytes(&[0, 2]), REJECTED),
        ("STRING", json!("bytes"), bytes(&[0xff, 0]), r#""ff00""#),
        ("STRING", json!("string"), bytes(b"a\xff"), "\"a\u{fffd}\""),
        ("BYTES", logical("string", "uuid"), bytes(uuid), r#""00112233445566778899aabbccddeeff""#),
        ("JSON", json!("string"), bytes(b"plain"), r#""plain""#),
        ("JSON", logical("long", "timestamp-millis"), long(5), "5"),
        ("DOUBLE", logical("long", "timestamp-micros"), long(2_999), "2.0"),
        ("INT", logical("long", "timestamp-millis"), long(5), REJECTED),
        ("DOUBLE", logical("int", "date"), long(3), "3.0"),
        ("LONG", logical("long", "time-micros"), long(2_999), "2"),
        ("INT", logical("int", "time-millis"), long(7), "7"),
        ("LONG", list(json!("long")), [long(1), long(5), long(0)].concat(), "5"),
        ("LONG", list(json!("long")), long(0), "null"),
        ("LONG", list(json!("long")), [long(2), long(5), long(6), long(0)].concat(), REJECTED),
        ("LONG", record("R", &[("x", json!("long"))]), long(5), "5"),
        ("LONG[]", json!({"type": "map", "values": "long"}), [long(1), bytes(b"k"), long(5), long(0)].concat(), "[5]"),
        (
            "STRING[]",
            list(json!(["null", "string"])),
            [long(2), long(1), bytes(b"a"), long(0), long(0)].concat(),
            r#"["a"]"#,
        ),
        (
            "JSON",
            record("R", &times),
            time_values,
            r#"{"at":2,"local":7,"day":"1970-01-02","x":1.5,"ok":true,"price":-0.01}"#,
        ),
        // The producer has appended a field.
        ("LONG", json!("long"), [long(5), long(6)].concat(), "5"),
    ];
    for (data_type, avro_type, payload, expected) in cases {
        let schema = record("Event", &[("v", avro_type.clone())]);
        let found = stored(&mut reader("v", data_type, json!({})), Encoding::Avro(&schema), &[&payload, &[], &payload]);
        assert_eq!(found, [expected, REJECTED, expected], "{avro_type} in {data_type}");
    }
}

#[test]
fn recursive_avro_is_skipped_or_read_up_to_its_depth() {
    let node = record("Node", &[("n", json!("long")), ("next", json!(["null", "Node"]))]);
    let schema = record("Event", &[("list", node), ("id", json!("long"))]);
    let message = |depth: i64| -> Vec<u8> {
        (1..=depth).flat_map(|n| [long(n), long((n < depth).into())]).chain([long(depth)]).flatten().collect()
    };
    let read = |name: &str, data_type: &str, depths: &[i64]| {
        let payloads: Vec<_> = depths.iter().copied().map(message).collect();
        let payloads: Vec<_> = payloads.iter().map(Vec::as_slice).collect();
        stored(&mut reader(name, data_type, json!({})), Encoding::Avro(&schema), &payloads)
    };
    assert_eq!(read("id", "LONG", &[1, 50_000, 100_002]), ["1", "50000", REJECTED]);
    assert_eq!(read("list.next.next.n", "LONG", &[2, 3, 500]), ["null", "3", "3"]);
    assert_eq!(read("list.next", "JSON", &[1, 2]), ["null", r#"{"n":2,"next":null}"#]);
    let nested = (1..=100).rev().fold("null".to_owned(), |next, n| format!(r#"{{"n":{n},"next":{next}}}"#));
    assert_eq!(read("list", "JSON", &[101, 100]), [REJECTED, &nested]);
}

#[test]
fn avro_records_may_hold_each_other_and_the_root() {
    let children = json!({"type": "map", "values": ["null", "long", "Event", "Inner"]});
    let schema = record("Event", &[("inner", record("Inner", &[("children", children)])), ("id", json!("long"))]);
    let event = [long(1), bytes(b"c"), long(1), long(9), long(0), long(8)].concat();
    let payload = [long(2), bytes(b"a"), long(2), event, bytes(b"b"), long(3), long(0), long(0), long(7)].concat();
    let read = |name, data_type| stored(&mut reader(name, data_type, json!({})), Encoding::Avro(&schema), &[&payload]);
    assert_eq!(read("id", "LONG"), ["7"]);
    let expected = r#"{"children":{"a":{"inner":{"children":{"c":9}},"id":8},"b":{"children":{}}}}"#;
    assert_eq!(read("inner", "JSON"), [expected]);

    let endless = record("Event", &[("id", json!("long")), ("again", record("Again", &[("again", json!("Again"))]))]);
    assert_eq!(stored(&mut reader("id", "LONG", json!({})), Encoding::Avro(&endless), &[&long(1)]), [REJECTED]);
}

#[test]
fn tagged_bytes_are_not_read_as_their_digits() {
    let hex = r#""00020199""#;
    let refused = ["INT", "LONG", "DOUBLE", "BOOLEAN", "TIMESTAMP", "LONG[]"].map(|data_type| (data_type, REJECTED));
    let taken = [("BIG_DECIMAL", "4.09"), ("STRING", hex), ("BYTES", hex), ("JSON", hex)];
    // The fast path declines a key in another case.
    let messages: [(u32, &[u8]); 2] = [(0, b"{\"v\":\"00020199\xff\"}"), (1, b"{\"V\":\"00020199\xff\"}")];
    for (data_type, expected) in refused.into_iter().chain(taken) {
        let mut reader = reader("v", data_type, json!({}));
        let mut out = reader.output();
        reader.read_tagged_json(&messages, &|_, _| None, &mut out);
        assert_eq!(shown(&reader, &messages, out), [expected; 2], "{data_type}");
        // A JSON producer cannot send the tag.
        assert_eq!(stored(&mut reader, Encoding::Json, &[messages[0].1]), [REJECTED], "{data_type}");
    }
}
