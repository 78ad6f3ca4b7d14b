//! Lets a caller run ingestion transforms without depending on the SQL planner.

use crate::{Cancel, ReadOptions, Source, Transforms};
use cluster_types::{FieldSpec, Schema, TableConfig};

/// Compiles the transform and filter expressions of a table's `ingestionConfig`.
pub trait TransformPlanner: Send + Sync {
    /// Samples `sources` for the types of fields that the schema lacks. The error is a message for the user.
    fn plan(
        &self,
        schema: &Schema,
        config: &TableConfig,
        sources: &[Source],
        read: &ReadOptions,
        cancel: &Cancel,
    ) -> Result<Transforms, String>;

    /// Plans the derived columns that can be computed from the schema's other columns.
    fn plan_stored(&self, _schema: &Schema, _config: &TableConfig) -> Result<Transforms, String> {
        Err("this planner cannot plan transforms for stored rows".to_owned())
    }

    /// Plans without sample files. `types` lists the types that a field outside the schema may take, the best first.
    fn plan_typed(
        &self,
        _schema: &Schema,
        _config: &TableConfig,
        _types: &dyn Fn(&str) -> Vec<FieldSpec>,
    ) -> Result<Transforms, String> {
        Err("this planner cannot plan transforms for streams".to_owned())
    }

    /// Like [`TransformPlanner::plan_typed`], with the value of `now()`. A planner that has that function must override it.
    fn plan_typed_at(
        &self,
        schema: &Schema,
        config: &TableConfig,
        types: &dyn Fn(&str) -> Vec<FieldSpec>,
        _now_ms: i64,
    ) -> Result<Transforms, String> {
        self.plan_typed(schema, config, types)
    }
}
