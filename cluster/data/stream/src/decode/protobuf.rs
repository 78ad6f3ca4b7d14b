//! Protobuf messages are rewritten as JSON, so that nested fields and transforms behave as they do for JSON.

use std::collections::BTreeMap;

use prost::encoding::decode_varint;
use prost_reflect::{DescriptorPool, DynamicMessage, FileDescriptor, Kind, MessageDescriptor, ReflectMessage, Value};
use protox::file::{File, FileResolver, GoogleFileResolver};
use serde::{Serialize, Serializer};

use crate::files::read_small;

pub(super) enum MessageTypes {
    One(MessageDescriptor),
    /// Each message starts with the path of its type in this file.
    Indexed(FileDescriptor),
}

struct Sources(BTreeMap<String, String>);

impl FileResolver for Sources {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        match self.0.get(name) {
            Some(source) => File::from_source(name, source),
            None => GoogleFileResolver::new().open_file(name),
        }
    }
}

impl MessageTypes {
    /// Reads the output of `protoc --include_imports --descriptor_set_out`.
    pub(super) fn load(path: &str, name: Option<&str>) -> Result<MessageTypes, String> {
        let pool = DescriptorPool::decode(read_small(path)?.as_slice()).map_err(|error| error.to_string())?;
        let found = match name {
            Some(name) => pool.get_message_by_name(name).or_else(|| pool.all_messages().find(|m| m.name() == name)),
            None => pool.files().last().and_then(|file| file.messages().next()),
        };
        found.map(MessageTypes::One).ok_or_else(|| format!("{path} has no message type {}", name.unwrap_or_default()))
    }

    pub(super) fn compile(source: String, mut imports: BTreeMap<String, String>) -> Result<MessageTypes, String> {
        const ROOT: &str = "registered-schema.proto";
        imports.insert(ROOT.to_owned(), source);
        let mut compiler = protox::Compiler::with_file_resolver(Sources(imports));
        compiler.open_file(ROOT).map_err(|error| format!("invalid Protobuf schema: {error}"))?;
        Ok(MessageTypes::Indexed(compiler.descriptor_pool().get_file_by_name(ROOT).expect("it was just compiled")))
    }

    pub(super) fn to_json(&self, mut payload: &[u8]) -> Result<Vec<u8>, String> {
        let descriptor = match self {
            MessageTypes::One(descriptor) => descriptor.clone(),
            MessageTypes::Indexed(file) => {
                read_index(file, &mut payload).ok_or("invalid Protobuf: the message index is not in the schema")?
            }
        };
        let message =
            DynamicMessage::decode(descriptor, payload).map_err(|error| format!("invalid Protobuf: {error}"))?;
        serde_json::to_vec(&Json(&Value::Message(message), &Kind::Bytes)).map_err(|error| error.to_string())
    }
}

/// Confluent writes a count and that many indexes as zigzag varints. A count of zero means the first type.
fn read_index(file: &FileDescriptor, payload: &mut &[u8]) -> Option<MessageDescriptor> {
    let mut next = || decode_varint(payload).ok().filter(|n| n.is_multiple_of(2)).map(|n| (n / 2) as usize);
    let count = next()?;
    let outer = file.messages().nth(if count == 0 { 0 } else { next()? })?;
    (1..count).try_fold(outer, |parent, _| parent.child_messages().nth(next()?))
}

/// Unlike Protobuf's own JSON mapping, this keeps field names, writes 64-bit integers as numbers and bytes as hexadecimal.
struct Json<'a>(&'a Value, &'a Kind);

impl Serialize for Json<'_> {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        let Json(value, kind) = *self;
        match value {
            Value::Bool(v) => v.serialize(out),
            Value::I32(v) => v.serialize(out),
            Value::I64(v) => v.serialize(out),
            Value::U32(v) => v.serialize(out),
            Value::U64(v) => v.serialize(out),
            Value::F32(v) if v.is_finite() => v.serialize(out),
            Value::F64(v) if v.is_finite() => v.serialize(out),
            Value::F32(v) => out.collect_str(v),
            Value::F64(v) => out.collect_str(v),
            Value::String(v) => v.serialize(out),
            Value::Bytes(v) => cluster_types::hex::encode(v).serialize(out),
            Value::EnumNumber(number) => match kind.as_enum().and_then(|names| names.get_value(*number)) {
                Some(known) => known.name().serialize(out),
                None => number.serialize(out),
            },
            Value::List(items) => out.collect_seq(items.iter().map(|item| Json(item, kind))),
            Value::Map(entries) => {
                let kind = kind.as_message().expect("a map has an entry type").map_entry_value_field().kind();
                // Sorted, so that replicas store the same text.
                let sorted: BTreeMap<_, _> = entries.iter().collect();
                let sorted: Vec<_> = sorted.into_iter().map(|(key, value)| (Value::from(key.clone()), value)).collect();
                out.collect_map(sorted.iter().map(|(key, value)| (Json(key, &kind), Json(value, &kind))))
            }
            Value::Message(message) => {
                let descriptor = message.descriptor();
                let set = descriptor.fields().filter(|field| !field.supports_presence() || message.has_field(field));
                let set: Vec<_> = set.map(|field| (message.get_field(&field), field.kind(), field)).collect();
                out.collect_map(set.iter().map(|(value, kind, field)| (field.name(), Json(value, kind))))
            }
        }
    }
}
