//! The fields of Pods and StatefulSets that the operator reads.

use crate::cli::cluster::items;
use cluster_types::{NodeRole, Roles};
use serde_json::Value;

/// On the StatefulSets and pods of a release's nodes, but not on the operator's pods.
pub(super) const RELEASE_LABEL: &str = "gamay/release";
pub(super) const SET_LABEL: &str = "gamay/set";
pub(super) const SKIP_GATE_LABEL: &str = "gamay/skip-gate";
pub(super) const REVISION_LABEL: &str = "controller-revision-hash";
const CONTAINER: &str = "gamay";

pub(super) fn string(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(super) struct Pod(pub Value);

impl Pod {
    pub fn name(&self) -> &str {
        string(&self.0["metadata"]["name"])
    }

    pub fn uid(&self) -> &str {
        string(&self.0["metadata"]["uid"])
    }

    pub fn label(&self, name: &str) -> &str {
        string(&self.0["metadata"]["labels"][name])
    }

    /// The name of its Kubernetes node.
    pub fn host(&self) -> &str {
        string(&self.0["spec"]["nodeName"])
    }

    pub fn address(&self) -> &str {
        string(&self.0["status"]["podIP"])
    }

    pub fn roles(&self) -> Roles {
        let all = [NodeRole::Controller, NodeRole::Broker, NodeRole::Server, NodeRole::Minion];
        all.into_iter().filter(|role| self.label(&format!("gamay/{role}")) == "true").fold(Roles::NONE, Roles::with)
    }

    pub fn is_terminating(&self) -> bool {
        self.0["metadata"]["deletionTimestamp"].is_string()
    }

    pub fn is_running(&self) -> bool {
        self.container().is_some_and(|container| container["state"]["running"].is_object())
    }

    /// Whether it has passed its startup probe, so its ports are open.
    pub fn has_started(&self) -> bool {
        self.container().is_some_and(|container| container["started"] == true)
    }

    pub fn is_ready(&self) -> bool {
        self.has_condition("Ready") && !self.is_terminating()
    }

    pub fn has_condition(&self, name: &str) -> bool {
        items(&self.0["status"]["conditions"]).any(|found| found["type"] == name && found["status"] == "True")
    }

    fn container(&self) -> Option<&Value> {
        items(&self.0["status"]["containerStatuses"]).find(|container| container["name"] == CONTAINER)
    }
}

pub(super) struct StatefulSet(pub Value);

impl StatefulSet {
    pub fn name(&self) -> &str {
        string(&self.0["metadata"]["name"])
    }

    fn replicas(&self) -> u64 {
        self.0["spec"]["replicas"].as_u64().unwrap_or(1)
    }

    /// Whether it would create the pod again after a deletion.
    pub fn recreates(&self, pod: &str) -> bool {
        let Some((set, ordinal)) = pod.rsplit_once('-') else { return false };
        set == self.name()
            && self.0["metadata"]["deletionTimestamp"].is_null()
            && ordinal.parse::<u64>().is_ok_and(|ordinal| ordinal < self.replicas())
    }

    pub fn update_revision(&self) -> &str {
        string(&self.0["status"]["updateRevision"])
    }

    pub fn is_updating(&self) -> bool {
        self.0["status"]["updatedReplicas"].as_u64().unwrap_or(0) < self.replicas()
    }

    /// The controller deletes the first pod of an update before it records the new revision.
    pub fn may_be_updating(&self, pod: &Pod) -> bool {
        self.0["status"]["observedGeneration"] != self.0["metadata"]["generation"]
            || pod.label(REVISION_LABEL) != self.update_revision()
    }
}
