//! The feature level that each feature needs. A cluster's level rises only when all of its nodes support the new one.

/// The level of a new catalog.
pub const INITIAL: u32 = 1;

pub const REALTIME_TABLES: u32 = 2;
/// Also maintenance claims.
pub const JOBS: u32 = 2;
pub const TABLE_PURGE: u32 = 2;

pub const CERTIFICATE_ROTATION: u32 = 3;
pub const DELETE: u32 = 3;
pub const INSTANCE_PARTITIONS: u32 = 3;
pub const MAP_AND_UUID_COLUMNS: u32 = 3;
/// The role and its tasks.
pub const MINIONS: u32 = 3;
pub const PINOT_DIALECT: u32 = 3;
pub const QUOTA_SWITCH: u32 = 3;
pub const RAW_INVERTED_INDEX: u32 = 3;
/// Serving a segment whose column has an older type than the schema's.
pub const SEGMENT_CASTS: u32 = 3;
/// Also segment rewrites.
pub const SEGMENT_REPLACEMENT: u32 = 3;

pub const DISTRIBUTED_JOINS: u32 = 4;
/// `LIKE` with a pattern per row, on the servers.
pub const ROW_PATTERNS: u32 = 4;
pub const SCALED_DECIMALS: u32 = 4;

/// Tables that are disabled from their creation on.
pub const CREATE_DISABLED: u32 = 5;
/// Segments whose raw strings are compressed with FSST.
pub const FSST: u32 = 5;
/// Migration steps that cover several nodes, expect a restart or time out.
pub const HOST_STEPS: u32 = 5;
/// The recorded time up to which a hybrid table's offline half is complete.
pub const HYBRID_WATERMARK: u32 = 5;
/// The functions behind INTERVAL values and the PostgreSQL dialect.
pub const INTERVALS: u32 = 5;
/// Restarts that rely on the journal alone.
pub const JOURNAL: u32 = 5;
/// Segments with more than 128 replicas.
pub const LONG_REPLICA_LISTS: u32 = 5;
/// Instance pools.
pub const POOLS: u32 = 5;
/// Joins in which each server reads its own copy of a dimension table.
pub const REPLICATED_JOINS: u32 = 5;
/// Followers of the embedded stream's log.
pub const REPLICATED_LOG: u32 = 5;
/// Values in the virtual columns for a segment's times and row count.
pub const SEGMENT_COLUMNS: u32 = 5;
/// Stream settings that older servers would refuse or read differently.
pub const STREAM_SETTINGS: u32 = 5;
/// Upsert rules that every replica must apply alike, and loaded or merged segments in upsert tables.
pub const UPSERT_HISTORY: u32 = 5;
/// Limits and row filters in user records, and the quotas of databases and applications.
pub const USER_LIMITS: u32 = 5;

/// The highest level that this version supports.
pub const LATEST: u32 = 5;
