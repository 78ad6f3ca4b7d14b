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
static VERSION: Method = Method { name: "node.version", plane: Plane::Control, callers: Roles::CONTROLLER };
const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, serde::Serialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeVersion {
    pub instance: String,
    /// Nodes report it from level 3 on.
    version: Option<String>,
    /// `None` if the node does not answer.
    supported_level: Option<u32>,
}

impl NodeVersion {
    /// A node that is down may return with an old binary.
    pub fn is_upgraded(&self) -> bool {
        self.supported_level >= Some(LEVEL_MAX)
    }
}

impl Coordinator {
    pub(super) fn serve_feature_level(&self) {
        self.link.serve_json(&LEVEL, |_, (): ()| async { Ok(LEVEL_MAX) });
        self.link.serve_json(&VERSION, |_, (): ()| async { Ok(env!("CARGO_PKG_VERSION")) });
    }

    pub async fn versions(&self) -> Vec<NodeVersion> {
        let nodes: Vec<_> = self.state().topology().nodes().map(|node| (node.id, node.name())).collect();
        let ask = |(id, instance)| async move {
            let (version, level) = tokio::join!(
                self.link.call_json(id, &VERSION, &(), TIMEOUT),
                self.link.call_json(id, &LEVEL, &(), TIMEOUT)
            );
            NodeVersion { instance, version: version.ok(), supported_level: level.ok() }
        };
        join_all(nodes.into_iter().map(ask)).await
    }

    /// Blocks.
    pub fn finalize(&self) -> Result<()> {
        self.catalog.propose(Command::new(self.catalog.operation(), Body::Finalize(Finalize { level: LEVEL_MAX })))?;
        Ok(())
    }
}
