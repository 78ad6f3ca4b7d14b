//! Checks a table's streams against each other, and against what the table already reads.

use crate::{Controller, Error, Result};
use cluster_catalog::{State, Table};
use cluster_types::stream_config::{StreamConfig, StreamSource};
use cluster_types::{Schema, TableConfig};

impl Controller {
    pub(super) fn check_streams(&self, state: &State, config: &TableConfig, schema: &Schema) -> Result<()> {
        let streams = StreamConfig::all(config)?;
        for stream in &streams {
            let feature = "variables, several streams, partition.ids, OAUTHBEARER or the consumer type low-level";
            state.require_level(stream.feature_level, feature).map_err(cluster_catalog::Error::from)?;
            cluster_stream::Decoder::new(stream, schema, config, self.transforms.clone())?;
        }
        if streams.len() > 1 {
            check_several(config, &streams)?;
        }
        if let Some(stored) = state.table_by_name(&config.name()?.to_string()) {
            check_variables(config, Some(stored.config()?))?;
            check_partitions_stay(stored, &streams)?;
        }
        Ok(())
    }
}

/// Refuses variables that are not allowed, except where the `stored` config already has them as plain text.
pub(super) fn check_variables(config: &TableConfig, stored: Option<&TableConfig>) -> Result<()> {
    for stream in StreamConfig::all(config)? {
        let before = stored.and_then(|stored| StreamConfig::of_partition(stored, stream.first_partition).ok());
        for (key, variable) in stream.variables.iter() {
            let is_unchanged = before.as_ref().is_some_and(|before| before.variables.get(key) == Some(variable));
            if let Some(problem) = variable.problem().filter(|_| !is_unchanged) {
                return Err(Error::Invalid(format!("streamConfigs.{key}: {problem}")));
            }
        }
    }
    Ok(())
}

/// The brokers and the name.
fn topic(stream: &StreamConfig) -> Option<(&str, &str)> {
    match &stream.source {
        StreamSource::Kafka(kafka) => Some((&kafka.brokers, &kafka.topic)),
        StreamSource::Embedded { .. } => None,
    }
}

fn check_several(config: &TableConfig, streams: &[StreamConfig]) -> Result<()> {
    let is_repeated = |at: usize| streams[..at].iter().any(|earlier| topic(earlier) == topic(&streams[at]));
    let problem = if streams.iter().any(StreamConfig::is_embedded) {
        "the embedded stream must be a table's only stream"
    } else if config.has_primary_key_index() {
        "an upsert or dedup table reads one topic, because all rows of a key must be in one partition"
    } else if (0..streams.len()).any(is_repeated) {
        "a topic is listed twice"
    } else {
        return Ok(());
    };
    Err(Error::Invalid(format!("streamConfigMaps: {problem}")))
}

/// Partitions are never removed, and their ids depend on the position of their stream.
fn check_partitions_stay(stored: &Table, streams: &[StreamConfig]) -> Result<()> {
    let mut ids = stored.stream().partitions().map(|partition| partition.id);
    if let Some(id) = ids.find(|id| !streams.iter().any(|stream| stream.reads(*id))) {
        return Err(Error::Invalid(format!(
            "table `{}` already reads partition {id}; topics and stream.kafka.partition.ids can be added but not removed",
            stored.name
        )));
    }
    for (at, stream) in streams.iter().enumerate() {
        // The update may be what repairs the stored settings.
        let Ok(before) = StreamConfig::of_partition(stored.config()?, stream.first_partition) else { continue };
        if streams.iter().position(|other| topic(other) == topic(&before)).is_some_and(|now| now != at) {
            let advice = "streamConfigMaps: a topic must keep its position; add new topics at the end";
            return Err(Error::Invalid(advice.to_owned()));
        }
    }
    Ok(())
}
