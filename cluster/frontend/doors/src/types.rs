//! PostgreSQL's types for Gamay's, and back.

use cluster_pgcatalog::Ty;
use segfmt::DataType;
use shard_plan::Type;

/// What a column of this type is to a PostgreSQL client.
pub fn ty_of(ty: Type) -> Ty {
    let element = match ty.data {
        DataType::Int => Ty::INT4,
        DataType::Long => Ty::INT8,
        DataType::Float => Ty::FLOAT4,
        DataType::Double => Ty::FLOAT8,
        DataType::BigDecimal => Ty::NUMERIC,
        DataType::Boolean => Ty::BOOL,
        DataType::Timestamp => Ty::TIMESTAMP,
        DataType::String => Ty::TEXT,
        DataType::Json => Ty::JSON,
        DataType::Bytes => Ty::BYTEA,
    };
    if ty.multi { element.array() } else { element }
}

/// What a value of this type is in a query.
pub fn type_of(ty: Ty) -> Type {
    if let Some(element) = ty.element() {
        return Type::multi(type_of(element).data);
    }
    match ty {
        Ty::BOOL => Type::BOOLEAN,
        Ty::INT2 | Ty::INT4 => Type::INT,
        Ty::INT8 | Ty::OID | Ty::XID => Type::LONG,
        Ty::FLOAT4 => Type::FLOAT,
        Ty::FLOAT8 => Type::DOUBLE,
        Ty::NUMERIC => Type::BIG_DECIMAL,
        Ty::BYTEA => Type::BYTES,
        Ty::JSON | Ty::JSONB => Type::JSON,
        Ty::DATE | Ty::TIMESTAMP | Ty::TIMESTAMPTZ => Type::TIMESTAMP,
        _ => Type::STRING,
    }
}
