//! Decodes messages into rows of a table.

mod builtin_protos;
mod protobuf;
mod registry;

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
use registry::{Registry, SchemaError};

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
}

enum Framing {
    Fixed { schema: Arc<WriterSchema>, skip_bytes: usize },
    Registry(Box<Registry>),
}

pub struct Decoder {
    framing: Framing,
    reader: MessageReader,
    variables: Variables,
    table: String,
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
        let aggregated = crate::aggregation::output_columns(config);
        let config = &crate::aggregations_as_transforms(config)?;
        let mut reader = MessageReader::new(schema, config, csv, planner).map_err(StreamError::Config)?;
        reader.ignore_inputs(&aggregated);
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
        let table = config.name().map_err(|error| StreamError::Config(error.to_string()))?.raw();
        Ok(Decoder { framing, reader, variables: stream.variables.clone(), table })
    }

    /// Removes and returns the messages from the first one whose schema cannot be had, so that the earlier ones can be decoded.
    /// Fails if that is the very first one; call it again later then.
    pub fn split_at_missing_schema(&mut self, messages: &mut Messages) -> Result<Option<Messages>> {
        let Framing::Registry(registry) = &mut self.framing else { return Ok(None) };
        let mut previous = None;
        for index in 0..messages.len() {
            let Some((id, _)) = messages.get(index).value.and_then(split_schema_id) else { continue };
            if previous.replace(id) == Some(id) {
                continue;
            }
            match registry.schema(id, |schema| check(&self.reader, schema)) {
                Ok(_) => {}
                Err(error) if index == 0 => {
                    return Err(stall(error, id, &self.table, messages, 0).redacted(&self.variables));
                }
                Err(_) => return Ok(Some(messages.split_off(index))),
            }
        }
        Ok(None)
    }

    /// Fails only if a message's schema cannot be had from the registry; decode the same messages again then.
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
                let mut groups = BTreeMap::<u32, Vec<(u32, &[u8])>>::new();
                for (id, payload) in payloads {
                    match split_schema_id(payload) {
                        Some((schema, body)) => groups.entry(schema).or_default().push((id, body)),
                        None => {
                            out.reject(id, "the message does not start with magic byte 0 and a schema id".to_owned())
                        }
                    }
                }
                let mut resolved = Vec::new();
                for (id, group) in groups {
                    let schema = registry.schema(id, |schema| check(&self.reader, schema));
                    let first = group[0].0 as usize;
                    resolved.push((schema.map_err(|error| stall(error, id, &self.table, messages, first))?, group));
                }
                resolved
            }
        };
        let metadata = |name: &str, id: u32| metadata(messages, name, id as usize);
        for (schema, group) in groups {
            match &*schema {
                WriterSchema::Json => self.reader.read_binary(Encoding::Json, &group, &metadata, &mut out),
                WriterSchema::Csv => self.reader.read_binary(Encoding::Csv, &group, &metadata, &mut out),
                WriterSchema::Avro(schema) => {
                    self.reader.read_binary(Encoding::Avro(schema), &group, &metadata, &mut out)
                }
                WriterSchema::Protobuf(types) => {
                    let to_json =
                        |(id, payload)| Some((id, types.to_json(payload).map_err(|e| out.reject(id, e)).ok()?));
                    let json: Vec<_> = group.into_iter().filter_map(to_json).collect();
                    let group: Vec<_> = json.iter().map(|(id, json)| (*id, json.as_slice())).collect();
                    self.reader.read_tagged_json(&group, &metadata, &mut out);
                }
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

/// Confluent's framing: a zero byte, then the id as a Java int, which is never negative.
fn split_schema_id(payload: &[u8]) -> Option<(u32, &[u8])> {
    let ([0, id @ ..], body) = payload.split_first_chunk::<5>()? else { return None };
    Some((i32::from_be_bytes(*id).try_into().ok()?, body))
}

fn check(reader: &MessageReader, schema: &WriterSchema) -> Result<(), String> {
    match schema {
        WriterSchema::Avro(schema) => reader.check(Encoding::Avro(schema)),
        _ => Ok(()),
    }
}

/// Nothing tells a lost schema from a message that only seems to name one, so the operator must decide.
fn stall(error: SchemaError, id: u32, table: &str, messages: &Messages, index: usize) -> StreamError {
    let offset = messages.get(index).offset;
    let skip = format!(
        "or skip the message with `gamay stream reset {table} --partitions {} --to {}`",
        messages.partition,
        offset + 1
    );
    let reason = match error {
        SchemaError::Unavailable(reason) => reason,
        SchemaError::NotFound => {
            format!("schema id {id} is not in the schema registry; restore it, check schema.registry.rest.url, {skip}")
        }
        SchemaError::Unusable(reason) => {
            format!("schema id {id} cannot be used: {reason}; correct it in the schema registry, {skip}")
        }
    };
    StreamError::Unavailable(format!("cannot decode the message at offset {offset}: {reason}"))
}

fn parse_avro(text: &str) -> Result<serde_json::Value, String> {
    serde_json::from_str(text).map_err(|error| format!("invalid Avro schema: {error}"))
}

fn metadata(messages: &Messages, name: &str, index: usize) -> Option<Vec<u8>> {
    let message = messages.get(index);
    match name {
        "__key" => message.key.map(<[u8]>::to_vec),
        "__metadata$offset" => Some(message.offset.to_string().into_bytes()),
        "__metadata$partition" => Some(messages.partition.to_string().into_bytes()),
        "__metadata$recordTimestamp" => {
            (message.timestamp_ms >= 0).then(|| message.timestamp_ms.to_string().into_bytes())
        }
        _ => messages.header(message.offset, name.strip_prefix("__header$")?).map(<[u8]>::to_vec),
    }
}
