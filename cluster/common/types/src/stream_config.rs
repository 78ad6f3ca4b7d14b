//! The `streamConfigs` of a real-time table, under Pinot's keys and class names.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;
use std::time::Duration;

use serde_json::{Map, Value};

use crate::config_variables::{Variable, Variables};
use crate::table_name::abbreviate;
use crate::{Error, Result, TableConfig, feature_level};

/// The most streams of one table.
pub const STREAMS_MAX: u32 = 100;
/// As in Pinot, partition `p` of a table's stream `s` is the table's partition `s * PARTITIONS_PER_STREAM + p`.
pub const PARTITIONS_PER_STREAM: u32 = 10_000;

/// One of a table's streams.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct StreamConfig {
    pub source: StreamSource,
    pub format: MessageFormat,
    /// Where a new table starts. Partitions that are added later are read from their oldest message.
    pub start: StartOffset,
    pub flush: FlushThresholds,
    pub on_bad_message: BadMessagePolicy,
    pub on_lost_offset: LostOffsetPolicy,
    /// The table's id for partition 0 of this stream.
    pub first_partition: u32,
    /// The partitions to read, as the stream numbers them. `None` is all.
    pub partition_ids: Option<BTreeSet<u32>>,
    /// The settings that are written as `${NAME}`. Errors must not show their values.
    pub variables: Variables,
    /// The level from which all nodes understand these settings.
    pub feature_level: u32,
}

#[derive(Debug, Clone, PartialEq)]
pub enum StreamSource {
    Kafka(KafkaConfig),
    /// `streamType: http`. It has one partition.
    Embedded {
        /// Writers are refused while the consumer is this many bytes behind.
        backlog_bytes_max: u64,
    },
}

#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct KafkaConfig {
    pub brokers: String,
    pub topic: String,
    pub read_committed: bool,
    pub read_headers: bool,
    /// For metadata and offset requests.
    pub timeout: Duration,
    /// Messages per second.
    pub topic_rate_limit: Option<f64>,
    pub partition_rate_limit: Option<f64>,
    /// Client properties under the names of Kafka's Java client.
    pub client: Properties,
}

#[derive(Debug, Clone, PartialEq)]
pub enum MessageFormat {
    Json,
    Csv(BTreeMap<String, String>),
    Avro {
        schema: String,
        skip_bytes: usize,
    },
    Protobuf {
        descriptor_file: String,
        message: Option<String>,
    },
    /// Confluent's framing: each message names its Avro, Protobuf or JSON schema by id.
    Registry {
        urls: String,
        client: Properties,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StartOffset {
    Smallest,
    Largest,
    /// The first message at or after this time, in epoch milliseconds.
    Time(i64),
    /// The first message that is at most this old.
    Age(Duration),
}

/// A consuming segment is sealed when it reaches any of these.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct FlushThresholds {
    pub rows: Option<u64>,
    pub time: Duration,
    /// The desired size of the committed segment. Set exactly when `rows` is not.
    pub segment_bytes: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BadMessagePolicy {
    DeadLetter,
    Stop,
}

/// What happens when the stream's retention has removed messages that were not consumed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LostOffsetPolicy {
    ResumeAtOldest,
    Pause,
}

/// Settings that may be secret. `Debug` shows salted hashes of the values, which is enough to detect unused settings.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Properties(pub BTreeMap<String, String>);

impl Properties {
    pub fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str)
    }
}

impl fmt::Debug for Properties {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        static SALT: LazyLock<RandomState> = LazyLock::new(RandomState::new);
        f.debug_map().entries(self.0.iter().map(|(key, value)| (key, SALT.hash_one(value)))).finish()
    }
}

const TYPE_KEY: &str = "streamType";

/// An allowlist, because some of librdkafka's other properties load libraries or run commands.
const KAFKA_KEYS: &[&str] = &[
    "client.id",
    "client.rack",
    "fetch.max.wait.ms",
    "fetch.min.bytes",
    "max.partition.fetch.bytes",
    "sasl.jaas.config",
    "sasl.mechanism",
    "sasl.password",
    "sasl.username",
    "security.protocol",
    "ssl.client.certificate",
    "ssl.client.key",
    "ssl.endpoint.identification.algorithm",
    "ssl.server.certificate",
];
const OAUTH_KEYS: &[&str] = &[
    "sasl.login.callback.handler.class",
    "sasl.oauthbearer.client.credentials.client.id",
    "sasl.oauthbearer.client.credentials.client.secret",
    "sasl.oauthbearer.header.urlencode",
    "sasl.oauthbearer.scope",
    "sasl.oauthbearer.token.endpoint.url",
];
const TLS_KEYS: &[&str] = &[
    "ssl.key.password",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.truststore.certificates",
    "ssl.truststore.location",
    "ssl.truststore.password",
];
const REGISTRY_KEYS: &[&str] = &["basic.auth.user.info", "bearer.auth.token"];
const CSV_KEYS: &[&str] = &[
    "commentMarker",
    "delimiter",
    "escapeCharacter",
    "fileFormat",
    "header",
    "multiValueDelimiter",
    "nullStringValue",
    "quoteCharacter",
];

impl StreamConfig {
    /// The table's first stream.
    pub fn of(config: &TableConfig) -> Result<StreamConfig> {
        StreamConfig::of_partition(config, 0)
    }

    /// The stream that one of the table's partitions reads.
    pub fn of_partition(config: &TableConfig, partition: u32) -> Result<StreamConfig> {
        let (maps, index) = (stream_maps(config)?, partition / PARTITIONS_PER_STREAM);
        let missing = || Error::invalid("streamConfigMaps", format!("it has no entry for partition {partition}"));
        let keys = Keys::new(maps.get(index as usize).ok_or_else(missing)?);
        let mut stream = keys.explain(StreamConfig::read(&keys))?;
        stream.first_partition = index * PARTITIONS_PER_STREAM;
        if index > 0 {
            stream.feature_level = feature_level::STREAM_SETTINGS;
        }
        Ok(stream)
    }

    /// The entries of `ingestionConfig.streamIngestionConfig.streamConfigMaps`, or else `tableIndexConfig.streamConfigs`.
    pub fn all(config: &TableConfig) -> Result<Vec<StreamConfig>> {
        let indexes = 0..stream_maps(config)?.len() as u32;
        indexes.map(|index| StreamConfig::of_partition(config, index * PARTITIONS_PER_STREAM)).collect()
    }

    /// Whether the table reads the embedded stream. Unlike the other settings, that never depends on the environment.
    pub fn is_embedded_table(config: &TableConfig) -> bool {
        stream_maps(config)
            .is_ok_and(|maps| maps[0].get(TYPE_KEY).and_then(Value::as_str).map(str::trim) == Some("http"))
    }

    /// Whether the table's partition with this id is one that this stream reads.
    pub fn reads(&self, partition: u32) -> bool {
        let own = partition.checked_sub(self.first_partition).filter(|own| *own < PARTITIONS_PER_STREAM);
        own.is_some_and(|own| self.partition_ids.as_ref().is_none_or(|ids| ids.contains(&own)))
    }

    fn read(keys: &Keys) -> Result<StreamConfig> {
        let (kind, source) = match keys.required(TYPE_KEY)? {
            "kafka" => ("kafka", StreamSource::Kafka(keys.kafka()?)),
            "http" => {
                let backlog = keys.parse("stream.http.max.backlog.size", "a size such as 64M", parse_size)?;
                ("http", StreamSource::Embedded { backlog_bytes_max: backlog.unwrap_or(64 << 20) })
            }
            other => return Err(invalid(TYPE_KEY, format!("`{}` is not kafka or http", abbreviate(other)))),
        };
        let format = keys.format(kind)?;
        let start = if kind == "kafka" {
            let key = "stream.kafka.consumer.prop.auto.offset.reset";
            let expected = "smallest, largest, a period such as 2d or a time such as 2026-01-31T08:00:00Z";
            keys.parse(key, expected, StartOffset::parse)?.unwrap_or(StartOffset::Largest)
        } else if format == MessageFormat::Json {
            StartOffset::Smallest
        } else {
            return Err(invalid("stream.http.decoder.class.name", "the embedded stream takes only JSON"));
        };
        let bad = [("deadLetter", BadMessagePolicy::DeadLetter), ("stop", BadMessagePolicy::Stop)];
        let stop = [("false", BadMessagePolicy::DeadLetter), ("true", BadMessagePolicy::Stop)];
        let bad = keys.choice("stream.bad.message.policy", bad)?.or(keys.choice("stopOnDecodeError", stop)?);
        let lost = [("oldest", LostOffsetPolicy::ResumeAtOldest), ("pause", LostOffsetPolicy::Pause)];
        let on_lost_offset =
            keys.choice("stream.lost.offset.policy", lost)?.unwrap_or(LostOffsetPolicy::ResumeAtOldest);
        let flush = keys.flush()?;

        let (mut partition_ids, mut needs_new_nodes) = (None, false);
        if let StreamSource::Kafka(kafka) = &source {
            let expected = "a list such as 0,2,5-9 of partitions below 10000";
            partition_ids = keys.parse("stream.kafka.partition.ids", expected, parse_partition_ids)?;
            needs_new_nodes = keys.has_hyphenated_consumer_type()? || partition_ids.is_some() || kafka.uses_oauth();
        }
        let variables = keys.read_variables.borrow().clone();
        needs_new_nodes |= variables.iter().any(|(_, variable)| variable.is_allowed());
        Ok(StreamConfig {
            source,
            format,
            start,
            flush,
            on_bad_message: bad.unwrap_or(BadMessagePolicy::DeadLetter),
            on_lost_offset,
            first_partition: 0,
            partition_ids,
            variables,
            feature_level: if needs_new_nodes {
                feature_level::STREAM_SETTINGS
            } else {
                feature_level::REALTIME_TABLES
            },
        })
    }

    pub fn is_embedded(&self) -> bool {
        matches!(self.source, StreamSource::Embedded { .. })
    }
}

impl KafkaConfig {
    pub fn uses_oauth(&self) -> bool {
        self.client.get("sasl.mechanism") == Some("OAUTHBEARER")
    }
}

impl StartOffset {
    /// Reads Pinot's offset criteria.
    pub fn parse(text: &str) -> Option<StartOffset> {
        match text.to_ascii_lowercase().as_str() {
            "smallest" | "earliest" => Some(StartOffset::Smallest),
            "largest" | "latest" => Some(StartOffset::Largest),
            _ => parse_period(text).map(StartOffset::Age).or_else(|| {
                let time = chrono::DateTime::parse_from_rfc3339(text).ok()?;
                Some(StartOffset::Time(time.timestamp_millis()))
            }),
        }
    }
}

fn invalid(key: &str, reason: impl Into<String>) -> Error {
    Error::invalid(format!("streamConfigs.{key}"), reason)
}

/// Never empty.
fn stream_maps(config: &TableConfig) -> Result<Vec<&Map<String, Value>>> {
    let ingestion = config.ingestion_config.as_ref().and_then(|i| i.other.get("streamIngestionConfig"));
    let listed = ingestion.and_then(|stream| stream["streamConfigMaps"].as_array()).filter(|maps| !maps.is_empty());
    let maps: Option<Vec<_>> = match listed {
        Some(maps) if maps.len() > STREAMS_MAX as usize => {
            return Err(Error::invalid("streamConfigMaps", format!("a table reads at most {STREAMS_MAX} streams")));
        }
        Some(maps) => maps.iter().map(Value::as_object).collect(),
        None => config.table_index_config.other.get("streamConfigs").and_then(Value::as_object).map(|map| vec![map]),
    };
    let reason = "a REALTIME table needs tableIndexConfig.streamConfigs or \
                  ingestionConfig.streamIngestionConfig.streamConfigMaps";
    maps.ok_or_else(|| Error::invalid("streamConfigs", reason))
}

/// The stream type must be the same on all nodes. So must the CSV options, and a node that took one of their placeholders
/// for plain text would store wrong rows instead of failing.
fn takes_variables(key: &str) -> bool {
    key != TYPE_KEY && !key.split_once(".decoder.prop.").is_some_and(|(_, name)| CSV_KEYS.contains(&name))
}

#[derive(Default)]
struct Keys {
    values: BTreeMap<String, String>,
    variables: Variables,
    /// A variable matters only if its key is read.
    read_variables: RefCell<Variables>,
}

impl Keys {
    fn new(map: &Map<String, Value>) -> Keys {
        let mut keys = Keys::default();
        for (key, value) in map.iter().filter(|(_, value)| !value.is_null()) {
            let mut text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            if takes_variables(key)
                && let Some(variable) = Variable::resolve(&text, &|name| std::env::var(name).ok())
            {
                text = variable.value().map_or(text, str::to_owned);
                keys.variables.0.insert(key.clone(), variable);
            }
            keys.values.insert(key.clone(), text);
        }
        keys
    }

    /// Fails for a variable that is not set, and blames one that is not allowed if its plain text was invalid.
    fn explain(&self, parsed: Result<StreamConfig>) -> Result<StreamConfig> {
        for (key, variable) in self.read_variables.borrow().iter() {
            let is_invalid = matches!(&parsed, Err(Error::Invalid { key: path, .. }) if path.ends_with(key));
            if let Some(problem) = variable.problem().filter(|_| variable.is_allowed() || is_invalid) {
                return Err(invalid(key, problem));
            }
        }
        parsed
    }

    fn untrimmed(&self, key: &str) -> Option<&String> {
        crate::source_keys::assert_classified(key);
        if let Some(variable) = self.variables.get(key) {
            self.read_variables.borrow_mut().0.insert(key.to_owned(), variable.clone());
        }
        self.values.get(key)
    }

    fn get(&self, key: &str) -> Option<&str> {
        self.untrimmed(key).map(|value| value.trim()).filter(|value| !value.is_empty())
    }

    /// The value of `key` as an error may show it.
    fn shown(&self, key: &str, value: &str) -> String {
        abbreviate(self.variables.get(key).map_or(value, |variable| &variable.placeholder))
    }

    fn required(&self, key: &str) -> Result<&str> {
        self.get(key).ok_or_else(|| invalid(key, "it is required"))
    }

    fn parse<T>(&self, key: &str, expected: &str, parse: impl Fn(&str) -> Option<T>) -> Result<Option<T>> {
        let parse =
            |text| parse(text).ok_or_else(|| invalid(key, format!("`{}` is not {expected}", self.shown(key, text))));
        self.get(key).map(parse).transpose()
    }

    fn choice<T: Copy>(&self, key: &str, choices: [(&str, T); 2]) -> Result<Option<T>> {
        let find = |text: &str| choices.iter().find(|(name, _)| name.eq_ignore_ascii_case(text)).map(|choice| choice.1);
        self.parse(key, &format!("{} or {}", choices[0].0, choices[1].0), find)
    }

    fn number(&self, key: &str) -> Result<Option<u64>> {
        self.parse(key, "a whole number", |text| text.parse().ok())
    }

    /// The values of `names`, each under the first of `prefixes` that has it.
    fn select(&self, prefixes: &[&str], names: &[&str]) -> BTreeMap<String, String> {
        let find = |name: &str| prefixes.iter().find_map(|prefix| self.untrimmed(&format!("{prefix}{name}")));
        names.iter().filter_map(|name| Some(((*name).to_owned(), find(name)?.clone()))).collect()
    }

    fn kafka(&self) -> Result<KafkaConfig> {
        let is_kafka = |name: &str| name.ends_with("KafkaConsumerFactory").then_some(());
        self.parse("stream.kafka.consumer.factory.class.name", "a KafkaConsumerFactory", is_kafka)?;
        let topic = self.required("stream.kafka.topic.name")?;
        if topic.len() > 249 || !topic.bytes().all(|c| c.is_ascii_alphanumeric() || b"._-".contains(&c)) {
            return Err(invalid("stream.kafka.topic.name", "use at most 249 letters, digits, `.`, `_` and `-`"));
        }
        let prefixes = ["stream.kafka.", "stream.kafka.consumer.prop.", ""];
        let mut read_committed = None;
        for prefix in prefixes {
            let levels = [("read_committed", true), ("read_uncommitted", false)];
            read_committed = read_committed.or(self.choice(&format!("{prefix}isolation.level"), levels)?);
        }
        // Pinot turns a limit off with -1.
        let rate = |key| {
            Ok::<_, Error>(self.parse(key, "a number", |text| text.parse::<f64>().ok())?.filter(|rate| *rate > 0.0))
        };
        let brokers = self.required("stream.kafka.broker.list").or_else(|e| self.get("bootstrap.servers").ok_or(e))?;
        let timeout = self.number("stream.kafka.fetch.timeout.millis")?.unwrap_or(5_000).clamp(1_000, 60_000);
        let mut kafka = KafkaConfig {
            brokers: brokers.to_owned(),
            topic: topic.to_owned(),
            read_committed: read_committed.unwrap_or(false),
            read_headers: self.choice("stream.kafka.metadata.populate", [("true", true), ("false", false)])?
                == Some(true),
            timeout: Duration::from_millis(timeout),
            topic_rate_limit: rate("topic.consumption.rate.limit")?,
            partition_rate_limit: rate("partition.consumption.rate.limit")?,
            client: Properties(self.select(&prefixes, &[KAFKA_KEYS, TLS_KEYS].concat())),
        };
        if kafka.uses_oauth() {
            kafka.client.0.extend(self.select(&prefixes, OAUTH_KEYS));
        }
        Ok(kafka)
    }

    /// Checks the consumer type, which has several spellings. Earlier releases refuse those with a separator.
    fn has_hyphenated_consumer_type(&self) -> Result<bool> {
        let parse = |text: &str| {
            let letters = text.replace(['-', '_', ' '], "").to_ascii_lowercase();
            matches!(letters.as_str(), "lowlevel" | "simple").then_some(letters.len() < text.len())
        };
        Ok(self.parse("stream.kafka.consumer.type", "lowlevel or simple", parse)? == Some(true))
    }

    fn format(&self, kind: &str) -> Result<MessageFormat> {
        let (key, prefix) = (format!("stream.{kind}.decoder.class.name"), format!("stream.{kind}.decoder.prop."));
        let property = |name: &str| format!("{prefix}{name}");
        let given = if self.get(&key).is_some() { key } else { property("format") };
        let Some(class) = self.get(&given) else {
            return Ok(MessageFormat::Json);
        };
        Ok(match class.rsplit('.').next().unwrap_or(class) {
            "JSONMessageDecoder" | "KafkaJSONMessageDecoder" | "JSON" => MessageFormat::Json,
            "CSVMessageDecoder" | "CSV" => {
                self.required(&property("header"))?;
                MessageFormat::Csv(self.select(&[&prefix], CSV_KEYS))
            }
            "SimpleAvroMessageDecoder" => MessageFormat::Avro {
                schema: self.required(&property("schema"))?.to_owned(),
                skip_bytes: self.number(&property("leading.bytes.to.strip"))?.unwrap_or(0) as usize,
            },
            "ProtoBufMessageDecoder" => MessageFormat::Protobuf {
                descriptor_file: self.required(&property("descriptorFile"))?.to_owned(),
                message: self.get(&property("protoClassName")).map(str::to_owned),
            },
            "KafkaConfluentSchemaRegistryAvroMessageDecoder"
            | "KafkaConfluentSchemaRegistryProtoBufMessageDecoder"
            | "KafkaConfluentSchemaRegistryJsonMessageDecoder" => MessageFormat::Registry {
                urls: self.required(&property("schema.registry.rest.url"))?.to_owned(),
                client: Properties(
                    self.select(&[&property("schema.registry."), &prefix], &[REGISTRY_KEYS, TLS_KEYS].concat()),
                ),
            },
            other => {
                let reason = format!(
                    "`{}` is not supported; use JSONMessageDecoder, CSVMessageDecoder, SimpleAvroMessageDecoder, \
                     ProtoBufMessageDecoder or KafkaConfluentSchemaRegistry{{Avro,ProtoBuf,Json}}MessageDecoder",
                    self.shown(&given, other)
                );
                return Err(invalid(&given, reason));
            }
        })
    }

    fn flush(&self) -> Result<FlushThresholds> {
        let key = |name: &str| format!("realtime.segment.flush.{name}");
        let (mut rows, mut bytes, mut by_size) = (None, None, false);
        // `threshold.size` is the old name of `threshold.rows`. Zero rows means "go by size".
        for name in ["threshold.rows", "threshold.size", "threshold.segment.rows"] {
            let given = self.number(&key(name))?;
            by_size |= given == Some(0);
            rows = rows.or(given.filter(|rows| *rows > 0));
        }
        for name in ["threshold.segment.size", "desired.size"] {
            bytes = bytes.or(self.parse(&key(name), "a size such as 200M", parse_size)?);
        }
        let time = self.parse(&key("threshold.time"), "a period such as 6h, or milliseconds", |text| {
            parse_period(text)
                .or_else(|| text.parse().ok().filter(|ms| *ms < 1 << 42).map(Duration::from_millis))
                .filter(|time| !time.is_zero())
        })?;
        let rows = rows.or((bytes.is_none() && !by_size).then_some(5_000_000));
        Ok(FlushThresholds {
            rows,
            time: time.unwrap_or(Duration::from_secs(6 * 3600)),
            segment_bytes: rows.is_none().then(|| bytes.unwrap_or(200 << 20)),
        })
    }
}

/// At most 100 years, so that adding it to a time cannot overflow.
fn parse_period(text: &str) -> Option<Duration> {
    crate::period::parse_period(text).map(Duration::from_millis).filter(|period| period.as_secs() <= 36_500 * 86_400)
}

/// Reads numbers and inclusive ranges, separated by commas.
fn parse_partition_ids(text: &str) -> Option<BTreeSet<u32>> {
    let number = |text: &str| text.trim().parse::<u32>().ok().filter(|id| *id < PARTITIONS_PER_STREAM);
    let mut ranges = Vec::new();
    for item in text.split(',').filter(|item| !item.trim().is_empty()) {
        let (first, last) = item.split_once('-').unwrap_or((item, item));
        ranges.push(number(first).zip(number(last)).filter(|(first, last)| first <= last)?);
    }
    // In order, so that overlapping ranges cost nothing.
    ranges.sort_unstable();
    let mut ids = BTreeSet::new();
    for (first, last) in ranges {
        let unseen = ids.last().map_or(first, |seen: &u32| first.max(seen + 1));
        ids.extend(unseen..=last);
    }
    (!ids.is_empty()).then_some(ids)
}

/// Bytes from a size such as `200M` or `1.5GB`.
pub fn parse_size(text: &str) -> Option<u64> {
    let text = text.to_ascii_uppercase();
    let text = text.strip_suffix('B').unwrap_or(&text);
    let units = [("K", 10), ("M", 20), ("G", 30), ("T", 40), ("", 0)];
    let (count, shift) = units.into_iter().find_map(|(name, shift)| Some((text.strip_suffix(name)?, shift)))?;
    let bytes = count.parse::<f64>().ok()? * (1u64 << shift) as f64;
    (bytes.is_finite() && bytes >= 1.0).then_some(bytes as u64)
}
