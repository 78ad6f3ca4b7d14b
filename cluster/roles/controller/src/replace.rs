//! Replaces segments by files that were built from them. Queries see the inputs or the outputs, never both or neither.

use crate::distribution::Distribution;
use crate::push::{Pushed, SegmentFile};
use crate::tables::REPLACE_WINDOW_MS;
use crate::unfinished::Unfinished;
use crate::{Controller, Error, Result};
use cluster_base::crash_point;
use cluster_catalog::command::INPUTS_MAX;
use cluster_catalog::jobs::Transaction;
use cluster_catalog::replacement::{REWRITE_KEY_SUFFIX, ReplaceSegments};
use cluster_catalog::{Body, PushMode, Segment, Table};
use cluster_types::feature_level;
use segfmt::Identity;
use std::collections::BTreeSet;
use std::sync::Arc;

pub struct Replacement<'a> {
    pub source: &'a Table,
    /// Segments of `source`. If one of them has changed, the replacement is rejected as a conflict.
    pub inputs: &'a [Arc<Segment>],
    pub target: &'a Table,
    /// One with the name of an input becomes its next generation, on the same servers and with the same offsets.
    pub outputs: Vec<SegmentFile>,
    /// Committed together with the swap, such as a job's fence and progress. Outputs that copy rows of the inputs need
    /// `Deletion::ExpectUnchanged` here, or deleted rows would come back.
    pub changes: Transaction,
}

impl Controller {
    /// Reserves the numbers for the footer of a segment that is about to be built.
    pub fn reserve_identity(&self, table: &Table, name: &str) -> Result<Identity> {
        let (ordinal, generation) = self.reserve(table, vec![name.to_owned()])?[0];
        Ok(Identity {
            cluster_id: self.state().cluster().0,
            table_incarnation: table.incarnation.0,
            ordinal: ordinal.0,
            generation: generation.0,
            schema_version: u32::try_from(self.schema(&table.schema)?.version).unwrap_or(u32::MAX),
            index_version: u32::try_from(table.config_version).unwrap_or(u32::MAX),
            ..Identity::default()
        })
    }

    /// Stores the outputs, waits until servers have loaded them, and swaps them in. Blocks.
    pub fn replace_segments(&self, replacement: Replacement<'_>) -> Result<Pushed> {
        // Loads recognise a file that they have seen by these digests.
        let digests: BTreeSet<_> = replacement.inputs.iter().flat_map(|input| &input.inputs).collect();
        let digests = digests.into_iter().take(INPUTS_MAX).cloned().collect();
        self.replace_recording(replacement, digests)
    }

    /// `digests` are those of the files that the rows of the outputs were loaded from.
    pub(crate) fn replace_recording(&self, replacement: Replacement<'_>, digests: Vec<String>) -> Result<Pushed> {
        let cluster = self.replacing_cluster()?;
        check_keyed(&replacement)?;
        let Replacement { source, inputs, target, outputs, mut changes } = replacement;
        let (files, mut rows) = self.prepare_push(target, outputs, digests, REWRITE_KEY_SUFFIX)?;
        // A rewritten segment keeps its own digests, which must outlast the first output.
        if let [first, others @ ..] = &mut rows[..] {
            for row in others {
                let Some(input) = inputs.iter().find(|input| *input.name == *row.name) else { continue };
                row.inputs.extend(first.inputs.extract_if(.., |digest| input.inputs.contains(&*digest)));
            }
        }
        let (table, push) = (target.incarnation, self.next_operation());
        changes.command(Body::ReplaceSegments(ReplaceSegments {
            source: source.incarnation,
            inputs: inputs.iter().map(|input| (input.ordinal, input.generation)).collect(),
            target: table,
            pushes: rows.first().map(|_| push).into_iter().collect(),
            window_ms: REPLACE_WINDOW_MS,
        }));
        let record = Unfinished::write(&self.unfinished, push, self.state().applied_index(), table, &files)?;
        let swap = || {
            if !rows.is_empty() {
                cluster.stage(table, &files, &rows, PushMode::ReplaceByName, push)?;
            }
            crash_point::reached("replace.loaded");
            let state = self.state();
            let lineage = crate::lineage::Lineage::of(&state, source);
            let mut removed = inputs.iter().filter(|input| rows.iter().all(|row| *row.name != *input.name));
            removed.try_for_each(|input| lineage.check_removable(&input.name))?;
            self.propose(Body::Transaction(changes))
        };
        let swapped = swap();
        if swapped.is_ok() || self.take_back(target, &files, push) {
            record.end();
        }
        swapped.map(|_| Pushed {
            segments: rows.len() as u64,
            rows: rows.iter().map(|row| row.rows).sum(),
            bytes: rows.iter().map(|row| row.bytes).sum(),
            replaced: inputs.len() as u64,
        })
    }

    /// A folder for outputs, which is removed when it is dropped or the node starts.
    pub fn scratch_folder(&self, purpose: &str) -> Result<tempfile::TempDir> {
        let name = format!("{purpose}-{}", self.next_operation());
        let created = tempfile::Builder::new().prefix(&name).rand_bytes(0).tempdir_in(self.work());
        created.map_err(Error::io("create a folder in", self.work()))
    }

    /// Fails unless every node understands replacements.
    pub fn check_can_replace(&self) -> Result<()> {
        self.replacing_cluster().map(drop)
    }

    pub(crate) fn replacing_cluster(&self) -> Result<&Distribution> {
        self.state()
            .require_level(feature_level::SEGMENT_REPLACEMENT, "rewriting and replacing segments")
            .map_err(cluster_catalog::Error::from)?;
        self.distribution().ok_or_else(|| Error::Unsupported("an embedded controller cannot replace segments".into()))
    }
}

/// A primary-key index can follow a segment's rows only into its next generation.
fn check_keyed(replacement: &Replacement<'_>) -> Result<()> {
    let Replacement { source, inputs, target, outputs, .. } = replacement;
    let is_input = |name: &str| source.incarnation == target.incarnation && inputs.iter().any(|s| *s.name == *name);
    let mut added = outputs.iter().map(|output| output.name.as_str()).filter(|name| !is_input(name)).peekable();
    if added.peek().is_some() { crate::realtime::rules::check_added(target, added) } else { Ok(()) }
}
