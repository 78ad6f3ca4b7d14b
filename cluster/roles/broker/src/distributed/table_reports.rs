//! Finds what the live servers report of a table.

use cluster_routing::observed::{Observed, TableReport};
use cluster_types::{NodeId, TableIncarnation};
use std::cell::OnceCell;
use std::collections::HashMap;

/// For more tables, one pass over all reports costs less than a search of the servers for each.
const SEARCHED_TABLES_MAX: usize = 64;

type Reports<'a> = Vec<(NodeId, &'a TableReport)>;

pub(super) struct TableReports<'a> {
    observed: &'a Observed,
    by_table: Option<OnceCell<HashMap<TableIncarnation, Reports<'a>>>>,
}

impl<'a> TableReports<'a> {
    /// For lookups of at most so many tables.
    pub fn new(observed: &'a Observed, tables: usize) -> TableReports<'a> {
        TableReports { observed, by_table: (tables > SEARCHED_TABLES_MAX).then(OnceCell::new) }
    }

    pub fn of(&self, table: TableIncarnation) -> Reports<'a> {
        let servers = self.observed.servers.iter();
        match &self.by_table {
            Some(index) => index.get_or_init(|| self.index()).get(&table).cloned().unwrap_or_default(),
            None => servers.filter_map(|(node, report)| Some((*node, report.tables.get(&table)?))).collect(),
        }
    }

    fn index(&self) -> HashMap<TableIncarnation, Reports<'a>> {
        let mut by_table = HashMap::<_, Reports<'a>>::new();
        for (node, server) in &self.observed.servers {
            for (table, report) in &server.tables {
                by_table.entry(*table).or_default().push((*node, report));
            }
        }
        by_table
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster_routing::observed::ServerReport;
    use std::sync::Arc;

    #[test]
    fn a_search_and_the_index_find_the_live_servers_of_a_table() {
        let report = |tables: &[u64]| {
            let tables = tables.iter().map(|id| (TableIncarnation(*id), TableReport::default())).collect();
            Arc::new(ServerReport { tables, ..ServerReport::default() })
        };
        let servers = [(NodeId(1), report(&[1, 2])), (NodeId(2), report(&[2]))].into();
        let observed = Observed { servers, silent: [(NodeId(3), report(&[1, 3]))].into() };
        for tables in [1, SEARCHED_TABLES_MAX + 1] {
            let reports = TableReports::new(&observed, tables);
            let nodes = |id| Vec::from_iter(reports.of(TableIncarnation(id)).into_iter().map(|(node, _)| node.0));
            assert_eq!([1, 2, 3].map(nodes), [vec![1], vec![1, 2], vec![]]);
        }
    }
}
