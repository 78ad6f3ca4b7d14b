//! Pinot's segments: whole archives, and single columns, in which far more mutations reach the decoders.

use std::collections::BTreeMap;
use std::io::Read;

use cluster_pinot::Segment;

use crate::runner::{Outcome, fuzz, path};

/// Between the files of a column, each of which starts with a line that has its name.
const SEPARATOR: &[u8] = b"\n--\n";
const WORDS: [&str; 8] = ["true", "false", "MAP", "BIG_DECIMAL", "LONG", "4294967295", "\\u", ","];

fn fixture(name: &str) -> Vec<u8> {
    let file = std::fs::File::open(path(&format!("../../data/pinot/tests/segments/{name}.tar.gz"))).unwrap();
    let mut tar = Vec::new();
    flate2::read::GzDecoder::new(file).read_to_end(&mut tar).unwrap();
    tar
}

fn decode(mut tar: &[u8]) -> Outcome {
    let segment = Segment::from_tar(&mut tar, &std::env::temp_dir(), 1 << 30)?;
    // A few valid bytes can describe billions of rows.
    for batch in segment.read(segment.columns(), 64 << 20)?.take(8) {
        batch?.columns().iter().for_each(|array| array.to_data().validate_full().unwrap());
    }
    Ok(format!("{:?}", segment.columns()[0].data_type))
}

/// One input for each column, with only the metadata that the reader uses.
fn columns() -> Vec<Vec<u8>> {
    let mut files = BTreeMap::<String, Vec<u8>>::new();
    for entry in tar::Archive::new(&fixture("1.5.1-encodings")[..]).entries().unwrap() {
        let mut entry = entry.unwrap();
        let name = entry.path().unwrap().file_name().unwrap().to_str().unwrap().to_owned();
        entry.read_to_end(files.entry(name).or_default()).unwrap();
    }
    let metadata = str::from_utf8(&files["metadata.properties"]).unwrap();
    let input = |column: &str| {
        let mut input = b"metadata.properties\nsegment.metric.column.names = c\n".to_vec();
        let keys =
            ["card", "total", "dataType", "bits", "length", "isS", "has"].map(|k| format!("column.{column}.{k}"));
        let keys = keys.iter().map(String::as_str).chain(["segment.name", "segment.total", "segment.padding"]);
        for line in metadata.lines().filter(|line| keys.clone().any(|key| line.starts_with(key))) {
            input.extend((line.replace(column, "c") + "\n").bytes());
        }
        for (name, bytes) in files.iter().filter(|(name, _)| name.starts_with(column)) {
            input.extend([SEPARATOR, name.replace(column, "c").as_bytes(), b"\n", bytes].concat());
        }
        input
    };
    files.keys().filter(|name| name.ends_with(".fwd")).map(|name| input(name.split_once('.').unwrap().0)).collect()
}

fn decode_column(input: &[u8]) -> Outcome {
    let (mut archive, mut start) = (tar::Builder::new(Vec::new()), 0);
    for end in memchr::memmem::find_iter(input, SEPARATOR).chain([input.len()]) {
        let mut parts = input[start..end].splitn(2, |byte| *byte == b'\n');
        let (name, bytes) = parts.next().zip(parts.next()).ok_or("no file name")?;
        let mut header = tar::Header::new_gnu();
        header.set_size(bytes.len() as u64);
        archive.append_data(&mut header, str::from_utf8(name)?, bytes)?;
        start = end + SEPARATOR.len();
    }
    decode(&archive.into_inner()?)
}

#[test]
fn pinot_archive() {
    fuzz("pinot_archive", ["0.11.0-small", "1.5.1-small", "1.5.1-edges"].map(fixture).into(), &WORDS, |input, _| {
        decode(input)
    });
}

#[test]
fn pinot_column() {
    let columns = columns();
    columns.iter().for_each(|input| drop(decode_column(input).unwrap()));
    fuzz("pinot_column", columns, &WORDS, |input, _| decode_column(input));
}
