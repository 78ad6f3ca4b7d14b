//! The broker's answer, field by field in Pinot's order.
//!
//! Clients break on shape, not on content: `exceptions` is always an array, `resultTable` is left out and never null,
//! `numServersQueried` and `numServersResponded` are always there. The types below cannot express anything else. What
//! only Pinot's multi-stage engine answers is optional and left out of a single-stage answer.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ErrorCode;

/// Names and types of the columns of a result.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DataSchema {
    pub column_names: Vec<String>,
    /// `INT`, `LONG`, ..., and `INT_ARRAY` for a multi-value column.
    pub column_data_types: Vec<String>,
}

/// Rows of a result, each value as JSON in Pinot's form.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ResultTable {
    pub data_schema: DataSchema,
    pub rows: Vec<Vec<serde_json::Value>>,
}

/// One error in an answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct QueryException {
    pub error_code: i32,
    pub message: String,
}

impl QueryException {
    /// The code's title, a colon and the message, as Pinot writes it.
    pub fn new(code: ErrorCode, message: impl std::fmt::Display) -> QueryException {
        let title = code.title();
        let message = if title.is_empty() { message.to_string() } else { format!("{title}: {message}") };
        QueryException { error_code: code.code(), message }
    }
}

/// The whole answer. A writer that streams its rows writes `{"resultTable":{...}` itself and appends
/// [`BrokerResponse::write_tail`].
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BrokerResponse {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub result_table: Option<ResultTable>,
    pub num_rows_result_set: u64,
    pub partial_result: bool,
    pub exceptions: Vec<QueryException>,
    pub num_groups_limit_reached: bool,
    pub num_groups_warning_limit_reached: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub num_groups: Option<u64>,
    pub max_rows_in_distinct_reached: bool,
    pub max_rows_without_change_in_distinct_reached: bool,
    pub max_execution_time_in_distinct_reached: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub early_termination_reasons: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_rows_in_join_reached: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_rows_in_join: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_rows_in_window_reached: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_rows_in_window: Option<u64>,
    pub time_used_ms: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stage_stats: Option<serde_json::Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stream_stats_coverage: Option<serde_json::Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_rows_in_operator: Option<u64>,
    pub request_id: String,
    pub client_request_id: Option<String>,
    pub broker_id: String,
    pub num_docs_scanned: u64,
    pub total_docs: u64,
    pub num_entries_scanned_in_filter: u64,
    pub num_entries_scanned_post_filter: u64,
    pub num_servers_queried: u32,
    pub num_servers_responded: u32,
    pub num_segments_queried: u64,
    pub num_segments_processed: u64,
    pub num_segments_matched: u64,
    pub num_consuming_segments_queried: u64,
    pub num_consuming_segments_processed: u64,
    pub num_consuming_segments_matched: u64,
    pub min_consuming_freshness_time_ms: u64,
    pub num_segments_pruned_by_broker: u64,
    pub num_segments_pruned_by_server: u64,
    pub num_segments_pruned_invalid: u64,
    pub num_segments_pruned_by_limit: u64,
    pub num_segments_pruned_by_value: u64,
    pub broker_reduce_time_ms: u64,
    pub offline_thread_cpu_time_ns: u64,
    pub realtime_thread_cpu_time_ns: u64,
    pub offline_system_activities_cpu_time_ns: u64,
    pub realtime_system_activities_cpu_time_ns: u64,
    pub offline_response_serialization_cpu_time_ns: u64,
    pub realtime_response_serialization_cpu_time_ns: u64,
    pub offline_total_cpu_time_ns: u64,
    pub realtime_total_cpu_time_ns: u64,
    pub explain_plan_num_empty_filter_segments: u64,
    pub explain_plan_num_match_all_filter_segments: u64,
    pub trace_info: BTreeMap<String, String>,
    pub tables_queried: Vec<String>,
    pub offline_thread_mem_allocated_bytes: u64,
    pub offline_response_ser_mem_allocated_bytes: u64,
    pub offline_total_mem_allocated_bytes: u64,
    pub realtime_thread_mem_allocated_bytes: u64,
    pub realtime_response_ser_mem_allocated_bytes: u64,
    pub realtime_total_mem_allocated_bytes: u64,
    pub pools: Vec<i32>,
    pub rls_filters_applied: bool,
    pub groups_trimmed: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub materialized_view_queried: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server_stats: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mse_lite_leaf_stage_limit_reached: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mse_lite_leaf_stage_effective_limit: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mse_lite_fan_out_adjusted_limit_applied: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub response_metadata: Option<serde_json::Value>,
    /// Present in answers to a request for a cursor.
    #[serde(flatten, skip_serializing_if = "Option::is_none")]
    pub cursor: Option<CursorResponse>,
}

/// What an answer has besides, when the client asked for a cursor.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CursorResponse {
    pub offset: u64,
    pub num_rows: u64,
    pub cursor_result_write_time_ms: u64,
    pub cursor_fetch_time_ms: u64,
    pub submission_time_ms: u64,
    pub expiration_time_ms: u64,
    pub broker_host: String,
    pub broker_port: u16,
    pub bytes_written: u64,
}

impl BrokerResponse {
    /// An answer that is only an error. It says that `partialResult` is true, as Pinot's does.
    pub fn error(code: ErrorCode, message: impl std::fmt::Display) -> BrokerResponse {
        let mut response = BrokerResponse::default();
        response.add_exception(QueryException::new(code, message));
        response
    }

    pub fn add_exception(&mut self, exception: QueryException) {
        self.exceptions.push(exception);
        self.partial_result = true;
    }

    /// The value of the header `X-Pinot-Error-Code`: -1 without an error, else the first error's.
    pub fn error_code_header(&self) -> i32 {
        self.exceptions.first().map_or(-1, |e| e.error_code)
    }

    /// Appends all fields, as `,"numRowsResultSet":...}`: what a writer that streams `{"resultTable":{...}` itself goes on
    /// with. There is no table in `self` then. Every answer has them, so their names are written as they stand here.
    pub fn write_tail(&self, out: &mut Vec<u8>) {
        /// `=` is always there, `?` where it has a value.
        macro_rules! write {
            ($($name:literal $kind:tt $field:ident,)*) => {$(
                write!(@ $kind concat!(",\"", $name, "\":"), &self.$field);
            )*};
            (@ = $name:expr, $value:expr) => {{
                out.extend_from_slice($name.as_bytes());
                $value.write(out);
            }};
            (@ ? $name:expr, $value:expr) => {
                if let Some(value) = $value {
                    write!(@ = $name, value)
                }
            };
        }
        out.reserve(2048);
        write! {
            "numRowsResultSet" = num_rows_result_set,
            "partialResult" = partial_result,
            "exceptions" = exceptions,
            "numGroupsLimitReached" = num_groups_limit_reached,
            "numGroupsWarningLimitReached" = num_groups_warning_limit_reached,
            "numGroups" ? num_groups,
            "maxRowsInDistinctReached" = max_rows_in_distinct_reached,
            "maxRowsWithoutChangeInDistinctReached" = max_rows_without_change_in_distinct_reached,
            "maxExecutionTimeInDistinctReached" = max_execution_time_in_distinct_reached,
            "earlyTerminationReasons" ? early_termination_reasons,
            "maxRowsInJoinReached" ? max_rows_in_join_reached,
            "maxRowsInJoin" ? max_rows_in_join,
            "maxRowsInWindowReached" ? max_rows_in_window_reached,
            "maxRowsInWindow" ? max_rows_in_window,
            "timeUsedMs" = time_used_ms,
            "stageStats" ? stage_stats,
            "streamStatsCoverage" ? stream_stats_coverage,
            "maxRowsInOperator" ? max_rows_in_operator,
            "requestId" = request_id,
            "clientRequestId" = client_request_id,
            "brokerId" = broker_id,
            "numDocsScanned" = num_docs_scanned,
            "totalDocs" = total_docs,
            "numEntriesScannedInFilter" = num_entries_scanned_in_filter,
            "numEntriesScannedPostFilter" = num_entries_scanned_post_filter,
            "numServersQueried" = num_servers_queried,
            "numServersResponded" = num_servers_responded,
            "numSegmentsQueried" = num_segments_queried,
            "numSegmentsProcessed" = num_segments_processed,
            "numSegmentsMatched" = num_segments_matched,
            "numConsumingSegmentsQueried" = num_consuming_segments_queried,
            "numConsumingSegmentsProcessed" = num_consuming_segments_processed,
            "numConsumingSegmentsMatched" = num_consuming_segments_matched,
            "minConsumingFreshnessTimeMs" = min_consuming_freshness_time_ms,
            "numSegmentsPrunedByBroker" = num_segments_pruned_by_broker,
            "numSegmentsPrunedByServer" = num_segments_pruned_by_server,
            "numSegmentsPrunedInvalid" = num_segments_pruned_invalid,
            "numSegmentsPrunedByLimit" = num_segments_pruned_by_limit,
            "numSegmentsPrunedByValue" = num_segments_pruned_by_value,
            "brokerReduceTimeMs" = broker_reduce_time_ms,
            "offlineThreadCpuTimeNs" = offline_thread_cpu_time_ns,
            "realtimeThreadCpuTimeNs" = realtime_thread_cpu_time_ns,
            "offlineSystemActivitiesCpuTimeNs" = offline_system_activities_cpu_time_ns,
            "realtimeSystemActivitiesCpuTimeNs" = realtime_system_activities_cpu_time_ns,
            "offlineResponseSerializationCpuTimeNs" = offline_response_serialization_cpu_time_ns,
            "realtimeResponseSerializationCpuTimeNs" = realtime_response_serialization_cpu_time_ns,
            "offlineTotalCpuTimeNs" = offline_total_cpu_time_ns,
            "realtimeTotalCpuTimeNs" = realtime_total_cpu_time_ns,
            "explainPlanNumEmptyFilterSegments" = explain_plan_num_empty_filter_segments,
            "explainPlanNumMatchAllFilterSegments" = explain_plan_num_match_all_filter_segments,
            "traceInfo" = trace_info,
            "tablesQueried" = tables_queried,
            "offlineThreadMemAllocatedBytes" = offline_thread_mem_allocated_bytes,
            "offlineResponseSerMemAllocatedBytes" = offline_response_ser_mem_allocated_bytes,
            "offlineTotalMemAllocatedBytes" = offline_total_mem_allocated_bytes,
            "realtimeThreadMemAllocatedBytes" = realtime_thread_mem_allocated_bytes,
            "realtimeResponseSerMemAllocatedBytes" = realtime_response_ser_mem_allocated_bytes,
            "realtimeTotalMemAllocatedBytes" = realtime_total_mem_allocated_bytes,
            "pools" = pools,
            "rlsFiltersApplied" = rls_filters_applied,
            "groupsTrimmed" = groups_trimmed,
            "materializedViewQueried" ? materialized_view_queried,
            "serverStats" ? server_stats,
            "mseLiteLeafStageLimitReached" ? mse_lite_leaf_stage_limit_reached,
            "mseLiteLeafStageEffectiveLimit" ? mse_lite_leaf_stage_effective_limit,
            "mseLiteFanOutAdjustedLimitApplied" ? mse_lite_fan_out_adjusted_limit_applied,
            "responseMetadata" ? response_metadata,
        }
        if let Some(cursor) = &self.cursor {
            let start = out.len();
            cursor.write(out);
            // Its fields stand among the others.
            out[start] = b',';
        } else {
            out.push(b'}');
        }
    }
}

/// A value as JSON.
trait WriteJson {
    fn write(&self, out: &mut Vec<u8>);
}

impl WriteJson for bool {
    fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(if *self { b"true" } else { b"false" });
    }
}

impl WriteJson for u64 {
    fn write(&self, out: &mut Vec<u8>) {
        match self {
            // Most of them.
            0 => out.push(b'0'),
            _ => out.extend_from_slice(itoa::Buffer::new().format(*self).as_bytes()),
        }
    }
}

impl WriteJson for u32 {
    fn write(&self, out: &mut Vec<u8>) {
        u64::from(*self).write(out);
    }
}

/// The others are rare or short.
macro_rules! by_serde {
    ($($ty:ty),*) => {$(
        impl WriteJson for $ty {
            fn write(&self, out: &mut Vec<u8>) {
                serde_json::to_writer(out, self).expect("an answer has only text keys, and a vector takes all bytes");
            }
        }
    )*};
}

by_serde!(String, Option<String>, Vec<String>, Vec<i32>, Vec<QueryException>, BTreeMap<String, String>, serde_json::Value, CursorResponse);

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(response: &BrokerResponse) -> Vec<String> {
        let value = serde_json::to_value(response).unwrap();
        value.as_object().unwrap().keys().cloned().collect()
    }

    /// The fields of a single-stage answer of Pinot 1.5.1, in its order.
    const SINGLE_STAGE: &[&str] = &[
        "numRowsResultSet",
        "partialResult",
        "exceptions",
        "numGroupsLimitReached",
        "numGroupsWarningLimitReached",
        "maxRowsInDistinctReached",
        "maxRowsWithoutChangeInDistinctReached",
        "maxExecutionTimeInDistinctReached",
        "timeUsedMs",
        "requestId",
        "clientRequestId",
        "brokerId",
        "numDocsScanned",
        "totalDocs",
        "numEntriesScannedInFilter",
        "numEntriesScannedPostFilter",
        "numServersQueried",
        "numServersResponded",
        "numSegmentsQueried",
        "numSegmentsProcessed",
        "numSegmentsMatched",
        "numConsumingSegmentsQueried",
        "numConsumingSegmentsProcessed",
        "numConsumingSegmentsMatched",
        "minConsumingFreshnessTimeMs",
        "numSegmentsPrunedByBroker",
        "numSegmentsPrunedByServer",
        "numSegmentsPrunedInvalid",
        "numSegmentsPrunedByLimit",
        "numSegmentsPrunedByValue",
        "brokerReduceTimeMs",
        "offlineThreadCpuTimeNs",
        "realtimeThreadCpuTimeNs",
        "offlineSystemActivitiesCpuTimeNs",
        "realtimeSystemActivitiesCpuTimeNs",
        "offlineResponseSerializationCpuTimeNs",
        "realtimeResponseSerializationCpuTimeNs",
        "offlineTotalCpuTimeNs",
        "realtimeTotalCpuTimeNs",
        "explainPlanNumEmptyFilterSegments",
        "explainPlanNumMatchAllFilterSegments",
        "traceInfo",
        "tablesQueried",
        "offlineThreadMemAllocatedBytes",
        "offlineResponseSerMemAllocatedBytes",
        "offlineTotalMemAllocatedBytes",
        "realtimeThreadMemAllocatedBytes",
        "realtimeResponseSerMemAllocatedBytes",
        "realtimeTotalMemAllocatedBytes",
        "pools",
        "rlsFiltersApplied",
        "groupsTrimmed",
    ];

    #[test]
    fn single_stage_fields_in_pinots_order() {
        assert_eq!(keys(&BrokerResponse::default()), SINGLE_STAGE);
    }

    #[test]
    fn an_error_has_what_clients_read() {
        let value =
            serde_json::to_value(BrokerResponse::error(ErrorCode::UnknownColumn, "no column `carier`")).unwrap();
        assert!(value.get("resultTable").is_none());
        assert_eq!(
            value["exceptions"],
            serde_json::json!([{"errorCode": 710, "message": "UnknownColumnError: no column `carier`"}])
        );
        assert_eq!(value["partialResult"], true);
        assert_eq!(value["numServersQueried"], 0);
        assert_eq!(value["numServersResponded"], 0);
    }

    #[test]
    fn head_and_tail_make_the_whole() {
        let table = ResultTable {
            data_schema: DataSchema { column_names: vec!["c".into()], column_data_types: vec!["LONG".into()] },
            rows: vec![vec![serde_json::json!(1)]],
        };
        // Every field with a value of its own.
        let mut fields = serde_json::to_value(BrokerResponse::error(ErrorCode::UnknownColumn, "a \"b\"")).unwrap();
        let object = fields.as_object_mut().unwrap();
        for (name, value) in [
            ("numGroups", serde_json::json!(7)),
            ("earlyTerminationReasons", serde_json::json!(["x"])),
            ("maxRowsInJoinReached", serde_json::json!(false)),
            ("maxRowsInJoin", serde_json::json!(3)),
            ("maxRowsInWindowReached", serde_json::json!(true)),
            ("maxRowsInWindow", serde_json::json!(4)),
            ("stageStats", serde_json::json!({"a": [1]})),
            ("streamStatsCoverage", serde_json::json!({})),
            ("maxRowsInOperator", serde_json::json!(5)),
            ("clientRequestId", serde_json::json!("mine")),
            ("traceInfo", serde_json::json!({"leaves": "one\ntwo"})),
            ("tablesQueried", serde_json::json!(["t", "u"])),
            ("pools", serde_json::json!([-1])),
            ("materializedViewQueried", serde_json::json!("v")),
            ("serverStats", serde_json::json!("s")),
            ("mseLiteLeafStageLimitReached", serde_json::json!(true)),
            ("mseLiteLeafStageEffectiveLimit", serde_json::json!(6)),
            ("mseLiteFanOutAdjustedLimitApplied", serde_json::json!(false)),
            ("responseMetadata", serde_json::json!({"k": null})),
        ] {
            object.insert(name.to_owned(), value);
        }
        for (n, value) in object.values_mut().enumerate().filter(|(_, value)| value.is_u64()) {
            *value = serde_json::json!(1000 * n);
        }
        let full: BrokerResponse = serde_json::from_value(fields).unwrap();
        let cursor = Some(CursorResponse { offset: 3, ..CursorResponse::default() });
        for mut response in [BrokerResponse::default(), BrokerResponse { cursor, ..full.clone() }, full] {
            response.result_table = Some(table.clone());
            let whole = serde_json::to_string(&response).unwrap();
            let table = serde_json::to_string(&response.result_table.take()).unwrap();
            let mut streamed = format!("{{\"resultTable\":{table}").into_bytes();
            response.write_tail(&mut streamed);
            assert_eq!(String::from_utf8(streamed).unwrap(), whole);
        }
    }
}
