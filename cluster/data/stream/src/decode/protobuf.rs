//! Protobuf messages are rewritten as JSON, so that nested fields and transforms behave as they do for JSON.

use std::collections::BTreeMap;
use std::io;

use bigdecimal::BigDecimal;
use bigdecimal::num_bigint::BigInt;
use cluster_ingest::messages::BYTES_TAG;
use prost::encoding::decode_varint;
use prost_reflect::prost_types::{DescriptorProto, EnumDescriptorProto, UninterpretedOption};
use prost_reflect::{DescriptorPool, DynamicMessage, FileDescriptor, Kind, MessageDescriptor, ReflectMessage, Value};
use protox::file::{File, FileResolver, GoogleFileResolver};
use serde::ser::Error;
use serde::{Serialize, Serializer};

use super::builtin_protos;
use crate::files::read_small;

/// Bounds the text of a decimal.
const DECIMAL_BYTES_MAX: usize = 4096;
const DECIMAL_SCALE_MAX: u32 = 16_384;

pub(super) enum MessageTypes {
    One(MessageDescriptor),
    /// Each message starts with the path of its type in this file.
    Indexed(FileDescriptor),
}

struct Sources(BTreeMap<String, String>);

impl FileResolver for Sources {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        let Some(source) = self.0.get(name).cloned().or_else(|| builtin_protos::source(name)) else {
            return GoogleFileResolver::new().open_file(name);
        };
        let mut file = File::from_source(name, &source)?.file_descriptor_proto().clone();
        file.source_code_info = None;
        file.options = None;
        file.service.clear();
        drop_custom_options(&mut file.message_type, &mut file.enum_type);
        Ok(File::from_file_descriptor_proto(file))
    }
}

/// Custom options do not affect decoding, and those of a registry, such as `confluent.field_meta`, grow with its versions.
fn drop_custom_options(messages: &mut [DescriptorProto], enums: &mut [EnumDescriptorProto]) {
    let mut lists: Vec<&mut Vec<UninterpretedOption>> = Vec::new();
    for message in messages {
        drop_custom_options(&mut message.nested_type, &mut message.enum_type);
        lists.extend(message.options.as_mut().map(|options| &mut options.uninterpreted_option));
        let fields = message.field.iter_mut().filter_map(|field| field.options.as_mut());
        lists.extend(fields.map(|options| &mut options.uninterpreted_option));
        let oneofs = message.oneof_decl.iter_mut().filter_map(|oneof| oneof.options.as_mut());
        lists.extend(oneofs.map(|options| &mut options.uninterpreted_option));
    }
    for declared in enums {
        lists.extend(declared.options.as_mut().map(|options| &mut options.uninterpreted_option));
        let values = declared.value.iter_mut().filter_map(|value| value.options.as_mut());
        lists.extend(values.map(|options| &mut options.uninterpreted_option));
    }
    for options in lists {
        options.retain(|option| !option.name.iter().any(|part| part.is_extension));
    }
}

impl MessageTypes {
    /// Reads the output of `protoc --include_imports --descriptor_set_out`.
    pub(super) fn load(path: &str, name: Option<&str>) -> Result<MessageTypes, String> {
        let pool = DescriptorPool::decode(read_small(path)?.as_slice()).map_err(|error| error.to_string())?;
        let found = match name {
            Some(name) => pool.get_message_by_name(name).or_else(|| {
                // Imported and nested types may have the same short name. Imports come first in the set.
                let own = pool.files().last().and_then(|file| file.messages().find(|m| m.name() == name));
                own.or_else(|| pool.all_messages().find(|m| m.name() == name))
            }),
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
        let mut out = serde_json::Serializer::with_formatter(Vec::with_capacity(128), TaggedBytes);
        Json(&Value::Message(message), &Kind::Bytes).serialize(&mut out).map_err(|error| error.to_string())?;
        Ok(out.into_inner())
    }
}

/// Confluent writes a count and that many indexes as zigzag varints. A count of zero means the first type.
fn read_index(file: &FileDescriptor, payload: &mut &[u8]) -> Option<MessageDescriptor> {
    let mut next = || decode_varint(payload).ok().filter(|n| n.is_multiple_of(2)).map(|n| (n / 2) as usize);
    let count = next()?;
    let outer = file.messages().nth(if count == 0 { 0 } else { next()? })?;
    (1..count).try_fold(outer, |parent, _| parent.child_messages().nth(next()?))
}

/// The unscaled value and the scale of a `confluent.type.Decimal`.
fn confluent_decimal(message: &DynamicMessage) -> Option<(bytes::Bytes, i32)> {
    if message.descriptor().full_name() != "confluent.type.Decimal" {
        return None;
    }
    Some((message.get_field_by_name("value")?.as_bytes()?.clone(), message.get_field_by_name("scale")?.as_i32()?))
}

struct TaggedBytes;

impl serde_json::ser::Formatter for TaggedBytes {
    fn write_byte_array<W: ?Sized + io::Write>(&mut self, out: &mut W, bytes: &[u8]) -> io::Result<()> {
        write!(out, "\"{}", cluster_types::hex::encode(bytes))?;
        if !bytes.is_empty() {
            out.write_all(&[BYTES_TAG])?;
        }
        out.write_all(b"\"")
    }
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
            Value::Bytes(v) => out.serialize_bytes(v),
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
                if let Some((unscaled, scale)) = confluent_decimal(message) {
                    if unscaled.len() > DECIMAL_BYTES_MAX || scale.unsigned_abs() > DECIMAL_SCALE_MAX {
                        return Err(S::Error::custom(format!(
                            "a decimal has more than {DECIMAL_BYTES_MAX} bytes, or a scale beyond {DECIMAL_SCALE_MAX}"
                        )));
                    }
                    // As a string, because the JSON functions read numbers as doubles.
                    let decimal = BigDecimal::new(BigInt::from_signed_bytes_be(&unscaled), scale.into());
                    return decimal.to_plain_string().serialize(out);
                }
                let descriptor = message.descriptor();
                let set = descriptor.fields().filter(|field| !field.supports_presence() || message.has_field(field));
                let set: Vec<_> = set.map(|field| (message.get_field(&field), field.kind(), field)).collect();
                out.collect_map(set.iter().map(|(value, kind, field)| (field.name(), Json(value, kind))))
            }
        }
    }
}
