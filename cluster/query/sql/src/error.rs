//! Errors on their way through DataFusion.

pub use cluster_statement::error::{Position, Result, SqlError};
use cluster_types::ErrorCode;
use datafusion::error::DataFusionError;

mod readable;

/// An expression of a plan, for a message.
pub(crate) fn shown(expr: &datafusion::logical_expr::Expr) -> String {
    readable::without_internals(&expr.to_string())
}

/// Carries one of our errors through DataFusion.
pub(crate) fn external(error: impl Into<SqlError>) -> DataFusionError {
    DataFusionError::External(Box::new(error.into()))
}

/// Finds our error inside DataFusion's, or turns DataFusion's own into one with `code`.
pub(crate) fn from_datafusion(error: DataFusionError, code: ErrorCode) -> SqlError {
    let mut current: &DataFusionError = &error;
    let mut place = None;
    loop {
        match current {
            DataFusionError::External(inner) => {
                if let Some(ours) = inner.downcast_ref::<SqlError>() {
                    return ours.clone();
                }
                if let Some(ours) = inner.downcast_ref::<shard_plan::Error>() {
                    return ours.clone().into();
                }
                match inner.downcast_ref::<DataFusionError>() {
                    Some(inner) => current = inner,
                    None => break,
                }
            }
            DataFusionError::ArrowError(inner, _) => match inner.as_ref() {
                datafusion::arrow::error::ArrowError::ExternalError(inner) => {
                    if let Some(ours) = inner.downcast_ref::<SqlError>() {
                        return ours.clone();
                    }
                    match inner.downcast_ref::<DataFusionError>() {
                        Some(inner) => current = inner,
                        None => break,
                    }
                }
                _ => break,
            },
            DataFusionError::Context(_, inner) => current = inner,
            DataFusionError::Diagnostic(diagnostic, inner) => {
                place = diagnostic.span.map(|span| span.start).or(place);
                current = inner;
            }
            DataFusionError::Shared(inner) => current = inner,
            _ => break,
        }
    }
    let code = match current {
        DataFusionError::ResourcesExhausted(_) => ErrorCode::ServerResourceLimitExceeded,
        DataFusionError::SQL(..) => ErrorCode::SqlParsing,
        DataFusionError::SchemaError(..) => ErrorCode::QueryValidation,
        _ => code,
    };
    let error = SqlError::new(code, first_paragraph(&current.to_string()));
    match place {
        Some(place) => error.at(place.line, place.column),
        None => error,
    }
}

/// What DataFusion says of a column that is neither grouped by nor aggregated.
fn not_grouped(text: &str) -> Option<String> {
    let (before, _) = text.split_once("\" must appear in the GROUP BY clause")?;
    let (_, expression) = before.rsplit_once(" column \"")?;
    let is_name = expression.chars().all(|c| c.is_alphanumeric() || matches!(c, '_' | '$' | '.'));
    let name = if is_name { expression.rsplit('.').next()? } else { "an expression" };
    Some(format!("{name} must stand in GROUP BY or in an aggregate function, since other parts of the query aggregate"))
}

/// DataFusion appends advice for its own developers after a blank line or "This issue was likely caused by".
fn first_paragraph(text: &str) -> String {
    let end = text.find("\n\nbacktrace").or_else(|| text.find(".\nThis issue was likely")).unwrap_or(text.len());
    let text = &text[..end];
    if let Some(text) = not_grouped(text) {
        return text;
    }
    for (kind, advice) in [
        (
            "WindowFunction(",
            "a window function stands in SELECT, ORDER BY and QUALIFY only; to filter or group by it, do so in a query around this one",
        ),
        (
            "AggregateFunction(",
            "an aggregate function stands in SELECT, HAVING and ORDER BY only; to group or join by it, do so in a query around this one",
        ),
    ] {
        if text.contains("does not support logical expression") && text.contains(kind) {
            return advice.to_owned();
        }
    }
    if text.contains("Aggregate functions are not allowed in the WHERE clause") {
        return "Aggregate functions are not allowed in the WHERE clause; use HAVING, or compute the aggregate of an outer \
                query in a query in FROM"
            .to_owned();
    }
    if text.contains("does not support logical expression") {
        return "a subquery is not supported in this place; move it to SELECT or WHERE, or rewrite it as a join".to_owned();
    }
    let text =
        ["Error during planning: ", "This feature is not implemented: ", "Internal error: ", "Execution error: ", "Resources exhausted: "]
            .iter()
            .find_map(|prefix| text.strip_prefix(prefix))
            .unwrap_or(text);
    readable::without_internals(text.trim())
}
