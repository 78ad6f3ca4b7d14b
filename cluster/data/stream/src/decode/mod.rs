//! Decodes messages into rows of a table.

mod protobuf;
mod registry;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use arrow_array::RecordBatch;
use cluster_ingest::messages::{Encoding, MessageReader};
use cluster_ingest::{ReadOptions, TransformPlanner};
use cluster_types::config_variables::Variables;
use cluster_types::stream_config::MessageFormat;
use cluster_types::{Schema, StreamConfig, TableConfig};

use crate::{Messages, Result, StreamError};
use protobuf::MessageTypes;
use registry::Registry;

#[derive(Debug)]
pub struct Decoded {
    /// The schema's columns in order.
    pub batch: RecordBatch,
    /// The offset of each row. An unnested message has several rows.
    pub offsets: Vec<u64>,
    /// In offset order.
    pub rejected: Vec<Rejected>,
    pub tombstones: u64,
    /// Rows that the table's filter dropped.
    pub filtered: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rejected {
    pub offset: u64,
    pub reason: String,
    pub payload: Vec<u8>,
}

enum WriterSchema {
    Json,
    Csv,
    Avro(serde_json::Value),
    Protobuf(MessageTypes),
    /// Its messages are rejected with this reason.
    Unusable(String),
}

enum Framing {
    Fixed { schema: Arc<WriterSchema>, skip_bytes: usize },
    Registry(Box<Registry>),
}

pub struct Decoder {
    framing: Framing,
    reader: MessageReader,
    variables: Variables,
}

impl Decoder {
    /// Does not contact the schema registry.
    pub fn new(
        stream: &StreamConfig,
        schema: &Schema,
        config: &TableConfig,
        planner: Arc<dyn TransformPlanner>,
    ) -> Result<Decoder> {
        Decoder::build(stream, schema, config, planner).map_err(|error| error.redacted(&stream.variables))
    }

    fn build(
        stream: &StreamConfig,
        schema: &Schema,
        config: &TableConfig,
        planner: Arc<dyn TransformPlanner>,
    ) -> Result<Decoder> {
        let csv = match &stream.format {
            MessageFormat::Csv(properties) => ReadOptions::from_properties(properties).map_err(StreamError::Config)?,
            _ => ReadOptions::default(),
        };
        let config = &crate::aggregations_as_transforms(config)?;
        let reader = MessageReader::new(schema, config, csv, planner).map_err(StreamError::Config)?;
        let fixed = |schema, skip_bytes| Framing::Fixed { schema: Arc::new(schema), skip_bytes };
        let framing = match &stream.format {
            MessageFormat::Json => fixed(WriterSchema::Json, 0),
            MessageFormat::Csv(_) => fixed(WriterSchema::Csv, 0),
            MessageFormat::Avro { schema, skip_bytes } => {
                let schema = parse_avro(schema).map_err(StreamError::Config)?;
                reader.check(Encoding::Avro(&schema)).map_err(StreamError::Config)?;
                fixed(WriterSchema::Avro(schema), *skip_bytes)
            }
            MessageFormat::Protobuf { descriptor_file, message } => {
                let types = MessageTypes::load(descriptor_file, message.as_deref());
                fixed(
                    WriterSchema::Protobuf(types.map_err(|e| StreamError::Config(format!("descriptorFile: {e}")))?),
                    0,
                )
            }
            MessageFormat::Registry { urls, client } => Framing::Registry(Box::new(Registry::new(urls, client)?)),
        };
        Ok(Decoder { framing, reader, variables: stream.variables.clone() })
    }

    /// Fails only while the schema registry is unavailable; decode the same messages again then.
    pub fn decode(&mut self, messages: &Messages) -> Result<Decoded> {
        self.decode_messages(messages).map_err(|error| error.redacted(&self.variables))
    }

    fn decode_messages(&mut self, messages: &Messages) -> Result<Decoded> {
        let mut out = self.reader.output();
        let mut payloads = Vec::with_capacity(messages.len());
        payloads.extend((0u32..).zip(messages.iter()).filter_map(|(id, message)| Some((id, message.value?))));
        let tombstones = (messages.len() - payloads.len()) as u64;
        let groups = match &mut self.framing {
            Framing::Fixed { schema, skip_bytes } => {
                payloads.iter_mut().for_each(|(_, payload)| *payload = payload.get(*skip_bytes..).unwrap_or_default());
                vec![(schema.clone(), payloads)]
            }
            Framing::Registry(registry) => {
                let mut groups = BTreeMap::<u32, Vec<_>>::new();
                for (id, payload) in payloads {
                    match payload.split_first_chunk::<5>() {
                        Some(([0, schema @ ..], body)) => {
                            groups.entry(u32::from_be_bytes(*schema)).or_default().push((id, body))
                        }
                        _ => out.reject(id, "the message does not start with magic byte 0 and a schema id".to_owned()),
                    }
                }
                groups.into_iter().map(|(id, group)| Ok((registry.schema(id)?, group))).collect::<Result<_>>()?
            }
        };
        let metadata = |name: &str, id: u32| metadata(messages, name, id as usize);
        for (schema, group) in groups {
            match &*schema {
                WriterSchema::Json => self.reader.read(Encoding::Json, &group, &metadata, &mut out),
                WriterSchema::Csv => self.reader.read(Encoding::Csv, &group, &metadata, &mut out),
                WriterSchema::Avro(schema) => self.reader.read(Encoding::Avro(schema), &group, &metadata, &mut out),
                WriterSchema::Protobuf(types) => {
                    let to_json =
                        |(id, payload)| Some((id, types.to_json(payload).map_err(|e| out.reject(id, e)).ok()?));
                    let json: Vec<_> = group.into_iter().filter_map(to_json).collect();
                    let group: Vec<_> = json.iter().map(|(id, json)| (*id, json.as_slice())).collect();
                    self.reader.read(Encoding::Json, &group, &metadata, &mut out);
                }
                WriterSchema::Unusable(reason) => group.iter().for_each(|(id, _)| out.reject(*id, reason.clone())),
            }
        }
        let rows = out.finish();
        let rejected = rows.rejected.into_iter().map(|(id, reason)| {
            let message = messages.get(id as usize);
            Rejected { offset: message.offset, reason, payload: message.value.unwrap_or_default().to_vec() }
        });
        let offsets = rows.messages.iter().map(|id| messages.get(*id as usize).offset).collect();
        Ok(Decoded { batch: rows.batch, offsets, rejected: rejected.collect(), tombstones, filtered: rows.filtered })
    }
}

fn parse_avro(text: &str) -> Result<serde_json::Value, String> {
    serde_json::from_str(text).map_err(|error| format!("invalid Avro schema: {error}"))
}

fn metadata(messages: &Messages, name: &str, index: usize) -> Option<String> {
    let message = messages.get(index);
    let text = |bytes: Option<&[u8]>| bytes.map(String::from_utf8_lossy).map(Cow::into_owned);
    match name {
        "__key" => text(message.key),
        "__metadata$offset" => Some(message.offset.to_string()),
        "__metadata$partition" => Some(messages.partition.to_string()),
        "__metadata$recordTimestamp" => (message.timestamp_ms >= 0).then(|| message.timestamp_ms.to_string()),
        _ => text(messages.header(message.offset, name.strip_prefix("__header$")?)),
    }
}
