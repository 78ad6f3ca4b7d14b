//! Wires a node into its cluster. No decisions are made here: they belong to the role crates.

pub(crate) mod addresses;
mod control_plane;
mod data_plane;
pub(crate) mod identity;
mod member;
mod minion;
mod options;
pub(crate) mod quic;
pub(crate) mod removal;
pub(crate) mod security;
pub(crate) mod vitals;

pub(crate) use control_plane::ControlPlane;
pub(crate) use data_plane::DataPlane;
pub(crate) use identity::replace_file;
pub(crate) use member::{Member, check_store_level};
pub(crate) use options::ClusterOptions;
