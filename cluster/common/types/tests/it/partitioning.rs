use cluster_types::TableConfig;
use segfmt::partitioner::Partitioner;
use segfmt::{PartitionFunction, Value};
use serde_json::json;

fn partitioner(name: &str, count: u32, settings: serde_json::Value) -> Partitioner {
    let columns = json!({"c": {"functionName": name, "numPartitions": count, "functionConfig": settings}});
    let config =
        json!({"tableName": "t", "tableIndexConfig": {"segmentPartitionConfig": {"columnPartitionMap": columns}}});
    TableConfig::from_json(&config.to_string()).unwrap().partitioner("c").unwrap()
}

#[test]
fn settings_give_pinots_partitions() {
    let masked = |hash: u64| Some((hash % 1000) as u32);
    let x64 = json!({"seed": -7, "variant": "x64_32"});
    for (name, settings, value, expected) in [
        ("Murmur3", json!({"seed": "9001"}), "héllo", Some(206)),
        ("Murmur3", json!({"seed": "9001", "useRawBytes": "true"}), "68c3a96c6c6f", Some(206)),
        // Computed with Infinispan 13, where Pinot took this variant from.
        ("Murmur3", x64.clone(), "héllo", Some(436)),
        ("Murmur3", x64, "0123456789abcdé and über 16", Some(64)),
        // FNV's reference values without their sign bit.
        ("fnv", json!({}), "foobar", masked(0x3f9c_f968)),
        ("FNV", json!({"variant": "fnv1_32"}), "foobar", masked(0x31f0_b262)),
        ("FNV", json!({"variant": "fnv1a_64"}), "foobar", masked(0x0594_4171_f739_67e8)),
        ("Modulo", json!({}), "-1003", Some(997)),
        ("Modulo", json!({"partitionIdNormalizer": "abs"}), "-1003", Some(3)),
        ("Modulo", json!({}), "abc", None),
    ] {
        assert_eq!(
            partitioner(name, 1000, settings).partition(&Value::String(value.into())),
            expected,
            "{name} {value}"
        );
    }
    let listed = partitioner("BoundedColumnValue", 3, json!({"columnValues": "de|FR", "columnValuesDelimiter": "|"}));
    assert_eq!(["fr", "DE", "it"].map(|text| listed.partition(&Value::String(text.into())).unwrap()), [2, 1, 0]);
}

/// Segments of earlier releases are pruned with these.
#[test]
fn functions_without_settings_are_unchanged() {
    for function in PartitionFunction::ALL {
        let by = partitioner(function.pinot_name(), 37, json!(null));
        assert_eq!(by.id(), function.pinot_name());
        let values = (-200..200i64).flat_map(|n| [Value::Long(n.pow(7)), Value::String(format!("é{}𝄞", n.pow(5)))]);
        // The hash code of this string is the smallest int.
        for value in values.chain([Value::String("polygenelubricants".into())]) {
            assert_eq!(by.partition(&value), function.partition(&value, 37).ok(), "{function:?} {value:?}");
        }
    }
}
