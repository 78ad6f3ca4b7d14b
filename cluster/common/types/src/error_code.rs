//! Pinot's query error codes: number, name, and the HTTP status that a client gets when it asks for one.

use std::fmt;

macro_rules! codes {
    ($($variant:ident = $code:literal, $name:literal, $message:literal, $status:literal, $help:literal;)*) => {
        /// A query error as Pinot's clients know it.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[non_exhaustive]
        pub enum ErrorCode { $(#[doc = $help] $variant,)* }

        impl ErrorCode {
            /// Every code, by number.
            pub const ALL: &[ErrorCode] = &[$(ErrorCode::$variant),*];

            /// The number in `exceptions[].errorCode` and the header `X-Pinot-Error-Code`.
            pub fn code(self) -> i32 {
                match self { $(ErrorCode::$variant => $code,)* }
            }

            /// The name in Pinot's sources and documents.
            pub fn name(self) -> &'static str {
                match self { $(ErrorCode::$variant => $name,)* }
            }

            /// What Pinot says before the message of the error; may be empty.
            pub fn title(self) -> &'static str {
                match self { $(ErrorCode::$variant => $message,)* }
            }

            /// The status of an answer to a request with `Pinot-Use-Http-Status-For-Errors: true`; else it is 200.
            pub fn http_status(self) -> u16 {
                match self { $(ErrorCode::$variant => $status,)* }
            }

            /// When it happens, and what to do.
            pub fn help(self) -> &'static str {
                match self { $(ErrorCode::$variant => $help,)* }
            }

            /// The code with this number; clients treat an unknown one as `UNKNOWN`.
            pub fn from_code(code: i32) -> Option<ErrorCode> {
                match code { $($code => Some(ErrorCode::$variant),)* _ => None }
            }
        }
    };
}

codes! {
    JsonParsing = 100, "JSON_PARSING", "JsonParsingError", 400,
        "The request body is invalid, for example it has no `sql` field. Send `{\"sql\": \"...\"}`.";
    SqlParsing = 150, "SQL_PARSING", "SQLParsingError", 400,
        "The query has a syntax error. The message gives the line and column.";
    TimeseriesParsing = 155, "TIMESERIES_PARSING", "TimeseriesParsingError", 400,
        "A time series query could not be parsed. Gamay accepts only SQL.";
    SqlRuntime = 160, "SQL_RUNTIME", "SQLRuntimeError", 500,
        "The query failed at run time and no more specific code applies. See the message.";
    AccessDenied = 180, "ACCESS_DENIED", "AccessDenied", 403,
        "The client is not allowed to read the table.";
    TableDoesNotExist = 190, "TABLE_DOES_NOT_EXIST", "TableDoesNotExistError", 404,
        "The table does not exist. `SHOW TABLES` lists the tables, and the message suggests a similar name.";
    TableIsDisabled = 191, "TABLE_IS_DISABLED", "TableIsDisabledError", 404,
        "The table is disabled. Unless its restore is unfinished, enable it with `PUT /tables/{name}/state?state=enable`.";
    QueryExecution = 200, "QUERY_EXECUTION", "QueryExecutionError", 500,
        "An expression failed on the data: division by zero, overflow or an invalid cast. The message names the expression.";
    ServerShuttingDown = 210, "SERVER_SHUTTING_DOWN", "ServerShuttingDown", 503,
        "The node is shutting down. Retry on another node, or after it restarts.";
    ServerOutOfCapacity = 211, "SERVER_OUT_OF_CAPACITY", "ServerOutOfCapacity", 503,
        "All query slots are in use, or the process is near its memory limit. Retry later, or raise `--queries-max` or `--memory-mib`.";
    ServerTableMissing = 230, "SERVER_TABLE_MISSING", "ServerTableMissing", 404,
        "The table was dropped while the query was running. Retry the query.";
    ServerSegmentMissing = 235, "SERVER_SEGMENT_MISSING", "ServerSegmentMissing", 404,
        "A segment was dropped while the query was running. Retry the query.";
    QuerySchedulingTimeout = 240, "QUERY_SCHEDULING_TIMEOUT", "QuerySchedulingTimeoutError", 408,
        "The query timed out in the queue. Raise `timeoutMs`, or retry under lower load.";
    ServerResourceLimitExceeded = 245, "SERVER_RESOURCE_LIMIT_EXCEEDED", "ServerResourceLimitExceededError", 503,
        "The query exceeded its memory limit and the spill space. Use a more selective filter or fewer groups, or raise `--query-memory-mib` or `--spill-mib`.";
    QueryScanLimitExceeded = 246, "QUERY_SCAN_LIMIT_EXCEEDED", "QueryScanLimitExceededError", 503,
        "The query exceeded its scan limit. Use a more selective filter.";
    ExecutionTimeout = 250, "EXECUTION_TIMEOUT", "ExecutionTimeoutError", 408,
        "The query timed out during execution. Raise `timeoutMs`, or find the slow operator with `EXPLAIN ANALYZE`.";
    BrokerSegmentUnavailable = 305, "BROKER_SEGMENT_UNAVAILABLE", "", 503,
        "The result is incomplete because the segments named in the message are unavailable, or because the broker may be out of date. `gamay status` or `gamay cluster status` reports the cause.";
    BrokerTimeout = 400, "BROKER_TIMEOUT", "BrokerTimeoutError", 408,
        "The query timed out during planning or while waiting for a stage. Replace long IN lists with a join to a table.";
    BrokerResourceMissing = 410, "BROKER_RESOURCE_MISSING", "BrokerResourceMissingError", 503,
        "No broker serves the table.";
    BrokerInstanceMissing = 420, "BROKER_INSTANCE_MISSING", "BrokerInstanceMissingError", 503,
        "No broker is available.";
    BrokerRequestSend = 425, "BROKER_REQUEST_SEND", "BrokerRequestSend", 503,
        "The broker cannot reach a server.";
    ServerNotResponding = 427, "SERVER_NOT_RESPONDING", "ServerNotResponding", 503,
        "A server is not responding.";
    TooManyRequests = 429, "TOO_MANY_REQUESTS", "TooManyRequests", 429,
        "The query rate exceeds a quota. Retry later, or raise the table's quota.maxQueriesPerSecond.";
    Internal = 450, "INTERNAL", "InternalError", 500,
        "An internal error in Gamay. Please report it with the query.";
    MergeResponse = 500, "MERGE_RESPONSE", "MergeResponseError", 500,
        "Results from several servers could not be merged. Please report it with the query.";
    QueryCancellation = 503, "QUERY_CANCELLATION", "QueryCancellationError", 503,
        "The query was cancelled, or its client disconnected.";
    QueryValidation = 700, "QUERY_VALIDATION", "QueryValidationError", 400,
        "The query parses but fails validation, for example it compares a number with an array. The message states what is expected.";
    UnknownColumn = 710, "UNKNOWN_COLUMN", "UnknownColumnError", 400,
        "The column does not exist in any table of the query. `DESCRIBE table` lists the columns, and the message suggests a similar name.";
    QueryPlanning = 720, "QUERY_PLANNING", "QueryPlanningError", 400,
        "The query cannot be planned. The message names the unsupported feature.";
    Unknown = 1000, "UNKNOWN", "UnknownError", 500,
        "An error code that this version does not recognise.";
}

impl ErrorCode {
    /// The fault lies in the request, so that sending it again to another broker is of no use.
    pub fn is_client_error(self) -> bool {
        use ErrorCode::*;
        matches!(
            self,
            AccessDenied
                | JsonParsing
                | QueryCancellation
                | QueryValidation
                | ServerOutOfCapacity
                | ServerResourceLimitExceeded
                | SqlParsing
                | TooManyRequests
                | TableDoesNotExist
                | TableIsDisabled
                | UnknownColumn
        )
    }
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.name(), self.code())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_unique_and_found_again() {
        for window in ErrorCode::ALL.windows(2) {
            assert!(window[0].code() < window[1].code(), "{} {}", window[0], window[1]);
        }
        for code in ErrorCode::ALL {
            assert_eq!(ErrorCode::from_code(code.code()), Some(*code));
            assert!((400..600).contains(&code.http_status()));
        }
        assert_eq!(ErrorCode::from_code(1), None);
        assert_eq!(ErrorCode::UnknownColumn.to_string(), "UNKNOWN_COLUMN (710)");
    }
}
