//! Connects `cluster_sql::distributed` to the cluster.
//!
//! | Module | Contents |
//! |---|---|
//! | `calls` | The methods between nodes |
//! | `scans` | A server's share of the tables, and the runner that scans it |
//! | `colocation` | Puts equal partitions of several tables on one server |
//! | `assignment` | Chooses a server for each segment |
//! | `service` | The server's side: opens sessions and passes calls to them |
//! | `query` | The broker's side |

mod assignment;
mod calls;
mod colocation;
mod query;
mod scans;
mod service;

pub(crate) use query::execute;
pub(crate) use service::sessions_max;
