//! Finds the table of an open push, which another controller may hold.

use super::caller::Port;
use crate::one_node::Controller;
use cluster_base::rpc::{Method, RpcError};
use cluster_catalog::PushMode;
use cluster_types::{NodeRole, Plane, Roles};
use futures_util::FutureExt;
use futures_util::future::select_ok;
use std::time::Duration;

static TARGET: Method = Method { name: "push.target", plane: Plane::Control, callers: Roles::CONTROLLER };
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

type Target = (String, PushMode);

pub(super) fn serve(port: &Port) {
    let controller = port.app.controller.clone();
    let find = move |_, id: String| std::future::ready(local(&controller, &id).ok_or(RpcError::Failed(id)));
    port.link.serve_json(&TARGET, find);
}

pub(super) async fn target(port: &Port, id: String) -> Option<Target> {
    if let Some(target) = local(&port.app.controller, &id) {
        return Some(target);
    }
    let state = port.app.controller.state();
    let call = |node| port.link.call_json::<_, Target>(node, &TARGET, &id, LOOKUP_TIMEOUT).boxed();
    let calls: Vec<_> = state.topology().nodes_with(NodeRole::Controller).map(|node| call(node.id)).collect();
    if calls.is_empty() { None } else { Some(select_ok(calls).await.ok()?.0) }
}

fn local(controller: &Controller, id: &str) -> Option<Target> {
    let upload = controller.uploads().get(id).ok()?;
    Some((controller.state().table(upload.table)?.name.clone(), upload.mode))
}
