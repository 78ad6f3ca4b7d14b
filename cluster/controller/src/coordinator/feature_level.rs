//! Raises the feature level once every node can apply its commands.

use std::time::Duration;

use cluster_base::rpc::Method;
use cluster_catalog::command::Finalize;
use cluster_catalog::state::LEVEL_MAX;
use cluster_catalog::{Body, CatalogClient, Command};
use cluster_types::{Plane, Roles};
use futures_util::future::join_all;

use super::Coordinator;
use crate::Result;

static LEVEL: Method = Method { name: "node.featureLevel", plane: Plane::Control, callers: Roles::CONTROLLER };
const TIMEOUT: Duration = Duration::from_secs(5);

impl Coordinator {
    pub(super) fn serve_feature_level(&self) {
        self.link.serve_json(&LEVEL, |_, (): ()| async { Ok(LEVEL_MAX) });
    }

    /// Instances that are older than this one or do not answer. A node that is down may return with an old binary.
    pub async fn unconfirmed_instances(&self) -> Vec<String> {
        let state = self.state();
        let nodes: Vec<_> = state.topology().nodes().collect();
        let calls: Vec<_> = nodes.iter().map(|node| self.link.call_json(node.id, &LEVEL, &(), TIMEOUT)).collect();
        let levels = join_all(calls).await.into_iter().map(|level| level.unwrap_or(0u32));
        let behind = nodes.iter().zip(levels).filter(|(_, level)| *level < LEVEL_MAX);
        behind.filter_map(|(node, _)| node.roles.iter().next().map(|role| node.instance_name(role))).collect()
    }

    /// Blocks.
    pub fn finalize(&self) -> Result<()> {
        self.catalog.propose(Command::new(self.catalog.operation(), Body::Finalize(Finalize { level: LEVEL_MAX })))?;
        Ok(())
    }
}
