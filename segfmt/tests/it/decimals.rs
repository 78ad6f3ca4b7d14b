//! BIG_DECIMAL columns stored as scaled integers (edition 5).

use proptest::prelude::*;
use segfmt::decimal::Scaled;
use segfmt::fuzzing::{decode_column, read, write_values};
use segfmt::{
    Bitmap, BloomSpec, Codec, ColumnSpec, DataType, EDITION, Encoding, EncodingHint, RowSet, SCALED_DECIMALS_EDITION,
    Segment, SegmentInfo, SegmentWriter, Value, verify,
};

const RAW: EncodingHint = EncodingHint::Raw { codec: Codec::Lz4 };
const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/goldenfiles/v1-edition5/decimals.seg");

struct Column {
    spec: ColumnSpec,
    values: Vec<Value>,
    nulls: Bitmap,
}

fn column(name: &str, encoding: EncodingHint, numbers: impl Iterator<Item = Option<Scaled>>) -> Column {
    let bloom = Some(BloomSpec { fpp: 0.1, max_bytes: 256 });
    let spec = ColumnSpec { encoding, bloom, ..ColumnSpec::new(name, DataType::BigDecimal) };
    let numbers: Vec<_> = numbers.collect();
    let values = numbers.iter().map(|number| Value::BigDecimal(number.unwrap_or_default().to_bytes())).collect();
    Column { spec, values, nulls: Bitmap::from_fn(numbers.len(), |row| numbers[row].is_none()) }
}

fn write(columns: &[Column], scaled: bool) -> Vec<u8> {
    let info = SegmentInfo { name: "decimals".into(), rows: columns[0].values.len() as u64, ..SegmentInfo::default() };
    let mut writer = SegmentWriter::with_block_rows(Vec::new(), info, 512).unwrap();
    writer.scale_decimals(scaled);
    for column in columns {
        write_values(&mut writer, &column.spec, &column.values, None, &column.nulls).unwrap();
    }
    writer.finish_into().unwrap().1
}

fn open(file: &[u8], columns: &[Column]) -> Segment {
    verify::verify_segment(|offset, len| read(file, offset, len as u64).map(|b| b.to_vec()), file.len() as u64)
        .unwrap();
    let segment = Segment::open(file, file.len() as u64).unwrap();
    for (stored, column) in segment.columns().iter().zip(columns) {
        let decoded = decode_column(file, stored).unwrap();
        assert_eq!((&decoded.values, &decoded.nulls), (&column.values, &column.nulls), "{}", stored.name());
    }
    segment
}

fn golden_columns() -> Vec<Column> {
    let of = |name, encoding, number: fn(i64) -> Option<Scaled>| column(name, encoding, (0..700).map(number));
    vec![
        of("price", EncodingHint::Auto, |n| (n % 9 != 0).then(|| Scaled::new(n * n * 7919 % 100_003 - 50_000, 2))),
        of("constant", RAW, |_| Some(Scaled::new(15, 1))),
        of("rising", RAW, |n| Some(Scaled::new(i64::MAX - 1_000_003 * (700 - n), 18))),
        of("discount", EncodingHint::Auto, |n| Some(Scaled::new(n % 11, 2))),
        of("too_wide", RAW, |n| Some(Scaled::new(i128::from(n) << 70, 3))),
    ]
}

#[test]
fn the_golden_file_reads_as_written_and_is_built_again() {
    let (file, columns) = (std::fs::read(GOLDEN).unwrap(), golden_columns());
    let segment = open(&file, &columns);
    assert_eq!(segment.edition(), SCALED_DECIMALS_EDITION);
    let encodings: Vec<_> = segment.columns().iter().map(|column| column.encoding(0).unwrap()).collect();
    use Encoding::{IdsPacked, IntConstant, IntDelta, IntFor, VarChunks};
    assert_eq!(encodings, [IntFor, IntConstant, IntDelta, IdsPacked, VarChunks]);
    assert!(write(&columns, true) == file, "the writer makes other bytes today");
}

#[test]
fn the_edition_rises_only_with_scaled_pages() {
    let columns = golden_columns();
    assert_eq!(open(&write(&columns, false), &columns).edition(), EDITION);
    assert!(write(&columns[3..], true) == write(&columns[3..], false));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn values_and_statistics_do_not_depend_on_the_encoding(
        rows in prop::collection::vec(prop::option::weighted(0.9, (any::<i64>(), 0..3)), 0..1500),
        shift in 0..64,
        encoding in prop::sample::select(vec![RAW, EncodingHint::Auto]),
    ) {
        let numbers = rows.iter().map(|row| row.map(|(bits, scale)| Scaled::new(bits >> shift, scale)));
        let columns = [column("d", encoding, numbers)];
        let [scaled, bytes] = [true, false].map(|scaled| open(&write(&columns, scaled), &columns).columns()[0].clone());
        for set in [RowSet::All, RowSet::NonNull] {
            prop_assert_eq!(scaled.min(set).unwrap(), bytes.min(set).unwrap());
            prop_assert_eq!(scaled.max(set).unwrap(), bytes.max(set).unwrap());
            for block in (0..scaled.blocks()).filter(|_| scaled.has_dictionary() == bytes.has_dictionary()) {
                prop_assert_eq!(scaled.zone(block, set), bytes.zone(block, set));
            }
        }
    }
}
