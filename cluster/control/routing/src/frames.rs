//! The frames of a report stream: a whole report, then only the tables that changed.

use crate::observed::ServerReport;
use cluster_base::rpc::{self, RpcError};
use cluster_catalog::LogPosition;
use cluster_types::TableIncarnation;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Older versions send an empty request, and older servers do not read it.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Subscription {
    pub deltas: bool,
    /// No heartbeats: an idle broker leaves failure detection to the connection.
    pub only_reports: bool,
    pub only_heartbeats: bool,
}

#[derive(Serialize)]
pub(crate) struct Frame {
    #[serde(flatten)]
    report: ServerReport,
    #[serde(flatten)]
    header: Header,
}

#[derive(Serialize, Deserialize)]
struct Header {
    /// Identifies the catalog, and with it the digest of each segment, that the server checked its files against.
    position: Option<LogPosition>,
    /// Present in a delta, which keeps the previous frame's other tables.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    removed: Option<Vec<TableIncarnation>>,
}

/// The sending end of one stream.
pub(crate) struct Encoder {
    deltas: bool,
    sent: Option<Arc<ServerReport>>,
}

impl Encoder {
    pub fn new(subscription: &Subscription) -> Encoder {
        Encoder { deltas: subscription.deltas, sent: None }
    }

    pub fn encode(&mut self, report: &Arc<ServerReport>, position: Option<LogPosition>) -> Frame {
        let Some(sent) = self.sent.replace(report.clone()).filter(|_| self.deltas) else {
            return Frame { report: ServerReport::clone(report), header: Header { position, removed: None } };
        };
        let changed = report.tables.iter().filter(|(id, table)| sent.tables.get(id) != Some(table));
        let tables = changed.map(|(id, table)| (*id, table.clone())).collect();
        let removed = Some(sent.tables.keys().copied().filter(|id| !report.tables.contains_key(id)).collect());
        Frame {
            report: ServerReport { draining: report.draining, disk: report.disk, tables },
            header: Header { position, removed },
        }
    }
}

/// Encodes a whole report, and from then on differences.
pub struct ReportEncoder(Encoder);

impl Default for ReportEncoder {
    fn default() -> ReportEncoder {
        ReportEncoder(Encoder { deltas: true, sent: None })
    }
}

impl ReportEncoder {
    pub fn encode(&mut self, report: &Arc<ServerReport>) -> String {
        serde_json::to_string(&self.0.encode(report, None)).expect("its keys are strings and numbers")
    }
}

/// Reads what a [`ReportEncoder`] wrote after `previous`.
pub fn decode_report(frame: &str, previous: Option<&ServerReport>) -> Result<ServerReport, RpcError> {
    Ok(decode(frame.as_bytes(), previous.unwrap_or(&ServerReport::default()))?.0)
}

/// The report after `frame`, and the end of the server's catalog. `previous` is the stream's report so far.
pub(crate) fn decode(frame: &[u8], previous: &ServerReport) -> Result<(ServerReport, Option<LogPosition>), RpcError> {
    // Twice, because serde cannot read the integer keys of a flattened field.
    let (mut report, header): (ServerReport, Header) = (rpc::from_json(frame)?, rpc::from_json(frame)?);
    if let Some(removed) = header.removed {
        let mut tables = previous.tables.clone();
        for id in &removed {
            tables.remove(id);
        }
        tables.append(&mut report.tables);
        report.tables = tables;
    }
    Ok((report, header.position))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observed::DiskUsage;
    use crate::partitions::Freshness;
    use cluster_types::{Generation, SegmentOrdinal};
    use proptest::prelude::*;

    fn change(report: &mut ServerReport, (kind, table, number): (u8, u64, u32)) {
        let (id, ordinal) = (TableIncarnation(table), SegmentOrdinal(number));
        match kind {
            0 => drop(report.tables.remove(&id)),
            1 => report.draining = !report.draining,
            2 => report.disk = (number > 0).then_some(DiskUsage { used_bytes: number.into(), total_bytes: 9 }),
            3 => report.tables.entry(id).or_default().failed.push((ordinal, Generation(0), "damaged".to_owned())),
            4 => _ = report.tables.entry(id).or_default().partitions.insert(number, Freshness::Lagging),
            5 => report.tables.entry(id).or_default().loaded.remove(ordinal, Generation(0)),
            _ => report.tables.entry(id).or_default().loaded.insert(ordinal, Generation(0)),
        }
    }

    proptest! {
        /// Several changes can pass between two frames.
        #[test]
        fn the_receiver_has_the_senders_report_after_every_frame(
            deltas: bool,
            steps in prop::collection::vec(prop::collection::vec((0..9u8, 0..4u64, 0..4u32), 0..4), 1..30),
        ) {
            let mut encoder = Encoder::new(&Subscription { deltas, ..Subscription::default() });
            let (mut report, mut received) = (ServerReport::default(), ServerReport::default());
            for step in steps {
                for what in step {
                    change(&mut report, what);
                }
                let frame = rpc::to_json(&encoder.encode(&Arc::new(report.clone()), None));
                received = decode(&frame, &received).unwrap().0;
                prop_assert_eq!(&received, &report);
                if !deltas {
                    // As an older version reads it.
                    prop_assert_eq!(&rpc::from_json::<ServerReport>(&frame).unwrap(), &report);
                }
            }
        }
    }

    #[test]
    fn the_size_of_a_delta_does_not_depend_on_the_other_tables() {
        let delta_bytes = |tables| {
            let (mut report, mut encoder) = (ServerReport::default(), ReportEncoder::default().0);
            for table in 0..tables {
                change(&mut report, (6, table, 0));
            }
            encoder.encode(&Arc::new(report.clone()), None);
            change(&mut report, (6, 0, 1));
            rpc::to_json(&encoder.encode(&Arc::new(report), None)).len()
        };
        assert_eq!(delta_bytes(1_000), delta_bytes(1));
    }
}
