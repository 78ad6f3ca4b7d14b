//! Schemas and table configs as Pinot's users write them.

mod layers;
mod schema;
mod table_config;
