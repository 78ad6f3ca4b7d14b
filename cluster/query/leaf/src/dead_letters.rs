//! Stream messages that could not become rows, as servers store and serve them.

use cluster_base::rpc::Method;
use cluster_types::{Plane, Roles, TableIncarnation};
use serde::{Deserialize, Serialize};

/// Takes a table incarnation and a partition. Each response frame is a file of [`DeadLetter`]s, one JSON object per line.
pub static READ: Method = Method { name: "server.dead_letters", plane: Plane::Query, callers: Roles::ALL };

/// Takes nothing, and returns a [`RejectionWarning`] for each partition with a high share of dead letters.
pub static REJECTION_WARNINGS: Method =
    Method { name: "server.rejection_warnings", plane: Plane::Control, callers: Roles::BROKER };

/// The table, the partition and a message for the operator.
pub type RejectionWarning = (TableIncarnation, u32, String);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DeadLetter {
    pub topic_id: String,
    pub offset: u64,
    pub time_ms: i64,
    pub reason: String,
    /// May be only the beginning of the message.
    pub payload_hex: String,
}

impl DeadLetter {
    /// Equal for the records that several replicas made of one message.
    pub fn id(&self) -> (String, u64) {
        (self.topic_id.clone(), self.offset)
    }

    /// Skips a line that a crash cut short. The message is consumed and recorded again in that case.
    pub fn parse_lines(file: &[u8]) -> impl Iterator<Item = DeadLetter> {
        file.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice(line).ok())
    }
}
