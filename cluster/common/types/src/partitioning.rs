//! The partition functions of `segmentPartitionConfig`.

use segfmt::partitioner::Partitioner;
use serde_json::Value;

use crate::table_config::ColumnPartitionConfig;
use crate::table_name::abbreviate;
use crate::{TableConfig, did_you_mean};

impl TableConfig {
    /// `None` if the column is not partitioned, or if [`TableConfig::column_specs`] refuses its settings.
    pub fn partitioner(&self, column: &str) -> Option<Partitioner> {
        self.table_index_config.segment_partition_config.as_ref()?.column_partition_map.get(column)?.partitioner().ok()
    }
}

impl ColumnPartitionConfig {
    /// The error is a key and what is wrong with it.
    pub(crate) fn partitioner(&self) -> Result<Partitioner, (&'static str, String)> {
        let name = &self.function_name;
        if Partitioner::canonical_name(name).is_none() {
            let hint =
                did_you_mean(name, Partitioner::NAMES).map(|n| format!(", did you mean `{n}`?")).unwrap_or_default();
            return Err(("functionName", format!("`{}` is not a partition function{hint}", abbreviate(name))));
        }
        let Some(partitions @ 1..=1_000_000) = self.num_partitions else {
            let given = self.num_partitions.map_or("nothing".to_owned(), |n| n.to_string());
            return Err(("numPartitions", format!("{given} is not a number from 1 to 1000000")));
        };
        let settings = self.other.get("functionConfig").and_then(Value::as_object).into_iter().flatten();
        let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let settings = settings.filter(|(_, value)| !value.is_null()).map(|(key, value)| (key.clone(), text(value)));
        Partitioner::new(name, partitions, &settings.collect()).map_err(|reason| ("functionConfig", reason))
    }
}
