//! Schemas and table configs as Pinot's users write them.

mod layers;
mod partitioning;
mod schema;
mod stream_config;
mod table_config;
