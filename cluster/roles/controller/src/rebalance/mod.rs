//! Rebalance jobs. Pure: state and server reports in, transactions out.
//!
//! `preview` plans and checks, `table` stores the plan in a job and runs it through `mover`, `group` runs one such job
//! per table of a tenant or of some servers, and `relocation` starts them for tiers.

mod checks;
mod contents;
mod group;
mod mover;
mod options;
mod preview;
mod progress;
mod relocation;
pub mod status;
mod summary;
mod table;
mod table_params;

pub use group::{GROUP_KIND, GroupParams, Totals, evacuate, preview_evacuation, tenant_tables};
pub use options::Options;
pub use preview::{Preview, Previewer};
pub use progress::Progress;
pub use table_params::{RELOCATION_KIND, TABLE_KIND, TableParams, blocking_job, moving_job};

pub(crate) use contents::{is_online, lost_servers};

use crate::jobs::Runner;

pub fn runners() -> Vec<Box<dyn Runner>> {
    vec![Box::<table::TableRunner>::default(), Box::new(group::GroupRunner), Box::<relocation::Relocator>::default()]
}
