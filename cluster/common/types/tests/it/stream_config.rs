use cluster_types::stream_config::StartOffset;
use cluster_types::{Result, StreamConfig, TableConfig};
use serde_json::json;

fn parse(settings: &[(&str, &str)]) -> Result<StreamConfig> {
    let mut map = json!({"streamType": "kafka", "stream.kafka.topic.name": "t", "stream.kafka.broker.list": "b:1"});
    settings.iter().for_each(|(key, value)| map[key] = json!(value));
    let config = json!({"tableName": "t", "tableType": "REALTIME", "tableIndexConfig": {"streamConfigs": map}});
    StreamConfig::of(&TableConfig::from_json(&config.to_string())?)
}

#[test]
fn flush_thresholds() {
    let (rows, size) = ("realtime.segment.flush.threshold.rows", "realtime.segment.flush.threshold.segment.size");
    let of = |settings: &[_]| parse(settings).map(|config| (config.flush.rows, config.flush.segment_bytes)).unwrap();
    assert_eq!(of(&[]), (Some(5_000_000), None));
    assert_eq!(of(&[(rows, "0")]), (None, Some(200 << 20)));
    assert_eq!(of(&[(size, "1.5kb")]), (None, Some(1_536)));
    assert_eq!(of(&[(rows, "7"), (size, "1M")]), (Some(7), None));
    for time in ["1h30m", "5400000"] {
        assert_eq!(parse(&[("realtime.segment.flush.threshold.time", time)]).unwrap().flush.time.as_secs(), 5_400);
    }
    assert_eq!(StartOffset::parse("1970-01-01T00:00:01.500Z"), Some(StartOffset::Time(1_500)));
}

#[test]
fn errors_name_the_key() {
    for (key, value) in [
        ("streamType", "kinesis"),
        ("stream.kafka.topic.name", "a b"),
        ("stream.kafka.broker.list", ""),
        ("stream.kafka.decoder.class.name", "com.example.Decoder"),
        ("stream.kafka.isolation.level", "committed"),
        ("stream.kafka.consumer.prop.auto.offset.reset", "5"),
        ("realtime.segment.flush.threshold.time", "9999999d"),
        ("stream.kafka.consumer.type", "highlevel"),
        ("stream.kafka.partition.ids", "3-1"),
        ("stream.kafka.partition.ids", "-1"),
        ("stream.kafka.partition.ids", "0-10000"),
        ("stream.kafka.partition.ids", ","),
    ] {
        assert!(parse(&[(key, value)]).unwrap_err().to_string().contains(key), "{key}");
    }
}

#[test]
fn settings_that_older_nodes_refuse_need_their_feature_level() {
    for (key, value, level) in [
        ("stream.kafka.consumer.type", "LowLevel", 2),
        ("stream.kafka.consumer.type", "low-level", 5),
        ("stream.kafka.partition.ids", " ", 2),
        ("stream.kafka.partition.ids", "0", 5),
        ("sasl.mechanism", "PLAIN", 2),
        ("sasl.mechanism", "OAUTHBEARER", 5),
        ("sasl.password", "${not allowed}", 2),
    ] {
        assert_eq!(parse(&[(key, value)]).unwrap().feature_level, level, "{key}: {value}");
    }
}

#[test]
fn partitions_are_numbered_by_the_position_of_their_stream() {
    let map = |ids: &str| {
        json!({"streamType": "kafka", "stream.kafka.topic.name": "t", "bootstrap.servers": "b:1",
            "stream.kafka.partition.ids": ids})
    };
    let ingestion = json!({"streamIngestionConfig": {"streamConfigMaps": [map("7, 1-3,2,2-4,"), map("9999")]}});
    let config = json!({"tableName": "t", "tableType": "REALTIME", "ingestionConfig": ingestion});
    let config = TableConfig::from_json(&config.to_string()).unwrap();
    let streams = StreamConfig::all(&config).unwrap();
    let read = |stream: &StreamConfig| (0..30_000).filter(|id| stream.reads(*id)).collect::<Vec<_>>();
    assert_eq!(streams.iter().map(read).collect::<Vec<_>>(), [vec![1, 2, 3, 4, 7], vec![19_999]]);
    assert_eq!(StreamConfig::of_partition(&config, 19_999).unwrap(), streams[1]);
    StreamConfig::of_partition(&config, 20_000).unwrap_err();
}

#[test]
fn only_known_client_properties_are_kept_and_no_value_is_printed() {
    let shown = format!("{:?}", parse(&[("sasl.password", "hunter2"), ("plugin.library.paths", "x")]).unwrap());
    assert!(shown.contains("sasl.password") && !shown.contains("hunter2") && !shown.contains("plugin"), "{shown}");
}
