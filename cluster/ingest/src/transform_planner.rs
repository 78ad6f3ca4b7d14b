//! Lets a caller run ingestion transforms without depending on the SQL planner.

use crate::{Cancel, ReadOptions, Source, Transforms};
use cluster_types::{Schema, TableConfig};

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
}
