//! The released methods of [`Controller`]. `Deref` alone would break callers that name them by path.

use super::Controller;
use cluster_catalog::state::SchemaRow;
use cluster_catalog::{PushMode, Segment, State, Table};
use cluster_controller::Result;
use cluster_controller::ingest::BatchConfig;
use cluster_controller::push::{Pushed, SegmentFile};
use cluster_controller::reload::Reload;
use cluster_controller::tables::CheckedTable;
use cluster_controller::uploads::Uploads;
use cluster_deepstore::DeepStore;
use cluster_ingest::{Cancel, InferOptions};
use cluster_types::{Generation, OperationId, Schema, SegmentOrdinal, TableConfig, TableType};
use std::path::{Path, PathBuf};
use std::sync::Arc;

macro_rules! forward {
    ($($name:ident($($argument:ident: $type:ty),*) $(-> $result:ty)?;)*) => {
        impl Controller {
            $(pub fn $name(&self, $($argument: $type),*) $(-> $result)? {
                self.role.$name($($argument),*)
            })*
        }
    };
}

forward! {
    local_source(uri: &str, limit: u64) -> Result<PathBuf>;
    infer_schema(table: &str, file: &Path, name: Option<&str>, config: &BatchConfig, options: InferOptions, cancel:
        &Cancel) -> Result<Schema>;
    ingest_file(table: &Table, file: &Path, name: Option<&str>, config: &BatchConfig, folder: &Path, cancel: &Cancel) ->
        Result<Pushed>;
    state() -> Arc<State>;
    next_operation() -> OperationId;
    deep_store() -> &DeepStore;
    uploads() -> &Uploads;
    work() -> &Path;
    set_config(key: String, value: Option<String>) -> Result<()>;
    purge() -> Result<usize>;
    reserve(table: &Table, names: Vec<String>) -> Result<Vec<(SegmentOrdinal, Generation)>>;
    push(table: &Table, files: Vec<SegmentFile>, inputs: Vec<String>, mode: PushMode) -> Result<Pushed>;
    footer(segment: &Segment) -> Result<segfmt::Segment>;
    reload(table: &Table, segment: Option<&Segment>) -> Arc<Reload>;
    reloaded(id: &str) -> Result<Arc<Reload>>;
    expire(table: &Table, now_ms: i64, approved: bool) -> Result<u64>;
    expire_all(now_ms: i64);
    schema(name: &str) -> Result<Arc<SchemaRow>>;
    put_schema(schema: &Schema, may_replace: bool, force: bool) -> Result<()>;
    drop_schema(name: &str) -> Result<()>;
    tables_named(name: &str, table_type: Option<TableType>) -> Result<Vec<Arc<Table>>>;
    table_named(name: &str, table_type: Option<TableType>) -> Result<Arc<Table>>;
    schema_of(table: &Table) -> Result<Schema>;
    check_table(config: TableConfig, schema: Option<&Schema>) -> Result<CheckedTable>;
    create_table(table: &CheckedTable) -> Result<()>;
    update_table(table: &CheckedTable) -> Result<()>;
    drop_table(table: &Table, retention: Option<&str>) -> Result<()>;
    set_table_state(table: &Table, enabled: bool) -> Result<()>;
    drop_segments(table: &Table, names: Option<Vec<String>>, retention: Option<&str>) -> Result<u64>;
    settle_pushes() -> Result<()>;
}
