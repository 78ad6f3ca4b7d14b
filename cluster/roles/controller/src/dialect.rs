//! The dialect that tables inherit.

use crate::{Controller, Result};
use cluster_types::feature_level;
use cluster_types::{Dialect, Schema, TableConfig};

impl Controller {
    /// Sets this node's `--dialect`. Only the first call counts.
    pub fn set_node_dialect(&self, dialect: Dialect) {
        self.node_dialect.get_or_init(|| dialect);
    }

    /// The cluster config, or else this node's flag.
    pub fn dialect(&self) -> Dialect {
        Dialect::of_cluster(self.state().configs()).or(self.node_dialect.get().copied()).unwrap_or_default()
    }

    /// Gives a config without a dialect that of its stored version, or else the current default.
    pub(crate) fn with_dialect(&self, mut config: TableConfig) -> Result<TableConfig> {
        let state = self.state();
        let stored = state.table_by_name(&config.name()?.to_string()).and_then(|table| table.config().ok()?.dialect());
        if let Some(dialect) = stored.or(Some(self.dialect()).filter(|dialect| *dialect != Dialect::default())) {
            config.inherit_dialect(dialect);
        }
        if config.dialect() == Some(Dialect::Pinot) {
            state
                .require_level(feature_level::PINOT_DIALECT, "tables in the Pinot dialect")
                .map_err(cluster_catalog::Error::from)?;
        }
        Ok(config)
    }

    /// Older nodes would leave MAP and UUID columns out.
    pub(crate) fn check_logical_types(&self, schema: &Schema) -> Result<()> {
        if schema.columns().iter().any(|column| schema.logical_type(&column.name).is_some()) {
            self.state()
                .require_level(feature_level::MAP_AND_UUID_COLUMNS, "MAP and UUID columns")
                .map_err(cluster_catalog::Error::from)?;
        }
        Ok(())
    }
}
