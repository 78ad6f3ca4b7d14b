//! HTTP: Pinot's paths and shapes over the controller and the broker.
//!
//! A handler reads its request, calls one method of the controller or the broker and shapes the answer; it decides nothing.
//! Errors become statuses in [`error`] and nowhere else. The OpenAPI document is made from the handlers ([`openapi`]).

#![forbid(unsafe_code)]
#![allow(unused_qualifications, reason = "what utoipa's macro writes for parameters is qualified")]

mod aliases;
pub mod allowed_hosts;
pub mod app;
pub mod auth;
pub mod brokers;
mod cluster;
pub mod cluster_configs;
mod config_checks;
pub mod console;
pub mod cursors;
mod database;
mod delete_rows;
pub mod error;
pub mod extract;
pub mod forward;
pub mod health;
pub mod ingest;
pub mod instances;
mod join_tokens;
pub mod leader;
mod list_filters;
pub mod logs;
mod memory;
mod node_health;
mod node_info;
pub mod one_node;
pub mod openapi;
pub mod other_sites;
pub mod parameters;
pub mod query;
mod query_tools;
mod realtime;
pub mod receive;
mod recommender;
pub mod reload;
mod request_check;
pub mod retention;
pub mod router;
pub mod routing;
mod rows;
pub mod running;
pub mod schemas;
mod segment_admin;
pub mod segment_metadata;
pub mod segments;
pub mod source_cluster;
pub mod staging;
pub mod table_configs;
mod table_list;
pub mod table_metadata;
pub mod table_views;
pub mod tables;
mod task_health;
mod tasks;
mod undelete;
mod unsupported;
pub mod unused_settings;
pub mod uploads;

pub use app::{App, AppState};
pub use cluster::{ClusterContext, await_archive};
pub use error::ApiError;
pub use node_health::{AWAIT_BROKERS_HEADER, CONSISTENT_READ_HEADER, require_health};
pub use task_health::require_healthy_tasks;
