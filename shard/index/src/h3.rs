//! The geospatial index: a packed R-tree of the column's points, in the order of their H3 cells.
//!
//! Bounding boxes of the actual points make pruning exact at poles, pentagons and the antimeridian. The leaves hold
//! coordinates, so a lookup does not read the column. Values other than points are left to the scan.

use crate::matches::{RowCollector, all};
use crate::{Matches, PartBuilder, read_section, write_section};
use arrow_array::ArrayRef;
use roaring::RoaringBitmap;
use shard_plan::eval::value::Binaries;
use shard_plan::geometry::{Shape, h3_cell};
use shard_plan::search::spatial::{BoundingBox, SpatialQuery};
use shard_plan::{Datum, Result, limits};

const FANOUT: usize = 32;

struct Entry {
    cell: u64,
    point: [f64; 2],
    row: u32,
}

pub(crate) struct Builder {
    resolution: u8,
    /// As the first point is.
    geography: Option<bool>,
    entries: Vec<Entry>,
    unindexed: Vec<u32>,
}

impl Builder {
    pub fn new(resolution: u8) -> Builder {
        Builder { resolution, geography: None, entries: Vec::new(), unindexed: Vec::new() }
    }

    fn entry(&mut self, value: &[u8], row: u32) -> Option<Entry> {
        let shape = Shape::decode(value).ok()?;
        let (x, y) = shape.as_point().filter(|_| *self.geography.get_or_insert(shape.geography) == shape.geography)?;
        Some(Entry { cell: h3_cell(x, y, self.resolution.into()).ok()?, point: [x, y], row })
    }
}

impl PartBuilder for Builder {
    fn add(&mut self, first_row: u32, values: &ArrayRef) -> Result<()> {
        for (value, row) in Binaries::of(&Datum::Array(values.clone()))?.array().iter().zip(first_row..) {
            match value.and_then(|value| self.entry(value, row)) {
                Some(entry) => self.entries.push(entry),
                None => self.unindexed.push(row),
            }
        }
        Ok(())
    }

    fn memory(&self) -> usize {
        4 * (size_of_val(self.entries.as_slice()) + size_of_val(self.unindexed.as_slice()))
    }

    fn finish(mut self: Box<Self>) -> Result<Vec<u8>> {
        self.entries.sort_unstable_by(|a, b| a.cell.cmp(&b.cell).then(a.point[1].total_cmp(&b.point[1])));
        let (points, rows): (Vec<_>, Vec<_>) = self.entries.into_iter().map(|entry| (entry.point, entry.row)).unzip();
        let mut out = Vec::new();
        write_section(&mut out, &[u8::from(self.geography == Some(true))]);
        write_section(&mut out, &self.unindexed);
        write_section(&mut out, &rows);
        write_section(&mut out, &points);
        let mut level: Vec<_> =
            points.chunks(FANOUT).map(|leaf| enclose(leaf.iter().map(|&[x, y]| [x, y, x, y]))).collect();
        // The root is implicit.
        while level.len() > 1 {
            write_section(&mut out, &level);
            level = level.chunks(FANOUT).map(|children| enclose(children.iter().copied())).collect();
        }
        Ok(out)
    }
}

fn enclose(boxes: impl Iterator<Item = BoundingBox>) -> BoundingBox {
    boxes.reduce(|a, b| [a[0].min(b[0]), a[1].min(b[1]), a[2].max(b[2]), a[3].max(b[3])]).unwrap_or_default()
}

pub(crate) fn search(mut part: &[u8], row_count: u32, query: &SpatialQuery) -> Result<Matches> {
    if read_section::<u8>(&mut part)? != [u8::from(query.is_geography())] {
        return Ok(Matches::at_most(all(row_count)));
    }
    let unindexed: RoaringBitmap = read_section::<u32>(&mut part)?.iter().collect();
    let (rows, points) = (read_section::<u32>(&mut part)?, read_section::<[f64; 2]>(&mut part)?);
    let mut levels = Vec::new();
    while !part.is_empty() {
        levels.push(read_section::<BoundingBox>(&mut part)?);
    }
    let children =
        |nodes: Vec<usize>, len: usize| nodes.into_iter().flat_map(move |at| at * FANOUT..len.min((at + 1) * FANOUT));
    let leaves = levels.iter().rfold(vec![0], |nodes, level| {
        children(nodes, level.len()).filter(|child| query.is_near(&level[*child])).collect()
    });
    let (far_result, mut exceptions) = (query.matches_far_points(), RowCollector::default());
    for at in children(leaves, points.len()) {
        limits::tick(size_of::<[f64; 2]>())?;
        let [x, y] = points[at];
        if query.is_near(&[x, y, x, y]) && query.matches(x, y)? != far_result {
            exceptions.add(&[rows[at]]);
        }
    }
    let certain = exceptions.finish();
    let exceptions = Matches { possible: unindexed | &certain, certain };
    Ok(if far_result { exceptions.complement(row_count) } else { exceptions })
}
