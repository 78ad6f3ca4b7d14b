//! Gives new segments their servers.

use cluster_catalog::topology::TopologyChange;
use cluster_catalog::{Body, CatalogClient, Command, Rejection, State};
use cluster_placement::{Policy, plan_table};
use cluster_types::{TableConfig, TableIncarnation};

use crate::{Error, Result};

/// Each conflict means that another controller assigned segments of the same table.
const ATTEMPTS_MAX: usize = 100;

/// Assigns every staged or visible segment of the table that has no replicas. Blocks.
pub fn assign_table(catalog: &dyn CatalogClient, table: TableIncarnation) -> Result<()> {
    for _ in 0..ATTEMPTS_MAX {
        let state = catalog.snapshot();
        let table = state.table(table).ok_or(cluster_catalog::Error::Rejected(Rejection::NoTable { table }))?;
        let plan = plan_table(&state, table, None);
        if let Some(violation) = plan.violation {
            return Err(Error::Refused(format!("cannot place table `{}`: {violation}", table.name)));
        }
        if plan.unplaced > 0 {
            return Err(Error::Busy(format!(
                "table `{}` has no enabled server with the tag `{}`; add, tag or enable one",
                table.name,
                Policy::of_table(table).server_tag
            )));
        }
        match plan.commands.into_iter().try_for_each(|assign| propose(catalog, TopologyChange::Assign(assign))) {
            Err(error) if is_stale(&error) => catalog.barrier()?,
            result => return result,
        }
    }
    Err(Error::Busy("the table's assignment keeps changing; try again".to_owned()))
}

pub(crate) fn propose(catalog: &dyn CatalogClient, change: TopologyChange) -> Result<()> {
    catalog.propose(Command::new(catalog.operation(), Body::Topology(change)))?;
    Ok(())
}

/// Whether a change was rejected because it was planned from an outdated state.
pub fn is_stale(error: &Error) -> bool {
    use Rejection::{Claimed, Conflict, NoNode, NoTable};
    matches!(
        error,
        Error::Catalog(cluster_catalog::Error::Rejected(
            Claimed { .. } | Conflict { .. } | NoNode { .. } | NoTable { .. }
        ))
    )
}

/// The placement and quota settings that this cluster cannot follow.
pub(crate) fn config_warnings(state: &State, config: &TableConfig) -> Vec<String> {
    let mut warnings = Policy::of(config).warnings(state.topology());
    warnings.extend(crate::quota::storage_bytes(config).err());
    warnings
}

/// Refuses a config that adds such a setting. A single node accepts them, so that it can run any cluster's configs.
pub(crate) fn check_config(state: &State, config: &TableConfig, stored: Option<&TableConfig>) -> Result<()> {
    if state.topology().nodes().len() <= 1 {
        return Ok(());
    }
    let known = stored.map(|stored| config_warnings(state, stored)).unwrap_or_default();
    let new = config_warnings(state, config).into_iter().find(|warning| !known.contains(warning));
    new.map_or(Ok(()), |warning| Err(Error::Invalid(warning)))
}
