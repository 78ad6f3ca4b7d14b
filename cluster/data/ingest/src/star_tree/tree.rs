//! The tree over the records, and the records that it adds: those of a node, aggregated over all ids of a dimension.

use std::io::Write;
use std::ops::Range;

use segfmt::index::{Node, star_tree::STAR};
use segfmt::{Codec, ColumnInput, ColumnSpec, DataType, EncodingHint, SegmentWriter, Values};

use super::Failure;

/// Records that are made of earlier ones.
pub(super) struct Level {
    pub(super) records: Range<u32>,
    /// The earlier records: those of the level before, or all.
    pub(super) made_of: Range<u32>,
    pub(super) sources: Vec<u32>,
    /// Of each source, the record that it goes into, counted from the level's first.
    pub(super) targets: Vec<u32>,
}

pub(super) struct Tree {
    /// Ids of each record, one after the other.
    ids: Vec<u32>,
    /// The id of each dimension that stands for all.
    stars: Vec<u32>,
    no_star: Vec<bool>,
    pub(super) nodes: Vec<Node>,
    /// The rows' own records, then those with one star more each, each made of the level before it; last the totals of
    /// nodes, made of all.
    pub(super) levels: Vec<Level>,
}

impl Tree {
    /// `ids` are the records that the rows make, in order.
    pub(super) fn grow(
        ids: Vec<u32>,
        stars: Vec<u32>,
        no_star: Vec<bool>,
        max_leaf_records: u32,
    ) -> Result<Tree, Failure> {
        let mut tree = Tree { ids, stars, no_star, nodes: Vec::new(), levels: Vec::new() };
        let all = 0..tree.len();
        let level = tree.next_level(0..0);
        tree.levels.push(Level { records: all.clone(), ..level });
        tree.nodes.push(node(STAR, all));
        let mut depths = vec![0usize];
        let mut open = vec![0usize];
        while !open.is_empty() {
            let before = tree.levels.last().map_or(0..0, |level| level.records.clone());
            let mut level = tree.next_level(before);
            let mut starred = Vec::new();
            while let Some(at) = open.pop() {
                let (records, depth) = (tree.nodes[at].records.clone(), depths[at]);
                if depth == tree.stars.len() || records.len() as u64 <= u64::from(max_leaf_records) {
                    continue;
                }
                let first = tree.nodes.len();
                let apart = tree.split(&records, depth);
                open.extend(first..first + apart.len());
                tree.nodes.extend(apart);
                if !tree.no_star[depth]
                    && tree.nodes.len() - first > 1
                    && let Some(records) = tree.star(&records, depth, &mut level)?
                {
                    starred.push(tree.nodes.len());
                    tree.nodes.push(node(STAR, records));
                }
                depths.resize(tree.nodes.len(), depth + 1);
                tree.nodes[at].children = first as u32..tree.nodes.len() as u32;
            }
            if !level.records.is_empty() {
                tree.levels.push(level);
            }
            open = starred;
        }
        tree.totals(&depths)?;
        tree.order_nodes();
        Ok(tree)
    }

    /// Number of records.
    pub(super) fn len(&self) -> u32 {
        (self.ids.len() / self.stars.len()) as u32
    }

    fn record(&self, record: u32) -> &[u32] {
        &self.ids[record as usize * self.stars.len()..][..self.stars.len()]
    }

    fn next_level(&self, made_of: Range<u32>) -> Level {
        Level { records: self.len()..self.len(), made_of, sources: Vec::new(), targets: Vec::new() }
    }

    /// Adds a record to a level.
    fn add(&mut self, ids: Vec<u32>, level: &mut Level) -> Result<(), Failure> {
        if self.len() >= u32::MAX - 1 {
            return Err(Failure::Config("more than 2^32 records; take dimensions away".to_owned()));
        }
        self.ids.extend(ids);
        level.records.end += 1;
        Ok(())
    }

    /// Records by their id of one dimension.
    fn split(&self, records: &Range<u32>, depth: usize) -> Vec<Node> {
        let mut children: Vec<Node> = Vec::new();
        for record in records.clone() {
            let id = self.record(record)[depth];
            match children.last_mut().filter(|child| child.id == id) {
                Some(child) => child.records.end += 1,
                None => children.push(node(id, record..record + 1)),
            }
        }
        children
    }

    /// The records without one dimension. `None` when that leaves more than half of them: a query then goes through all ids
    /// of the dimension, which costs little (the zones of nodes rule most out), while such copies, made at each dimension,
    /// would outgrow the segment. Cities of a region are an example: all regions have as many cities as each has.
    fn star(&mut self, records: &Range<u32>, depth: usize, level: &mut Level) -> Result<Option<Range<u32>>, Failure> {
        let rest = |record: u32| &self.record(record)[depth + 1..];
        let mut order: Vec<u32> = records.clone().collect();
        order.sort_by(|a, b| rest(*a).cmp(rest(*b)));
        let is_first = |i: usize| i == 0 || rest(order[i - 1]) != rest(order[i]);
        let made = (0..order.len()).filter(|i| is_first(*i)).collect::<Vec<_>>();
        if made.len() * 2 > order.len() {
            return Ok(None);
        }
        let first = self.len();
        let mut next = made.iter().copied().peekable();
        for (i, source) in order.iter().enumerate() {
            if next.next_if_eq(&i).is_some() {
                let mut ids = self.record(*source).to_vec();
                ids[depth] = self.stars[depth];
                self.add(ids, level)?;
            }
            level.sources.push(*source);
            level.targets.push(level.records.end - level.records.start - 1);
        }
        Ok(Some(first..self.len()))
    }

    /// One record for each node, and what its records have at least and at most.
    fn totals(&mut self, depths: &[usize]) -> Result<(), Failure> {
        let mut level = self.next_level(0..self.len());
        // Children come after their parents.
        for at in (0..self.nodes.len()).rev() {
            let node = &self.nodes[at];
            let records = node.records.clone();
            let mut zones = vec![(u32::MAX, 0); self.stars.len()];
            for record in records.clone() {
                for (zone, id) in zones.iter_mut().zip(self.record(record)) {
                    *zone = (zone.0.min(*id), zone.1.max(*id));
                }
            }
            let star = node.children.clone().last().map(|c| &self.nodes[c as usize]).filter(|c| c.id == STAR);
            let total = match star {
                _ if records.len() == 1 => records.start,
                Some(star) => star.total,
                None => {
                    let mut ids = self.record(records.start).to_vec();
                    ids[depths[at]..].copy_from_slice(&self.stars[depths[at]..]);
                    level.targets.resize(level.targets.len() + records.len(), level.records.end - level.records.start);
                    level.sources.extend(records);
                    self.add(ids, &mut level)?;
                    self.len() - 1
                }
            };
            (self.nodes[at].zones, self.nodes[at].total) = (zones, total);
        }
        if !level.records.is_empty() {
            self.levels.push(level);
        }
        Ok(())
    }

    /// Puts nodes into the order of the file: breadth first.
    fn order_nodes(&mut self) {
        let mut order = vec![0u32];
        let mut at = 0;
        while let Some(node) = order.get(at).map(|old| &mut self.nodes[*old as usize]) {
            if !node.children.is_empty() {
                let old = std::mem::replace(&mut node.children, order.len() as u32..0);
                node.children.end = node.children.start + old.len() as u32;
                order.extend(old);
            }
            at += 1;
        }
        self.nodes = order.iter().map(|old| self.nodes[*old as usize].clone()).collect();
    }

    /// Writes the columns of ids.
    pub(super) fn write_ids<W: Write>(&self, writer: &mut SegmentWriter<W>, names: &[String]) -> Result<(), Failure> {
        for (d, name) in names.iter().enumerate() {
            let ids: Vec<i32> = self.ids.chunks_exact(names.len()).map(|ids| ids[d] as i32).collect();
            let encoding = EncodingHint::Raw { codec: Codec::PassThrough };
            let spec = ColumnSpec { encoding, ..ColumnSpec::new(name, DataType::Int) };
            writer.write_column(&spec, ColumnInput { values: Values::I32(&ids), nulls: None, lists: None })?;
        }
        Ok(())
    }
}

fn node(id: u32, records: Range<u32>) -> Node {
    Node { id, children: 0..0, records, total: 0, zones: Vec::new() }
}
