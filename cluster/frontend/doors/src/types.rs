//! PostgreSQL's types for Gamay's, and back.

use cluster_pgcatalog::Ty;
use cluster_sql::{ResultType, TableCatalog};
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

/// [`ty_of`] for a column whose SQL type may be another than its representation.
pub(crate) fn declared_ty(ty: Type, declared: Option<ResultType>) -> Ty {
    let element = match declared {
        Some(ResultType::Date) => Ty::DATE,
        Some(ResultType::TimestampTz) => Ty::TIMESTAMPTZ,
        Some(ResultType::Interval) => Ty::INTERVAL,
        Some(ResultType::Jsonb) => Ty::JSONB,
        _ => return ty_of(ty),
    };
    if ty.multi { element.array() } else { element }
}

/// The SQL type of a table's column, if it is not its representation.
pub(crate) fn stored_type(tables: &dyn TableCatalog, table: &str, column: &str) -> Option<ResultType> {
    tables.schema(table)?.is_date(column).then_some(ResultType::Date)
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
