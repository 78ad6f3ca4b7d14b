//! Per-table read permissions.

use crate::view::View;
use crate::{Broker, LeafService};
use shard::Shards;
use std::sync::Arc;

/// Whether the table with this raw name may be read.
pub type TableFilter = Arc<dyn Fn(&str) -> bool + Send + Sync>;

struct Restricted {
    inner: Arc<dyn LeafService>,
    filter: TableFilter,
}

impl LeafService for Restricted {
    fn view(&self) -> Arc<View> {
        Arc::new(self.inner.view().restricted(self.filter.clone()))
    }

    fn shards(&self) -> &Shards {
        self.inner.shards()
    }
}

impl Broker {
    /// A handle on the same broker that denies other tables and hides them, and all running queries, from system tables.
    pub fn restricted(&self, filter: TableFilter) -> Arc<Broker> {
        Arc::new(Broker { server: Arc::new(Restricted { inner: self.server.clone(), filter }), ..self.clone() })
    }
}
