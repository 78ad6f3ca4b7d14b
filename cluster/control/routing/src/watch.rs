//! The receiving end of a server's report stream, which fails when the server goes silent.

use crate::frames::Subscription;
use bytes::Bytes;
use cluster_base::rpc::{self, Frames, Link, Method, RpcError};
use cluster_types::{NodeId, NodeRole, Plane, Roles};
use futures_util::stream::{self, StreamExt};
use std::time::Duration;
use tokio::sync::watch;

pub(crate) static WATCH: Method = Method {
    name: "server.watch",
    plane: Plane::Control,
    callers: Roles::BROKER.with(NodeRole::Controller).with(NodeRole::Minion),
};

/// After this long without a frame a server counts as silent.
const SILENCE: Duration = Duration::from_millis(800);

pub(crate) struct Watch<'a> {
    link: &'a dyn Link,
    server: NodeId,
    reports: Frames,
    /// If set, heartbeats are a second stream, which is open only while this is true.
    busy: Option<watch::Receiver<bool>>,
    heartbeats: Frames,
    has_heartbeats: bool,
    has_report: bool,
}

impl<'a> Watch<'a> {
    pub fn open(link: &'a dyn Link, server: NodeId, mut busy: Option<watch::Receiver<bool>>) -> Watch<'a> {
        busy.iter_mut().for_each(watch::Receiver::mark_changed);
        let subscription = Subscription { deltas: true, only_reports: busy.is_some(), only_heartbeats: false };
        let (reports, heartbeats) =
            (link.call(server, &WATCH, rpc::to_json(&subscription), None), stream::pending().boxed());
        Watch { link, server, reports, has_heartbeats: busy.is_none(), busy, heartbeats, has_report: false }
    }

    /// The next report, or an empty frame for a heartbeat. The first is a report.
    pub async fn next(&mut self) -> Result<Bytes, RpcError> {
        loop {
            // The first frame may need a handshake.
            let patience = if self.has_report { SILENCE } else { SILENCE * 4 };
            let busy = async {
                let busy = self.busy.as_mut()?;
                busy.changed().await.ok()?;
                Some(*busy.borrow_and_update())
            };
            let frame = tokio::select! {
                biased;
                frame = self.reports.next() => frame,
                frame = self.heartbeats.next(), if self.has_report => frame,
                Some(is_busy) = busy => {
                    self.set_heartbeats(is_busy);
                    continue;
                }
                () = tokio::time::sleep(patience), if self.has_heartbeats => return Err(RpcError::Timeout),
            };
            self.has_report = true;
            return frame.unwrap_or_else(|| Err(RpcError::Unreachable("the server stopped".to_owned())));
        }
    }

    fn set_heartbeats(&mut self, are_wanted: bool) {
        let request = rpc::to_json(&Subscription { only_heartbeats: true, ..Subscription::default() });
        self.has_heartbeats = are_wanted;
        self.heartbeats =
            if are_wanted { self.link.call(self.server, &WATCH, request, None) } else { stream::pending().boxed() };
    }
}
