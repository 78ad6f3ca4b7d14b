//! The doors beside HTTP: PostgreSQL's protocol and Arrow Flight SQL. Both read, and both ask the broker as HTTP does
//! ([`Broker::answer`](cluster_broker::Broker::answer)): one planner, one admission, the same budgets and time-outs.

#![forbid(unsafe_code)]

mod batches;
pub mod flight;
mod grpc_connections;
mod keys;
mod operand;
pub mod pinot;
pub mod postgres;
pub mod quic;
mod security;
pub mod statement;
pub mod types;

pub use security::Security;

use cluster_broker::view::View;
use cluster_sql::{ColumnInfo, TableCatalog, TableInfo};
use cluster_types::ErrorCode;
use std::sync::Arc;

/// How long a result waits for a client that reads none of it.
const WRITE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(60);

/// The name of the one database, for clients that ask for one.
pub const DATABASE: &str = "gamay";

/// The same database in the PostgreSQL dialect.
pub const POSTGRES_DATABASE: &str = "gamay_postgres";

/// The schema of tables whose name has none.
pub const SCHEMA: &str = "public";

/// A table as clients that think in schemas see it.
pub struct DoorTable {
    pub schema: String,
    pub name: String,
    pub info: Arc<TableInfo>,
    /// Those that `*` shows.
    pub columns: Vec<ColumnInfo>,
}

/// The tables that can be asked, by name.
pub fn tables(view: &View) -> Vec<DoorTable> {
    let mut names = view.table_names();
    names.sort();
    names.dedup();
    let table = |name: String| {
        let info = TableCatalog::table(view, &name).ok()??;
        let columns = info.columns.iter().filter(|column| !column.name.starts_with('$')).cloned().collect();
        let (schema, name) = name.split_once('.').unwrap_or((SCHEMA, &name));
        Some(DoorTable { schema: schema.to_owned(), name: name.to_owned(), info, columns })
    };
    names.into_iter().filter_map(table).collect()
}

/// Splits off what a message advises: what stands behind its first semicolon.
pub fn advice(message: &str) -> (&str, Option<&str>) {
    match message.split_once("; ") {
        Some((what, advice)) => (what, Some(advice)),
        None => (message, None),
    }
}

/// PostgreSQL's SQLSTATE, which Flight SQL's clients read too.
pub fn sql_state(code: ErrorCode) -> &'static str {
    match code {
        ErrorCode::SqlParsing | ErrorCode::JsonParsing => "42601",
        ErrorCode::TableDoesNotExist | ErrorCode::ServerTableMissing => "42P01",
        ErrorCode::UnknownColumn => "42703",
        ErrorCode::QueryValidation => "42000",
        ErrorCode::QueryPlanning => "0A000",
        ErrorCode::QueryExecution | ErrorCode::SqlRuntime => "22000",
        ErrorCode::AccessDenied => "42501",
        ErrorCode::TableIsDisabled => "55000",
        ErrorCode::ExecutionTimeout
        | ErrorCode::BrokerTimeout
        | ErrorCode::QuerySchedulingTimeout
        | ErrorCode::QueryCancellation => "57014",
        ErrorCode::ServerOutOfCapacity | ErrorCode::TooManyRequests => "53300",
        ErrorCode::ServerResourceLimitExceeded | ErrorCode::QueryScanLimitExceeded => "53200",
        ErrorCode::ServerShuttingDown => "57P01",
        ErrorCode::BrokerSegmentUnavailable | ErrorCode::ServerSegmentMissing => "58000",
        _ => "XX000",
    }
}
