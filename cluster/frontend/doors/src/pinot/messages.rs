//! The messages of `PinotQueryServer.Submit`.

use bytes::Bytes;
use std::collections::BTreeMap;
use tonic::Status;

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ServerRequest {
    #[prost(btree_map = "string, string", tag = "1")]
    metadata: BTreeMap<String, String>,
    #[prost(string, tag = "2")]
    pub sql: String,
    #[prost(string, repeated, tag = "3")]
    pub segments: Vec<String>,
}

impl ServerRequest {
    pub fn get(&self, key: &str) -> Option<&str> {
        self.metadata.iter().find(|(name, _)| name.eq_ignore_ascii_case(key)).map(|(_, value)| value.as_str())
    }

    pub fn check(&self) -> Result<(), Status> {
        const SEGMENTS_MAX: usize = 20_000;
        let is = |key, value| self.get(key).map(|given| given.eq_ignore_ascii_case(value));
        if is("payloadType", "sql") == Some(false) {
            Err(Status::unimplemented("only SQL is supported; set payloadType=sql"))
        } else if is("enableStreaming", "true") != Some(true) {
            Err(Status::unimplemented("only streamed results are supported; set enableStreaming=true"))
        } else if is("enableTrace", "true") == Some(true) {
            Err(Status::unimplemented("a scan has no trace; set enableTrace=false"))
        } else if self.segments.is_empty() {
            Err(Status::invalid_argument("the request names no segments; get them from /debug/routingTable/TABLE"))
        } else if self.segments.len() > SEGMENTS_MAX {
            Err(Status::invalid_argument(format!("a scan may name {SEGMENTS_MAX} segments; use smaller splits")))
        } else {
            Ok(())
        }
    }
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ServerResponse {
    #[prost(btree_map = "string, string", tag = "1")]
    metadata: BTreeMap<String, String>,
    #[prost(bytes = "bytes", tag = "2")]
    payload: Bytes,
}

impl ServerResponse {
    pub fn data(block: Bytes) -> ServerResponse {
        ServerResponse::new("data", block)
    }

    /// Trino takes it for success without reading it, so an error must be a gRPC status instead.
    pub fn end(block: Vec<u8>) -> ServerResponse {
        ServerResponse::new("metadata", block.into())
    }

    fn new(kind: &str, payload: Bytes) -> ServerResponse {
        ServerResponse { metadata: [("responseType".to_owned(), kind.to_owned())].into(), payload }
    }
}
