//! Damaged, foreign and oversized input gets an error that says which it is.

use crate::{MEMORY, fixtures, gunzip, open, unpack};
use cluster_pinot::{Column, Result, Segment};
use std::fs;

const COMBINED: &str = "1.5.1-types";
const SEPARATE: &str = "1.5.1-encodings";

fn tar_of(name: &str) -> Vec<u8> {
    gunzip(&fixtures().join(format!("{name}.tar.gz")))
}

fn decode(segment: &Segment, column: &Column, memory: usize) -> Result<()> {
    segment.read(std::slice::from_ref(column), memory)?.try_for_each(|batch| batch.map(drop))
}

#[track_caller]
fn assert_refused(segment: Result<Segment>, reason: &str) {
    let decode_all = |segment: Segment| segment.columns().iter().try_for_each(|c| decode(&segment, c, MEMORY));
    let error = segment.and_then(decode_all).expect_err(reason).to_string();
    assert!(error.contains(reason), "{error}");
}

#[test]
fn an_archive_must_be_one_whole_segment() {
    let tar = tar_of(SEPARATE);
    // Cut between two entries, it could lack only a null vector.
    for entry in tar::Archive::new(&tar[..]).entries().unwrap().step_by(20) {
        assert_refused(open(&tar[..entry.unwrap().raw_header_position() as usize]), "truncated");
    }
    assert_refused(open(&tar.repeat(2)[..]), "after the end");
    assert_refused(open(&[0; 1024][..]), "not a Pinot segment");
    let (folder, mut two) = (unpack(&tar_of(COMBINED)), tar::Builder::new(Vec::new()));
    for name in ["a", "b"] {
        two.append_dir_all(name, folder.path().join(COMBINED)).unwrap();
    }
    assert_refused(open(&two.into_inner().unwrap()[..]), "has 2 files named metadata.properties");
}

#[test]
fn the_decompressor_gets_to_verify_its_checksum() {
    let mut bytes = fs::read(fixtures().join(format!("{COMBINED}.tar.gz"))).unwrap();
    *bytes.iter_mut().nth_back(5).unwrap() ^= 1;
    assert_refused(open(flate2::read::GzDecoder::new(&bytes[..])), "checksum");
}

#[test]
fn sizes_are_limited() {
    let tar = tar_of("1.5.1-edges");
    let within = |limit: usize| Segment::from_tar(&mut &tar[..], &std::env::temp_dir(), limit as u64);
    assert_refused(within(tar.len() - 1), "unpacks to more than");
    let segment = within(tar.len()).unwrap();
    let errors: Vec<_> = segment.columns().iter().filter_map(|c| decode(&segment, c, 1 << 20).err()).collect();
    assert_eq!(errors.len(), 4, "one column for each codec has a value of over 1 MiB");
    assert!(errors.iter().all(|error| error.to_string().contains("more than 1048576 bytes of memory")), "{errors:?}");

    for (len, reason) in [(2000, "paths of 1024 bytes"), (100_000, "a tar header has more than")] {
        let (mut archive, mut header) = (tar::Builder::new(Vec::new()), tar::Header::new_gnu());
        header.set_size(0);
        archive.append_data(&mut header, "a".repeat(len), std::io::empty()).unwrap();
        assert_refused(open(&archive.into_inner().unwrap()[..]), reason);
    }
}

#[test]
fn metadata_that_is_unknown_or_wrong_is_named() {
    for (name, file, old, new, reason) in [
        (COMBINED, "v3/metadata.properties", "= v3", "= v4", r#"segment format "v4" is not supported"#),
        (COMBINED, "v3/metadata.properties", "= FLOAT", "= STRUCT", r#"data type "STRUCT" is not supported"#),
        (COMBINED, "v3/metadata.properties", "padding.character", "other", "padding"),
        (COMBINED, "v3/metadata.properties", "total.docs = 15", "total.docs = 14", "different row counts"),
        (COMBINED, "v3/metadata.properties", "cardinality = ", "cardinality = -", "cardinality"),
        (COMBINED, "v3/metadata.properties", "bitsPerElement = ", "bitsPerElement = 9", "bit width"),
        (COMBINED, "v3/index_map", "startOffset = ", "startOffset = 9999999", "different offsets"),
        (COMBINED, "v3/index_map", "nullvalue_vector.size", "other", "is missing"),
        (SEPARATE, "metadata.properties", "c000", "../c000", "slash"),
    ] {
        let folder = unpack(&tar_of(name));
        let path = folder.path().join(name).join(file);
        fs::write(&path, fs::read_to_string(&path).unwrap().replace(old, new)).unwrap();
        assert_refused(Segment::from_directory(&folder.path().join(name)), reason);
    }
}

#[test]
fn unknown_versions_and_codecs_are_named() {
    let folder = unpack(&tar_of(SEPARATE));
    let root = folder.path().join(SEPARATE);
    let mut paths = root.read_dir().unwrap().map(|entry| entry.unwrap().path());
    let path = paths.find(|path| path.to_str().unwrap().ends_with("_int_lz42.sv.raw.fwd")).unwrap();
    let original = fs::read(&path).unwrap();
    for (offset, byte, reason) in [(3, 1, "index version 1"), (3, 6, "index version 6"), (23, 8, "compression type 8")]
    {
        let mut bytes = original.clone();
        bytes[offset] = byte;
        fs::write(&path, bytes).unwrap();
        assert_refused(Segment::from_directory(&root), reason);
    }
}

#[test]
fn a_shortened_index_map_does_not_turn_nulls_into_values() {
    let folder = unpack(&tar_of("0.11.0-edges"));
    let root = folder.path().join("0.11.0-edges");
    let map = fs::read_to_string(root.join("v3/index_map")).unwrap();
    let kept: String = map.split_inclusive('\n').take_while(|line| !line.contains("nullvalue_vector")).collect();
    fs::write(root.join("v3/index_map"), kept).unwrap();
    assert_refused(Segment::from_directory(&root), "index_map and columns.psf");
}
