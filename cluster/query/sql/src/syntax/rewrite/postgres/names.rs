//! PostgreSQL's names of output columns without an alias.

use crate::syntax::rewrite::query::last_part;
use datafusion::sql::sqlparser::ast::{
    AccessExpr, ArrayElemTypeDef, DataType, ExactNumberInfo, Expr, SelectItem, SetExpr, TimezoneInfo,
};

pub fn output_name(expr: &Expr) -> String {
    own_name(expr).or_else(|| fallback_name(expr)).unwrap_or_else(|| "?column?".to_owned())
}

/// The name of a column or function, which casts and CASE pass on.
fn own_name(expr: &Expr) -> Option<String> {
    let keyword = match expr {
        Expr::Identifier(name) => return Some(name.value.clone()),
        Expr::CompoundIdentifier(parts) => return Some(parts.last()?.value.clone()),
        Expr::Function(function) => return Some(last_part(&function.name)),
        Expr::Nested(inner) | Expr::Cast { expr: inner, .. } | Expr::Collate { expr: inner, .. } => {
            return own_name(inner);
        }
        Expr::Case { else_result, .. } => return own_name(else_result.as_deref()?),
        Expr::CompoundFieldAccess { root, access_chain } => {
            let field = access_chain.iter().rev().find_map(|access| match access {
                AccessExpr::Dot(field) => Some(field),
                AccessExpr::Subscript(_) => None,
            });
            return own_name(field.unwrap_or(root));
        }
        Expr::Subquery(query) => return first_column(&query.body),
        Expr::Array(_) => "array",
        Expr::AtTimeZone { .. } => "timezone",
        Expr::Ceil { .. } => "ceil",
        Expr::Exists { negated: false, .. } => "exists",
        Expr::Extract { .. } => "extract",
        Expr::Floor { .. } => "floor",
        Expr::Overlay { .. } => "overlay",
        Expr::Position { .. } => "position",
        Expr::Substring { shorthand: true, .. } => "substr",
        Expr::Substring { .. } => "substring",
        Expr::Trim { trim_where, .. } => super::trim_function(trim_where.as_ref()),
        _ => return None,
    };
    Some(keyword.to_owned())
}

fn first_column(body: &SetExpr) -> Option<String> {
    match body {
        SetExpr::Select(select) => match select.projection.first()? {
            SelectItem::UnnamedExpr(expr) => Some(output_name(expr)),
            SelectItem::ExprWithAlias { alias, .. } => Some(alias.value.clone()),
            _ => None,
        },
        SetExpr::Query(query) => first_column(&query.body),
        SetExpr::SetOperation { left, .. } => first_column(left),
        _ => Some("column1".to_owned()),
    }
}

fn fallback_name(expr: &Expr) -> Option<String> {
    match expr {
        Expr::Nested(inner) | Expr::Collate { expr: inner, .. } => fallback_name(inner),
        Expr::CompoundFieldAccess { root, .. } => fallback_name(root),
        Expr::Cast { data_type, .. } => Some(type_name(data_type)),
        Expr::TypedString(typed) => Some(type_name(&typed.data_type)),
        Expr::Interval(_) => Some("interval".to_owned()),
        Expr::Case { .. } => Some("case".to_owned()),
        _ => None,
    }
}

/// The name in `pg_type`.
fn type_name(data_type: &DataType) -> String {
    use DataType as T;
    let name = match data_type {
        T::Array(ArrayElemTypeDef::SquareBracket(element, _)) => return type_name(element),
        T::SmallInt(_) => "int2",
        T::Int(_) | T::Integer(_) => "int4",
        T::BigInt(_) => "int8",
        T::Real | T::Float(ExactNumberInfo::Precision(..=24)) => "float4",
        T::Float(_) | T::DoublePrecision => "float8",
        T::Decimal(_) | T::Numeric(_) | T::Dec(_) => "numeric",
        T::Boolean => "bool",
        T::Varchar(_) | T::CharVarying(_) | T::CharacterVarying(_) => "varchar",
        T::Timestamp(_, TimezoneInfo::None | TimezoneInfo::WithoutTimeZone) => "timestamp",
        T::Timestamp(..) => "timestamptz",
        other => return other.to_string().to_lowercase(),
    };
    name.to_owned()
}
