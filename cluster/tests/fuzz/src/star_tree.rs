//! The nodes and the footer of a star-tree, with valid checksums. Its records are a segment, which `segfmt/fuzz` covers.

use cluster_ingest::Format;
use crc32c::crc32c;
use segfmt::Segment;
use segfmt::index::{StarTree, Want};
use serde_json::json;

use crate::files::{config, load};
use crate::runner::fuzz;

const FOOTER_BYTES: usize = 64;

fn segment() -> Vec<u8> {
    let file = tempfile::NamedTempFile::new().unwrap();
    let rows: Vec<_> = (0..30).map(|i| format!("a{},b{},c{},{i}", i % 2, i % 3, i % 4)).collect();
    std::fs::write(&file, format!("a,b,c,m\n{}", rows.join("\n"))).unwrap();
    let mut config = config();
    let trees =
        json!([{"dimensionsSplitOrder": ["a", "b", "c"], "functionColumnPairs": ["SUM__m"], "maxLeafRecords": 2}]);
    config.table_index_config.star_tree_index_configs = serde_json::from_value(trees).unwrap();
    load(file.path(), Format::CSV, config, false).unwrap().1.remove(0)
}

fn word(bytes: &[u8], at: usize) -> usize {
    u32::from_le_bytes(bytes[at..at + 4].try_into().unwrap()) as usize
}

#[test]
fn star_tree() {
    let mut file = segment();
    let segment = Segment::open(&file, file.len() as u64).unwrap();
    let region = &segment.star_trees()[0];
    let end = (region.offset + region.len) as usize;
    let start = region.offset as usize + word(&file, end - FOOTER_BYTES);
    let original = file[start..end].to_vec();
    fuzz("star_tree", vec![original.clone()], &[], |input, _| {
        let page = &mut file[start..end];
        page.copy_from_slice(&original);
        let length = input.len().min(page.len());
        page[..length].copy_from_slice(&input[..length]);
        let (nodes, footer) = page.split_at_mut(original.len() - FOOTER_BYTES);
        if input.len() != original.len() {
            footer.copy_from_slice(&original[nodes.len()..]);
        }
        let used = word(footer, 8).saturating_mul(24 + 8 * word(footer, 16)).min(nodes.len());
        footer[12..16].copy_from_slice(&crc32c(&nodes[..used]).to_le_bytes());
        let checksum = crc32c(&footer[..60]);
        footer[60..].copy_from_slice(&checksum.to_le_bytes());

        let read_at = |offset, len| segfmt::fuzzing::read(&file, offset, len as u64).map(|bytes| bytes.to_vec());
        let tree = StarTree::open(region, read_at)?;
        tree.check_segment(&segment)?;
        let wants = [Want::Nothing, Want::Each, Want::Ids { lo: 1, hi: 2, test: &|_| true }];
        let picked: Vec<_> = (0..27).flat_map(|i| tree.select(&[i % 3, i / 3 % 3, i / 9].map(|w| wants[w]))).collect();
        assert!(picked.iter().all(|picked| u64::from(picked.records.end) <= tree.records().rows()));
        Ok(picked.len().to_string())
    });
}
