//! Joins on the servers, with the stages, exchanges and coordinator of datafusion-distributed.
//!
//! ```text
//!   logical plan ─▶ one-partition physical plan ─▶ stages ─▶ a session on the broker and on each server ─▶ rows
//! ```
//!
//! A stage has one task on each server of the query, or a single one on the broker. A task has one partition.
//!
//! | Module | Contents |
//! |---|---|
//! | `cluster` | What the broker provides: the servers of a query and calls between nodes |
//! | `protocol` | The messages of those calls |
//! | `operators` | Operators that only stages have |
//! | `codec` | Encoding of a stage's plan |
//! | `sizes` | Row counts of leaves, and estimates for joins |
//! | `partitioning` | Which columns decide the server of a row |
//! | `stages` | Exchanges between stages |
//! | `replicated` | Subplans that each server computes from its own copy of a dimension table |
//! | `placement` | Chooses where each operator runs, and how each join gets its inputs |
//! | `session` | A query's tasks on one node |
//! | `sessions` | The sessions of a node |
//! | `coordinator` | Decides whether to distribute, runs the query and retries it |

mod cluster;
mod codec;
mod coordinator;
mod operators;
mod parallel;
mod partitioning;
mod placement;
mod protocol;
mod replicated;
mod session;
mod sessions;
mod sizes;
mod stages;

pub use cluster::{Assignment, Call, Cluster, Frames, Network, PartitionColumn, Server, ServerScans};
pub use coordinator::execute;
pub use sessions::Sessions;

type Node = std::sync::Arc<dyn datafusion::physical_plan::ExecutionPlan>;
