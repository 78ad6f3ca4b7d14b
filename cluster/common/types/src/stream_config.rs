//! The `streamConfigs` of a real-time table, under Pinot's keys and class names.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;
use std::time::Duration;

use serde_json::Value;

use crate::table_name::abbreviate;
use crate::{Error, Result, TableConfig};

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
    /// Reads `ingestionConfig.streamIngestionConfig.streamConfigMaps`, or else `tableIndexConfig.streamConfigs`.
    pub fn of(config: &TableConfig) -> Result<StreamConfig> {
        let keys = Keys::of(config)?;
        let (kind, source) = match keys.required("streamType")? {
            "kafka" => ("kafka", StreamSource::Kafka(keys.kafka()?)),
            "http" => {
                let backlog = keys.parse("stream.http.max.backlog.size", "a size such as 64M", parse_size)?;
                ("http", StreamSource::Embedded { backlog_bytes_max: backlog.unwrap_or(64 << 20) })
            }
            other => return Err(invalid("streamType", format!("`{}` is not kafka or http", abbreviate(other)))),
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
        Ok(StreamConfig {
            source,
            format,
            start,
            flush: keys.flush()?,
            on_bad_message: bad.unwrap_or(BadMessagePolicy::DeadLetter),
            on_lost_offset: keys.choice("stream.lost.offset.policy", lost)?.unwrap_or(LostOffsetPolicy::ResumeAtOldest),
        })
    }

    pub fn is_embedded(&self) -> bool {
        matches!(self.source, StreamSource::Embedded { .. })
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

struct Keys(BTreeMap<String, String>);

impl Keys {
    fn of(config: &TableConfig) -> Result<Keys> {
        let ingestion = config.ingestion_config.as_ref().and_then(|i| i.other.get("streamIngestionConfig"));
        let map = match ingestion.and_then(|stream| stream["streamConfigMaps"].as_array()).map(Vec::as_slice) {
            None | Some([]) => config.table_index_config.other.get("streamConfigs"),
            Some([map]) => Some(map),
            Some(_) => return Err(Error::invalid("streamConfigMaps", "a table reads one stream; use one table each")),
        };
        let Some(Value::Object(map)) = map else {
            let reason = "a REALTIME table needs tableIndexConfig.streamConfigs or \
                          ingestionConfig.streamIngestionConfig.streamConfigMaps";
            return Err(Error::invalid("streamConfigs", reason));
        };
        let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        Ok(Keys(map.iter().filter(|(_, value)| !value.is_null()).map(|(key, v)| (key.clone(), text(v))).collect()))
    }

    fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(|value| value.trim()).filter(|value| !value.is_empty())
    }

    fn required(&self, key: &str) -> Result<&str> {
        self.get(key).ok_or_else(|| invalid(key, "it is required"))
    }

    fn parse<T>(&self, key: &str, expected: &str, parse: impl Fn(&str) -> Option<T>) -> Result<Option<T>> {
        let parse = |text| parse(text).ok_or_else(|| invalid(key, format!("`{}` is not {expected}", abbreviate(text))));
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
        let find = |name: &str| prefixes.iter().find_map(|prefix| self.0.get(&format!("{prefix}{name}")));
        names.iter().filter_map(|name| Some(((*name).to_owned(), find(name)?.clone()))).collect()
    }

    fn kafka(&self) -> Result<KafkaConfig> {
        let is_kafka = |name: &str| name.ends_with("KafkaConsumerFactory").then_some(());
        self.parse("stream.kafka.consumer.factory.class.name", "a KafkaConsumerFactory", is_kafka)?;
        self.choice("stream.kafka.consumer.type", [("lowlevel", ()), ("simple", ())])?;
        if self.get("stream.kafka.partition.ids").is_some() {
            return Err(invalid("stream.kafka.partition.ids", "a table reads all partitions of its topic; remove it"));
        }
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
        Ok(KafkaConfig {
            brokers: brokers.to_owned(),
            topic: topic.to_owned(),
            read_committed: read_committed.unwrap_or(false),
            read_headers: self.choice("stream.kafka.metadata.populate", [("true", true), ("false", false)])?
                == Some(true),
            timeout: Duration::from_millis(timeout),
            topic_rate_limit: rate("topic.consumption.rate.limit")?,
            partition_rate_limit: rate("partition.consumption.rate.limit")?,
            client: Properties(self.select(&prefixes, &[KAFKA_KEYS, TLS_KEYS].concat())),
        })
    }

    fn format(&self, kind: &str) -> Result<MessageFormat> {
        let (key, prefix) = (format!("stream.{kind}.decoder.class.name"), format!("stream.{kind}.decoder.prop."));
        let property = |name: &str| format!("{prefix}{name}");
        let Some(class) = self.get(&key).or_else(|| self.get(&property("format"))) else {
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
                    abbreviate(other)
                );
                return Err(invalid(&key, reason));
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

fn parse_size(text: &str) -> Option<u64> {
    let text = text.to_ascii_uppercase();
    let text = text.strip_suffix('B').unwrap_or(&text);
    let units = [("K", 10), ("M", 20), ("G", 30), ("T", 40), ("", 0)];
    let (count, shift) = units.into_iter().find_map(|(name, shift)| Some((text.strip_suffix(name)?, shift)))?;
    let bytes = count.parse::<f64>().ok()? * (1u64 << shift) as f64;
    (bytes.is_finite() && bytes >= 1.0).then_some(bytes as u64)
}
