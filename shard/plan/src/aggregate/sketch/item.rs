//! A value in the types that Java's sketch libraries hash.

use crate::error::Result;
use crate::row::Row;
use crate::scalar::Scalar;
use crate::{decimal_ops, limits};
use segfmt::DataType;
use std::borrow::Cow;
use std::hash::{Hash, Hasher};

pub(crate) enum Item<'a> {
    Int(i32),
    Long(i64),
    Float(f32),
    Double(f64),
    String(Cow<'a, str>),
    Bytes(&'a [u8]),
}

impl<'a> Item<'a> {
    /// The argument must be a single value and not NULL.
    pub fn of(row: &Row<'a>, at: usize) -> Result<Item<'a>> {
        Ok(match row.types[at].data {
            DataType::Int => Item::Int(row.long(at) as i32),
            DataType::Long | DataType::Timestamp => Item::Long(row.long(at)),
            DataType::Double => Item::Double(row.double(at)),
            DataType::String | DataType::Json => Item::String(row.text(at).into()),
            DataType::BigDecimal => Item::String(decimal_ops::to_text(row.bytes(at))?.into()),
            DataType::Bytes => Item::Bytes(row.bytes(at)),
            DataType::Float | DataType::Boolean => match row.scalar(at)? {
                Scalar::Float(value) => Item::Float(value),
                boolean => Item::Int((boolean == Scalar::Boolean(true)).into()),
            },
        })
    }

    /// `None` for what DataSketches ignores: NULL and values of length 0.
    pub fn counted(row: &Row<'a>, at: usize) -> Result<Option<Item<'a>>> {
        let item = row.has(at).then(|| Item::of(row, at)).transpose()?;
        Ok(item.filter(|item| !item.wide_bytes(&mut [0; 8]).is_empty()))
    }

    /// Numbers widened to 64 bits and strings in UTF-8, as DataSketches hashes them.
    pub fn wide_bytes<'b>(&'b self, buffer: &'b mut [u8; 8]) -> &'b [u8] {
        *buffer = match self {
            Item::Int(value) => i64::from(*value).to_le_bytes(),
            Item::Long(value) => value.to_le_bytes(),
            Item::Float(value) => f64::from(*value).to_le_bytes(),
            Item::Double(value) => value.to_le_bytes(),
            Item::String(text) => return text.as_bytes(),
            Item::Bytes(bytes) => return bytes,
        };
        buffer
    }

    /// Numbers in their own width and strings in UTF-16, as Guava and hash4j hash them.
    pub fn java_bytes(&self) -> Result<Vec<u8>> {
        limits::reserve(self.wide_bytes(&mut [0; 8]).len() * 2)?;
        Ok(match self {
            Item::Int(value) => value.to_le_bytes().into(),
            Item::Float(value) => value.to_le_bytes().into(),
            Item::String(text) => text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            other => other.wide_bytes(&mut [0; 8]).into(),
        })
    }
}

impl Hash for Item<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write(self.wide_bytes(&mut [0; 8]));
    }
}
