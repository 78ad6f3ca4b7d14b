//! Raw strings compressed with FSST (edition 6).

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use segfmt::fuzzing::{decode_column, read, write_values};
use segfmt::{
    Bitmap, Codec, ColumnSpec, DataType, EDITION, EncodingHint, FSST_EDITION, Page, Segment, SegmentInfo,
    SegmentWriter, Value, verify,
};

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/goldenfiles/v1-edition6/fsst.seg");

fn write(values: &[Vec<u8>], encoding: EncodingHint, fsst: bool) -> Vec<u8> {
    let info = SegmentInfo { name: "fsst".into(), rows: values.len() as u64, ..SegmentInfo::default() };
    let mut writer = SegmentWriter::new(Vec::new(), info).unwrap();
    writer.allow_fsst(fsst);
    let spec = ColumnSpec { encoding, ..ColumnSpec::new("v", DataType::Bytes) };
    let values: Vec<Value> = values.iter().cloned().map(Value::Bytes).collect();
    write_values(&mut writer, &spec, &values, None, &Bitmap::new(values.len())).unwrap();
    writer.finish_into().unwrap().1
}

/// Checks all values, and the `rows` alone. Returns the edition.
fn check(file: &[u8], values: &[Vec<u8>], rows: &[u32]) -> u32 {
    let length = file.len() as u64;
    verify::verify_segment(|offset, len| read(file, offset, len as u64).map(|b| b.to_vec()), length).unwrap();
    let segment = Segment::open(file, length).unwrap();
    let column = &segment.columns()[0];
    assert!(decode_column(file, column).unwrap().values.into_iter().eq(values.iter().cloned().map(Value::Bytes)));
    let stored = read(file, column.page(0).offset, column.page(0).len.into()).unwrap();
    if let Some(page) = Page::parse(column, 0, &stored).unwrap().var() {
        let (mut bytes, mut lengths) = (b"before".to_vec(), Vec::new());
        page.append(rows, &mut bytes, &mut lengths).unwrap();
        let wanted: Vec<&[u8]> = rows.iter().map(|row| &values[*row as usize][..]).collect();
        assert!(bytes == [b"before", &wanted.concat()[..]].concat());
        assert!(lengths.into_iter().eq(wanted.iter().map(|value| value.len())));
        for value in values.iter().step_by(values.len().div_ceil(9)) {
            for prefix in [1, 3, 20].map(|len| &value[..value.len().min(len)]) {
                let (mut kept, mut removed) = ((0..values.len() as u32).collect(), Vec::new());
                page.retain_by_prefix(&mut kept, prefix, |row| removed.push(row)).unwrap();
                assert!(removed.iter().all(|row| !values[*row as usize].starts_with(prefix)));
                assert!(kept.is_sorted() && kept.len() + removed.len() == values.len());
            }
        }
        assert_eq!(page.is_fsst(), segment.edition() == FSST_EDITION);
    }
    segment.edition()
}

/// Distinct values made of a few words, with some empty ones and some bytes that need an escape.
fn sentences(count: usize) -> Vec<Vec<u8>> {
    let words = ["order ", "of ", "the ", "parcel ", "arrived ", "late ", "über ", "\0"];
    let sentence = |n: usize| {
        let random = n.wrapping_mul(0x9e37_79b9) >> 5;
        let mut value: Vec<u8> = (0..2 + n % 5).flat_map(|at| words[(random >> (3 * at)) % 8].bytes()).collect();
        value.extend(n.to_string().bytes().chain(n.is_multiple_of(97).then_some((n / 97) as u8 ^ 0xff)));
        if n.is_multiple_of(50) { Vec::new() } else { value }
    };
    (0..count).map(sentence).collect()
}

#[test]
fn the_golden_file_reads_as_written_and_is_built_again() {
    let values = sentences(1500);
    let file = std::fs::read(GOLDEN).unwrap();
    assert_eq!(check(&file, &values, &[0, 1, 97, 700, 701, 1499]), FSST_EDITION);
    assert!(write(&values, EncodingHint::Auto, true) == file, "the writer makes other bytes today");
}

#[test]
fn the_edition_rises_only_where_fsst_is_allowed_and_suits() {
    let edition = |values: &[Vec<u8>], encoding, fsst| check(&write(values, encoding, fsst), values, &[3, 4, 99]);
    let values = sentences(1500);
    assert_eq!(edition(&values, EncodingHint::Auto, false), EDITION);
    assert_eq!(edition(&values, EncodingHint::Raw { codec: Codec::Lz4 }, true), EDITION);
    assert_eq!(edition(&values[..100], EncodingHint::Auto, true), EDITION, "a small page");
    let repetitive: Vec<_> = values.iter().map(|value| [&values[..40].concat(), &value[..]].concat()).collect();
    assert_eq!(edition(&repetitive, EncodingHint::Auto, true), EDITION, "LZ4 is much smaller");
    for (length, expected) in [(16 << 10, FSST_EDITION), ((16 << 10) + 1, EDITION)] {
        // Past the sample, with bytes that all need an escape.
        let mut values = sentences(9001);
        values[8999] = vec![1; length];
        assert_eq!(edition(&values, EncodingHint::Auto, true), expected, "{length}");
    }
}

#[test]
fn a_damaged_page_is_an_error_or_other_values_but_no_panic() {
    let file = write(&sentences(700), EncodingHint::Auto, true);
    let segment = Segment::open(&file, file.len() as u64).unwrap();
    assert_eq!(segment.edition(), FSST_EDITION);
    let (column, rows) = (&segment.columns()[0], Vec::from_iter((0..700).step_by(3)));
    let mut bytes = read(&file, column.page(0).offset, column.page(0).len.into()).unwrap().to_vec();
    let mut refused = 0;
    for at in (0..bytes.len()).filter(|at| *at < 128 || at % 7 == 0) {
        let flip = [0x01, 0xff, 0x80][at % 3];
        bytes[at] ^= flip;
        let stored = read(&bytes, 0, bytes.len() as u64).unwrap();
        let outcome = Page::parse(column, 0, &stored).and_then(|page| {
            let Some(page) = page.var() else { return Ok(()) };
            let appended = page.append(&rows, &mut Vec::new(), &mut Vec::new());
            let run = page.append(&Vec::from_iter(1..700), &mut Vec::new(), &mut Vec::new());
            page.for_each(0..700, |_, _| {}).and(appended).and(run)
        });
        refused += usize::from(outcome.is_err());
        bytes[at] ^= flip;
    }
    assert!(refused > 300, "{refused}");
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn any_rows_read_back(
        count in 600..4000_usize,
        others in vec((any::<prop::sample::Index>(), vec(any::<u8>(), 0..300)), 0..40),
        step in prop_oneof![Just(1), 1..200_usize],
        fsst in prop::bool::weighted(0.8),
    ) {
        let mut values = sentences(count);
        for (at, value) in others {
            values[at.index(count)] = value;
        }
        let rows: Vec<u32> = (0..count as u32).step_by(step).collect();
        check(&write(&values, EncodingHint::Auto, fsst), &values, &rows);
    }
}
