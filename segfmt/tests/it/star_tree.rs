//! Star-trees: the golden file, what queries find in it, and damage.

use crate::star_tree_support as support;

use segfmt::fuzzing::{decode_column, read};
use segfmt::index::{Picked, StarTree, StateColumn, Want};
use segfmt::{Result, Segment, Value, verify};

fn golden() -> Vec<u8> {
    std::fs::read(support::path(segfmt::EDITION)).unwrap()
}

fn verify(file: &[u8]) -> Result<verify::Report> {
    verify::verify_segment(|offset, len| read(file, offset, len as u64).map(|b| b.to_vec()), file.len() as u64)
}

fn open(file: &[u8]) -> StarTree {
    let segment = Segment::open(file, file.len() as u64).unwrap();
    StarTree::open(&segment.star_trees()[0], |at, len| read(file, at, len as u64).map(|b| b.to_vec())).unwrap()
}

/// The rows that the picked records count.
fn counted(file: &[u8], tree: &StarTree, wants: [Want<'_>; 2]) -> i64 {
    let offset = Segment::open(file, file.len() as u64).unwrap().star_trees()[0].offset as usize;
    let columns: Vec<Vec<Value>> = tree
        .records()
        .columns()
        .iter()
        .map(|c| decode_column(&file[offset..][..tree.records().file_len() as usize], c).unwrap().values)
        .collect();
    let mut sum = 0;
    for Picked { records, test_from } in tree.select(&wants) {
        for record in records {
            let passes =
                wants.iter().enumerate().skip(test_from).all(|(d, want)| match (want, &columns[d][record as usize]) {
                    (Want::Ids { lo, hi, test }, Value::Int(id)) => {
                        (*lo..=*hi).contains(&(*id as u32)) && test(*id as u32)
                    }
                    _ => true,
                });
            if let (true, Value::Long(count)) = (passes, &columns[2][record as usize]) {
                sum += count;
            }
        }
    }
    sum
}

#[test]
fn the_golden_file_reads_and_is_built_again() {
    assert!(support::star_tree() == golden(), "star-tree.seg is not what the writer makes today");
    for edition in 1..=segfmt::EDITION {
        let file = std::fs::read(support::path(edition)).unwrap();
        let report = verify(&file).unwrap();
        assert_eq!((report.rows, report.columns), (10, 2));
        let tree = open(&file);
        assert_eq!(tree.dimensions(), ["city", "kind"]);
        let state = StateColumn::parse(tree.records().columns()[2].name()).unwrap();
        assert_eq!((state.function.as_str(), state.all_rows, state.column.as_str()), ("count", true, ""));
    }
}

/// Which ids of a dimension a query takes.
type Test = Box<dyn Fn(u32) -> bool>;

#[test]
fn every_query_finds_the_rows_that_it_counts() {
    let file = golden();
    let tree = open(&file);
    let ids = support::STAR_ROWS.map(|(city, kind)| [city as u32, if kind == 3 { 2 } else { kind as u32 }]);
    let tests: Vec<(u32, u32, Test)> = vec![
        (0, 0, Box::new(|_| true)),
        (1, 2, Box::new(|_| true)),
        (0, 2, Box::new(|id| id != 1)),
        (3, 9, Box::new(|_| true)),
    ];
    let mut wants = vec![(Want::Nothing, Box::new(|_| true) as Test)];
    wants.push((Want::Each, Box::new(|_| true)));
    for (lo, hi, test) in &tests {
        wants.push((Want::Ids { lo: *lo, hi: *hi, test }, Box::new(|id| (*lo..=*hi).contains(&id) && test(id))));
    }
    for (a, passes_a) in &wants {
        for (b, passes_b) in &wants {
            let expected = ids.iter().filter(|[city, kind]| passes_a(*city) && passes_b(*kind)).count();
            assert_eq!(counted(&file, &tree, [*a, *b]), expected as i64, "{a:?}, {b:?}");
        }
    }
    assert_eq!(tree.select(&[Want::Nothing; 2]).len(), 1, "all rows are one record");
}

/// I-8: each bit of the tree is covered by a checksum, and without the checksum by the checks of its structure.
#[test]
fn damage_is_found() {
    let good = golden();
    let region = Segment::open(&good, good.len() as u64).unwrap().star_trees()[0];
    let mut file = good.clone();
    for at in region.offset as usize..(region.offset + region.len) as usize {
        file[at] ^= 1 << (at % 8);
        assert!(verify(&file).is_err(), "byte {at}");
        file[at] = good[at];
    }
    // As above with the checksums of nodes and foot written anew: an error or a tree that can be asked, never a panic.
    let end = (region.offset + region.len) as usize;
    let nodes = 5 * 10 * 4;
    let start = end - 64 - usize::next_multiple_of(nodes, 64);
    let mut refused = 0;
    for at in start..start + nodes {
        for bit in 0..8 {
            file[at] ^= 1 << bit;
            let crc = segfmt::checksum::crc32c(&file[start..start + nodes]);
            file[end - 52..end - 48].copy_from_slice(&crc.to_le_bytes());
            let crc = segfmt::checksum::crc32c(&file[end - 64..end - 4]);
            file[end - 4..end].copy_from_slice(&crc.to_le_bytes());
            match StarTree::open(&region, |at, len| read(&file, at, len as u64).map(|b| b.to_vec())) {
                Err(_) => refused += 1,
                Ok(tree) => {
                    for picked in tree.select(&[Want::Each, Want::Ids { lo: 0, hi: 1, test: &|_| true }]) {
                        assert!(u64::from(picked.records.end) <= tree.records().rows());
                    }
                }
            }
            file[at] = good[at];
        }
    }
    assert!(refused > nodes, "{refused} of {} changes refused", nodes * 8);
}

/// An old reader skips what it does not know (E-11): the segment's own data and digest are those without the tree.
#[test]
fn the_data_stays_what_it_was() {
    let file = golden();
    let segment = Segment::open(&file, file.len() as u64).unwrap();
    assert_eq!(segment.digest(), verify(&file).unwrap().digest);
    let first = &segment.columns()[0];
    assert_eq!(decode_column(&file, first).unwrap().values[9], Value::String("Thun".to_owned()));
}
