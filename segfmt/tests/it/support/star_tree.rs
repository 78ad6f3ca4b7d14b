//! The star-tree's golden file, as code.

use segfmt::fuzzing::write_values;
use segfmt::index::{Node, StateColumn, star_tree::STAR};
use segfmt::{
    Bitmap, Codec, ColumnInput, ColumnSpec, DataType, EncodingHint, Segment, SegmentExtender, SegmentInfo,
    SegmentWriter, Value, Values,
};

/// The file as an edition of format version 1 wrote it.
pub fn path(edition: u32) -> std::path::PathBuf {
    std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("goldenfiles/v1-edition{edition}/star-tree.seg"))
}

fn spec(name: &str, data_type: DataType, encoding: EncodingHint) -> ColumnSpec {
    ColumnSpec { encoding, ..ColumnSpec::new(name, data_type) }
}

/// Rows of the star-tree's golden file: ids of `city` and `kind`.
pub const STAR_ROWS: [(i32, i32); 10] =
    [(0, 1), (0, 1), (0, 3), (1, 1), (1, 1), (1, 1), (1, 1), (1, 1), (2, 0), (2, 1)];

/// A segment with a star-tree that counts rows by `city`, then `kind`.
pub fn star_tree() -> Vec<u8> {
    let info = SegmentInfo { name: "stars".to_owned(), rows: STAR_ROWS.len() as u64, ..SegmentInfo::default() };
    let mut writer = SegmentWriter::new(Vec::new(), info).expect("block size");
    let texts = |texts: &[&str]| texts.iter().map(|t| Value::String((*t).to_owned())).collect::<Vec<_>>();
    let (cities, kinds) = (texts(&["Bern", "Genf", "Thun"]), texts(&["a", "b", "c", "d"]));
    let nulls = Bitmap::new(STAR_ROWS.len());
    for (name, values) in [
        ("city", STAR_ROWS.map(|(city, _)| cities[city as usize].clone())),
        ("kind", STAR_ROWS.map(|(_, kind)| kinds[kind as usize].clone())),
    ] {
        write_values(&mut writer, &spec(name, DataType::String, EncodingHint::Dictionary), &values, None, &nulls)
            .expect("a column");
    }
    // "c" is in no row and so not in the dictionary: ids of `kind` are 0, 1 and 2 for a, b and d.
    let mut file = writer.finish_into().expect("memory").1;
    let segment = Segment::open(&file, file.len() as u64).expect("a segment");
    let tail = file.split_off(segment.data_end() as usize);
    let len = (file.len() + tail.len()) as u64;
    let mut extender = SegmentExtender::new(&tail, len, &mut file).expect("its tail");
    let count = StateColumn {
        function: "count".to_owned(),
        version: 1,
        parameters: Vec::new(),
        all_rows: true,
        part: 0,
        column: String::new(),
    };
    // Stars are 4 for `city` and 4 for `kind`: one past null.
    let records: [(i32, i32, i64); 11] = [
        (0, 1, 2),
        (0, 2, 1),
        (1, 1, 5),
        (2, 0, 1),
        (2, 1, 1),
        (4, 0, 1),
        (4, 1, 8),
        (4, 2, 1),
        (4, 4, 10),
        (0, 4, 3),
        (2, 4, 2),
    ];
    let info = SegmentInfo {
        rows: records.len() as u64,
        sort_columns: vec!["city".to_owned(), "kind".to_owned()],
        ..SegmentInfo::default()
    };
    let mut writer = extender.records(info).expect("memory");
    let raw = EncodingHint::Raw { codec: Codec::Lz4 };
    for (name, values) in [("city", records.map(|r| r.0)), ("kind", records.map(|r| r.1))] {
        let input = ColumnInput { values: Values::I32(&values), nulls: None, lists: None };
        writer.write_column(&spec(name, DataType::Int, raw), input).expect("ids");
    }
    let input = ColumnInput { values: Values::I64(&records.map(|r| r.2)), nulls: None, lists: None };
    writer.write_column(&spec(&count.to_string(), DataType::Long, raw), input).expect("states");
    let summary = writer.finish().expect("memory");
    let node = |id, children, records, total, zones: [(u32, u32); 2]| Node {
        id,
        children,
        records,
        total,
        zones: zones.to_vec(),
    };
    let nodes = [
        node(STAR, 1..5, 0..5, 8, [(0, 2), (0, 2)]),
        node(0, 0..0, 0..2, 9, [(0, 0), (1, 2)]),
        node(1, 0..0, 2..3, 2, [(1, 1), (1, 1)]),
        node(2, 0..0, 3..5, 10, [(2, 2), (0, 1)]),
        node(STAR, 0..0, 5..8, 8, [(4, 4), (0, 2)]),
    ];
    extender.nodes(&summary, &nodes).expect("memory");
    extender.finish().expect("memory");
    file
}
