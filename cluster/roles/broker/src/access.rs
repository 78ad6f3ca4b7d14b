//! Per-table read permissions.

use crate::view::View;
use crate::{Broker, LeafService};
use cluster_auth::Principal;
use cluster_sql::{Plan, TableCatalog};
use cluster_types::BrokerResponse;
use shard::Shards;
use std::sync::Arc;

/// Whether the table with this raw name may be read.
pub type TableFilter = Arc<dyn Fn(&str) -> bool + Send + Sync>;

struct Restricted {
    inner: Arc<dyn LeafService>,
    filter: TableFilter,
    user: Option<Principal>,
}

impl LeafService for Restricted {
    fn view(&self) -> Arc<View> {
        let view = self.inner.view().restricted(self.filter.clone(), self.user.as_ref().map(Principal::account_id));
        Arc::new(view.with_row_filters(self.user.as_ref()))
    }

    fn shards(&self) -> &Shards {
        self.inner.shards()
    }
}

/// Whether a row filter applies to any table of the plan.
pub(crate) fn is_filtered(view: &View, plan: &Plan) -> bool {
    view.has_row_filters() && plan.tables.iter().any(|table| !view.row_filters(&table.name).is_empty())
}

/// Removes the statistics that count hidden rows or tell where they are.
pub(crate) fn hide_statistics(response: &mut BrokerResponse) {
    let BrokerResponse { exceptions, tables_queried, .. } = response;
    *response = BrokerResponse {
        exceptions: std::mem::take(exceptions),
        tables_queried: std::mem::take(tables_queried),
        partial_result: response.partial_result,
        rls_filters_applied: true,
        // Trino fails a result that no server has given.
        num_servers_queried: 1,
        num_servers_responded: 1,
        num_rows_result_set: response.num_rows_result_set,
        num_docs_scanned: response.num_docs_scanned,
        num_groups_limit_reached: response.num_groups_limit_reached,
        offline_thread_cpu_time_ns: response.offline_thread_cpu_time_ns,
        realtime_thread_cpu_time_ns: response.realtime_thread_cpu_time_ns,
        min_consuming_freshness_time_ms: response.min_consuming_freshness_time_ms,
        ..BrokerResponse::default()
    };
}

impl Broker {
    /// A handle on the same broker that denies other tables and hides them, and all running queries, from system tables.
    pub fn restricted(&self, filter: TableFilter) -> Arc<Broker> {
        let server = Arc::new(Restricted { inner: self.server.clone(), filter, user: None });
        Arc::new(Broker { server, ..self.clone() })
    }

    /// A handle whose queries are this user's, with the user's permissions and limits.
    pub fn for_user(&self, user: &Principal) -> Arc<Broker> {
        let inner = self.server.clone();
        let server = match user.readable_tables() {
            Some(filter) => Arc::new(Restricted { inner, filter, user: Some(user.clone()) }),
            None => inner,
        };
        Arc::new(Broker { server, caller: Some(self.users.caller(user)), ..self.clone() })
    }
}
