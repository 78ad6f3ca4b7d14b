//! What minion tasks need from the server in their process.

use cluster_catalog::State;
use cluster_minion::LocalServer;
use cluster_server::realtime::Consumers;
use cluster_server::replica::Replicas;
use cluster_stream::LogHost;
use cluster_types::TableIncarnation;
use std::sync::Arc;

pub(super) struct ServerParts {
    pub replicas: Arc<Replicas>,
    pub consumers: Arc<Consumers>,
    pub logs: Arc<LogHost>,
}

impl LocalServer for ServerParts {
    fn throttled(&self, build: &mut (dyn FnMut() + Send)) {
        self.replicas.throttles().run_build(build);
    }

    fn erase(&self, state: &State, table: TableIncarnation) -> std::io::Result<Option<u64>> {
        self.consumers.erase(state, table)?;
        self.replicas.close_erased(state, table)?;
        self.logs.oldest_stored(table)
    }
}
