//! What is known of a list of segments whichever of their rows are valid. Snapshots with the same sources share it.

use crate::exec::column::directory::{Blocks, ColumnDirectory};
use crate::exec::query::key_index::{KeyIndexes, KeyView, Run};
use crate::source::SegmentHandle;
use crate::{lock, memory};
use shard_plan::ColumnRef;
use std::sync::{Arc, Mutex, OnceLock};

/// Every method takes the segments of the snapshot.
#[derive(Debug, Default)]
pub(crate) struct Layout {
    blocks: OnceLock<Blocks>,
    names: OnceLock<Option<(String, String)>>,
    directories: Mutex<Vec<Arc<ColumnDirectory>>>,
    key_views: Mutex<Vec<Arc<KeyView>>>,
}

impl Layout {
    pub fn blocks(&self, segments: &[Arc<SegmentHandle>]) -> &Blocks {
        self.blocks.get_or_init(|| {
            let _uncharged = memory::charge(None);
            Blocks::of(segments)
        })
    }

    pub fn name_range(&self, segments: &[Arc<SegmentHandle>]) -> Option<(&str, &str)> {
        let names = || segments.iter().map(|segment| segment.name());
        let range = self.names.get_or_init(|| Some((names().min()?.to_owned(), names().max()?.to_owned())));
        range.as_ref().map(|(first, last)| (first.as_str(), last.as_str()))
    }

    pub fn directory(&self, segments: &[Arc<SegmentHandle>], column: &ColumnRef) -> Arc<ColumnDirectory> {
        let mut directories = lock(&self.directories);
        if let Some(known) = directories.iter().find(|known| known.reads(column)) {
            return known.clone();
        }
        let _uncharged = memory::charge(None);
        let directory = Arc::new(ColumnDirectory::new(Arc::new(column.clone()), self.blocks(segments)));
        directories.push(directory.clone());
        directory
    }

    /// A column's key index, with the runs that it has for the segments. There must be a segment.
    pub fn key_view(
        &self,
        segments: &[Arc<SegmentHandle>],
        column: &ColumnRef,
        indexes: &KeyIndexes,
    ) -> (Arc<KeyView>, Vec<Arc<Run>>) {
        let mut view = lock(&self.key_views).iter().find(|view| view.column.matches(column)).cloned();
        loop {
            if let Some(view) = view
                && let Some(runs) = view.runs()
            {
                return (view, runs);
            }
            let _uncharged = memory::charge(None);
            let new = Arc::new(KeyView::new(indexes.column(segments[0].key().table_incarnation, column), segments));
            let mut views = lock(&self.key_views);
            views.retain(|view| !view.column.matches(column));
            views.push(new.clone());
            view = Some(new);
        }
    }
}
