//! Ids, configs and answers that every role of a cluster shares.
//!
//! Names at the edge are Pinot's: schemas, table configs and the broker's answer are its JSON, read as leniently as it
//! reads them and written in its order. Numbers inside are ours ([`ids`], R-1). What can be known without a segment, a
//! file or a network is checked here, with errors that name the key, the value and the name that was probably meant.
//!
//! In reading order: [`ids`], [`table_name`], [`schema`], [`table_config`] (with [`TableConfig::column_specs`], what both
//! together ask of the segment writer), [`response`], [`error_code`].

#![forbid(unsafe_code)]

pub mod clock;
mod column_specs;
pub mod config_variables;
pub mod date_time;
pub mod default_null;
mod dialect;
mod enrichment;
mod error;
mod error_chain;
pub mod error_code;
pub mod feature_level;
pub mod hex;
pub mod ids;
pub mod ingestion_config;
mod json;
mod lenient;
mod logical_type;
mod node;
mod partitioning;
pub mod period;
pub mod response;
pub mod retry;
pub mod schema;
pub mod schema_json;
pub mod segment_value;
mod side_indexes;
pub mod source_keys;
pub mod star_tree;
pub mod stream_config;
pub mod suggest;
pub mod sync;
pub mod table_config;
pub mod table_name;
pub mod upsert_config;

pub use date_time::{DateTimeFormat, TimeUnit};
pub use dialect::Dialect;
pub use error::{Error, Result};
pub use error_chain::error_chain;
pub use error_code::ErrorCode;
pub use ids::{ClusterId, Generation, OperationId, SegmentOrdinal, TableIncarnation, TableVersion};
pub use ingestion_config::{CollectionNotUnnestedToJson, ComplexTypeConfig, IngestionConfig};
pub use logical_type::LogicalType;
pub use node::{NodeAddress, NodeId, NodeRole, Plane, Roles};
pub use response::{BrokerResponse, DataSchema, QueryException, ResultTable};
pub use schema::{FieldSpec, MaxLengthExceedStrategy, Role, Schema};
pub use schema_json::{FieldJson, SchemaJson};
pub use star_tree::{StarTreeAggregate, StarTreeSpec};
pub use stream_config::StreamConfig;
pub use suggest::did_you_mean;
pub use table_config::TableConfig;
pub use table_name::{TableName, TableType};
