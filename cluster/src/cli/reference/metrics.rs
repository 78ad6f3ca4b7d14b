//! The page of all metrics.
//!
//! Many series exist only while a job or a stream does, so no registry lists them all. The system tests in
//! `packaging/references.py` compare this list with the definitions in the sources and with what running nodes export.

use Kind::{Counter, Gauge, Histogram};
use std::fmt::Write;

#[derive(Clone, Copy)]
enum Kind {
    Counter,
    Gauge,
    Histogram,
}

/// The type, the name without prefix and `_total`, the labels and the help text.
type Metric = (Kind, &'static str, &'static [&'static str], &'static str);

struct Group {
    title: &'static str,
    exporters: &'static str,
    metrics: &'static [Metric],
}

const PARTITION: &[&str] = &["table", "partition"];
const REBALANCE: &[&str] = &["job_id", "table"];

const GROUPS: &[Group] = &[
    Group {
        title: "Process and shards",
        exporters: "Every node exports these.",
        metrics: &[
            (Counter, "process_cpu_seconds", &[], "CPU time"),
            (Gauge, "process_resident_memory_bytes", &[], "Resident memory"),
            (Histogram, "edge_wakeup_delay_seconds", &[], "Delay of a timer on the edge runtime, measured each second"),
            (Counter, "background_task_failures", &["task"], "Background tasks that panicked or ended early"),
            (
                Counter,
                "invariant_violations",
                &["invariant"],
                "Operations that were stopped because an invariant did not hold",
            ),
            (Gauge, "node_boot_count", &[], "How often this node has started; 0 if it could not record that"),
            (Gauge, "node_problem", &["cause"], "1 while the node has this problem"),
            (Gauge, "blocked_peer_ports", &[], "Ports of running nodes that this node cannot reach"),
            (Counter, "shard_slices", &["shard"], "Slices of work run"),
            (Counter, "shard_busy_seconds", &["shard"], "Time in slices"),
            (Counter, "shard_slice_overruns", &["shard"], "Slices of more than 500 µs"),
            (Gauge, "shard_longest_slice_seconds", &["shard"], "The longest slice since the start"),
            (Counter, "shard_wakeups", &["shard"], "Messages that arrived"),
            (Counter, "shard_wakeup_delay_seconds", &["shard"], "Time that messages lay in the inbox"),
            (Gauge, "shard_longest_wakeup_delay_seconds", &["shard"], "The longest such time since the start"),
        ],
    },
    Group {
        title: "Queries and loads",
        exporters: "Brokers and controllers count the queries and pushes that they receive.",
        metrics: &[
            (Histogram, "query_duration_seconds", &["outcome"], "Time of queries by outcome"),
            (Gauge, "queries_running", &[], "Queries that run now"),
            (Counter, "docs_scanned", &[], "Rows that passed the filters of queries"),
            (Counter, "leaf_batches", &[], "Calls to servers that carried one or more small leaf requests"),
            (Counter, "leaf_calls_pruned", &[], "Leaf requests saved because the server lacks the key"),
            (Counter, "leaf_failovers", &[], "Leaf requests rerouted from a failed or silent server"),
            (Counter, "leaf_hedges", &[], "Leaf requests duplicated because a server was slow"),
            (Counter, "pushes", &["outcome"], "Pushes of segments by outcome"),
            (Counter, "rows_pushed", &[], "Rows made visible by pushes"),
            (Gauge, "tables", &[], "Tables"),
            (Gauge, "segments", &[], "Segments served"),
            (Gauge, "segment_bytes", &[], "Size of the segments served"),
            (Gauge, "retention_held_tables", &[], "Tables whose retention needs approval"),
        ],
    },
    Group {
        title: "Controllers",
        exporters: "Every controller exports these.",
        metrics: &[
            (Gauge, "controller_leader", &[], "1 on the Raft leader"),
            (Gauge, "raft_term", &[], "The Raft term"),
            (Gauge, "catalog_applied_index", &[], "Commands applied to the catalog"),
        ],
    },
    Group {
        title: "The cluster",
        exporters: "Only the Raft leader exports these, so that sums count nothing twice. Table metrics are one scrape old.",
        metrics: &[
            (Gauge, "nodes", &["role", "zone", "state"], "Nodes"),
            (Gauge, "catalog_frozen", &[], "1 from a recovery until it is resumed"),
            (Gauge, "catalog_archive_failing", &[], "1 while changes cannot be archived"),
            (Gauge, "table_segments", &["table"], "Visible segments"),
            (Gauge, "table_bytes", &["table"], "Bytes of one replica"),
            (Gauge, "table_unavailable_segments", &["table"], "Segments without an online replica"),
            (Gauge, "table_under_replicated_segments", &["table"], "Segments that lack replicas"),
            (Gauge, "table_poorly_spread_segments", &["table"], "Segments in too few zones"),
            (Gauge, "table_missing_replicas", &["table"], "Replicas that are not online"),
            (Gauge, "table_misplaced_replicas", &["table", "reason"], "Replicas that a rebalance would move"),
            (
                Gauge,
                "table_retention_waiting_segments",
                &["table"],
                "Expired segments that are not copied to offline yet",
            ),
            (Gauge, "maintenance_claimed_nodes", &["phase"], "Nodes in maintenance claims"),
            (Gauge, "migration_hosts", &["phase"], "Hosts of the unfinished migration"),
            (Gauge, "jobs", &["kind", "status"], "Jobs that are unfinished or ended in the last 15 minutes"),
            (Gauge, "job_progress_ratio", &["job_id", "kind"], "The share of a job that is done"),
        ],
    },
    Group {
        title: "Rebalances",
        exporters: "Only the Raft leader exports these. A finished job keeps its series for 15 minutes.",
        metrics: &[
            (Gauge, "rebalance_running", REBALANCE, "1 until the job has finished"),
            (Gauge, "rebalance_failed", REBALANCE, "1 if the job has failed"),
            (Gauge, "rebalance_stuck", REBALANCE, "1 while it makes no progress"),
            (Gauge, "rebalance_retries", REBALANCE, "Attempts after the first"),
            (Gauge, "rebalance_elapsed_seconds", REBALANCE, "The job's duration"),
            (Gauge, "rebalance_remaining_additions", REBALANCE, "Replicas yet to load"),
            (Gauge, "rebalance_remaining_removals", REBALANCE, "Replicas yet to delete"),
            (Gauge, "rebalance_converging_replicas", REBALANCE, "Replicas being loaded or deleted"),
            (Gauge, "rebalance_planned_bytes", REBALANCE, "Bytes to copy"),
            (Gauge, "rebalance_remaining_bytes", REBALANCE, "Bytes yet to copy"),
            (Gauge, "rebalance_progress_ratio", REBALANCE, "The share that is done"),
            (Gauge, "rebalance_eta_seconds", &["job_id", "table", "bound"], "Time left to copy"),
        ],
    },
    Group {
        title: "Servers",
        exporters: "Every server exports these.",
        metrics: &[
            (Counter, "leaf_requests", &[], "Leaf requests received from brokers"),
            (Counter, "leaf_sent_bytes", &[], "Bytes of leaf responses sent to brokers"),
            (Counter, "join_sessions", &[], "Distributed queries that this server has run a part of"),
            (Gauge, "key_index_bytes", &[], "Memory of the key indexes"),
            (Counter, "key_index_lookups", &[], "Scans whose rows or segments a key index found"),
            (Counter, "key_index_failures", &[], "Builds and merges of key indexes that were given up"),
            (Gauge, "hidden_column_bytes", &[], "Memory of the hidden columns of JSON paths"),
            (Counter, "hidden_column_scans", &[], "Scans that read a hidden column instead of JSON documents"),
            (Counter, "hidden_column_failures", &[], "Builds of hidden columns that were given up"),
            (Gauge, "replicas_loaded", &[], "Segments that this server has open"),
            (Gauge, "replicas_pending", &[], "Assigned segments that are not loaded"),
            (Gauge, "server_disk_used_ratio", &[], "How full the disk of the segments is"),
            (Counter, "segment_download_bytes", &[], "Bytes of segments downloaded"),
            (Gauge, "segment_downloads", &[], "Downloads of moves and repairs"),
            (Gauge, "segment_downloads_limit", &[], "The limit on those downloads"),
            (Gauge, "segment_download_limit_bytes_per_second", &[], "The limit on their rate"),
            (Gauge, "index_builds", &[], "Segments being verified, opened or indexed"),
            (Gauge, "index_builds_limit", &[], "The limit on index builds"),
            (Gauge, "throttle_ratio", &[], "The share of the configured limits that applies"),
            (Gauge, "throttle_query_p99_seconds", &[], "The scan latency that steers the throttles"),
            (Gauge, "side_indexes_pending", &[], "Segments whose side indexes are not built yet"),
            (Gauge, "side_indexes_failed", &[], "Segments whose last index build failed"),
            (Gauge, "side_index_bytes", &[], "Size of the open side indexes"),
        ],
    },
    Group {
        title: "Streams",
        exporters: "A server exports these for each partition that it consumes. An unknown lag or delay is `NaN`.",
        metrics: &[
            (Gauge, "realtime_offset_lag", PARTITION, "Offsets between the consumer and the end of the partition"),
            (Gauge, "realtime_ingestion_delay_seconds", PARTITION, "Age of the newest consumed message; 0 without lag"),
            (Gauge, "realtime_partition_stalled", PARTITION, "1 if it cannot consume or commit"),
            (
                Gauge,
                "realtime_rejected_ratio",
                PARTITION,
                "Share of dead letters in the messages of the last 15 minutes",
            ),
            (Gauge, "realtime_consuming_rows", PARTITION, "Rows that are not committed yet"),
            (Gauge, "realtime_consuming_bytes", PARTITION, "Memory of the partition"),
            (Counter, "realtime_rows_consumed", PARTITION, "Rows added to consuming segments"),
            (Counter, "realtime_rows_filtered", PARTITION, "Rows that the table's filter dropped"),
            (Counter, "realtime_tombstones", PARTITION, "Messages without a value, which are skipped"),
            (Counter, "realtime_dead_letters", PARTITION, "Messages recorded in system.dead_letters"),
            (Gauge, "realtime_primary_keys", PARTITION, "Keys in the upsert or dedup index"),
            (Gauge, "realtime_primary_key_bytes", PARTITION, "Memory of that index"),
            (Counter, "dedup_rows_dropped", PARTITION, "Rows whose primary key was already known"),
            (Counter, "upsert_out_of_order_rows", PARTITION, "Rows that were older than their key's latest row"),
            (Counter, "upsert_truncated_lists", PARTITION, "APPEND and UNION results that exceeded the length limit"),
            (Counter, "realtime_late_rows_hidden", PARTITION, "Rows that a push had replaced before they arrived"),
        ],
    },
];

const INTRODUCTION: &str = "# Metrics

Every node serves these at `/metrics`, in the OpenMetrics text format. [Monitoring](../operate/monitoring.md) has the
scrape config, alerts and dashboards. `make docs` generates this page.
";

pub(super) fn page() -> String {
    let mut page = INTRODUCTION.to_owned();
    for Group { title, exporters, metrics } in GROUPS {
        let _ = writeln!(page, "\n## {title}\n\n{exporters}\n\n| Name | Type | Labels | Meaning |\n|---|---|---|---|");
        for (kind, name, labels, help) in *metrics {
            let (kind, suffix) = match kind {
                Counter => ("counter", "_total"),
                Gauge => ("gauge", ""),
                Histogram => ("histogram", ""),
            };
            let labels: Vec<String> = labels.iter().map(|label| format!("`{label}`")).collect();
            let _ = writeln!(page, "| `gamay_{name}{suffix}` | {kind} | {} | {help} |", labels.join(", "));
        }
    }
    page
}
