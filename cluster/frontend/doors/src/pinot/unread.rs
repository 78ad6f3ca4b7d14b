//! Counts a scan's blocks as memory until they are sent. Trino abandons scans without cancelling them, and then only
//! closing the connection frees their last blocks.

use crate::grpc_connections::Peer;
use bytes::Bytes;
use cluster_base::net::stall_deadline;
use cluster_broker::Broker;
use http_body_util::BodyExt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tonic::body::Body;

/// Each block holds a receiver.
#[derive(Clone)]
pub(super) struct UnreadBlocks(watch::Sender<()>);

struct Block {
    bytes: Bytes,
    _memory: Box<dyn Send>,
    _receiver: watch::Receiver<()>,
}

impl AsRef<[u8]> for Block {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl UnreadBlocks {
    pub fn new() -> UnreadBlocks {
        UnreadBlocks(watch::Sender::new(()))
    }

    pub fn track(&self, bytes: Bytes) -> Bytes {
        Bytes::from_owner(Block { _memory: Broker::count_unsent(bytes.len()), _receiver: self.0.subscribe(), bytes })
    }

    /// The codec copies each block into a frame, which HTTP/2 keeps until the client has room for it.
    pub fn track_frames(self, body: Body) -> Body {
        let between_blocks = self.0.subscribe();
        Body::new(body.map_frame(move |frame| {
            let _held = &between_blocks;
            frame.map_data(|bytes| self.track(bytes))
        }))
    }

    /// After the scan has ended, closes its connection if other results need the memory.
    pub async fn free_under_pressure(self, peer: Arc<Peer>) {
        loop {
            let unread = self.0.receiver_count();
            tokio::select! {
                () = self.0.closed() => return,
                _ = stall_deadline(Duration::MAX) => {}
            }
            // A client that still reads is only slow.
            if self.0.receiver_count() >= unread {
                return peer.close();
            }
        }
    }
}
