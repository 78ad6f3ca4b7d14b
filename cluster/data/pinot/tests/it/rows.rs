//! Segments decode to exactly the rows that Pinot was given.

use crate::{MEMORY, fixtures, gunzip, open, unpack};
use arrow_array::Array;
use arrow_array::cast::AsArray;
use arrow_array::types::{Float32Type, Float64Type, Int32Type, Int64Type, TimestampMillisecondType};
use bigdecimal::BigDecimal;
use cluster_pinot::Segment;
use serde_json::Value;
use std::path::Path;

fn equals(kind: &str, array: &dyn Array, row: usize, expected: &Value) -> bool {
    if array.is_null(row) || expected.is_null() {
        return array.is_null(row) == expected.is_null();
    }
    if let Some(items) = expected.as_array() {
        let list = array.as_list::<i32>().value(row);
        return list.len() == items.len() && items.iter().enumerate().all(|(n, item)| equals(kind, &list, n, item));
    }
    let (text, string) = (expected.as_str().unwrap(), || array.as_string::<i32>().value(row));
    match kind {
        "INT" => text.parse() == Ok(array.as_primitive::<Int32Type>().value(row)),
        "LONG" => text.parse() == Ok(array.as_primitive::<Int64Type>().value(row)),
        "FLOAT" => text.parse() == Ok(array.as_primitive::<Float32Type>().value(row)),
        "DOUBLE" => text.parse() == Ok(array.as_primitive::<Float64Type>().value(row)),
        "TIMESTAMP" => text.parse() == Ok(array.as_primitive::<TimestampMillisecondType>().value(row)),
        "BOOLEAN" => text.parse() == Ok(array.as_boolean().value(row)),
        "BYTES" => array.as_binary::<i32>().value(row).iter().map(|b| format!("{b:02x}")).collect::<String>() == text,
        "BIG_DECIMAL" => !string().contains(['e', 'E']) && string().parse() == Ok(text.parse::<BigDecimal>().unwrap()),
        "MAP" => text.parse::<Value>().unwrap() == string().parse::<Value>().unwrap(),
        _ => text == string(),
    }
}

/// Returns the number of batches.
fn check(segment: &Segment, folder: &Path, memory: usize) -> usize {
    let name = segment.name();
    let expected: Value = serde_json::from_slice(&gunzip(&folder.join(format!("{name}.json.gz")))).unwrap();
    assert_eq!(segment.columns().len(), expected["columns"].as_array().unwrap().len(), "{name}");
    let (mut columns, mut inputs) = (Vec::new(), Vec::new());
    for input in expected["columns"].as_array().unwrap() {
        let column = segment.columns().iter().find(|column| input["name"] == column.name).unwrap().clone();
        assert_eq!(input["multi_value"], column.multi_value);
        assert_eq!(input["type"].as_str().unwrap().replace('_', ""), format!("{:?}", column.data_type).to_uppercase());
        if let Some(reason) = input["refused"].as_str() {
            let error = segment.read(std::slice::from_ref(&column), memory).err().unwrap().to_string();
            assert!(error.contains(reason) && error.contains(&column.name), "{error}");
        } else {
            columns.push(column);
            inputs.push(input);
        }
    }
    let (mut start, mut batches) = (0, 0);
    for batch in segment.read(&columns, memory).expect(name) {
        let batch = batch.expect(name);
        for (array, input) in batch.columns().iter().zip(&inputs) {
            let (kind, values) = (input["type"].as_str().unwrap(), &input["values"].as_array().unwrap()[start..]);
            if let Some(row) = (0..array.len()).find(|row| !equals(kind, array, *row, &values[*row])) {
                panic!(
                    "{name}, {}, row {}: {:?} is not {}",
                    input["name"],
                    start + row,
                    array.slice(row, 1),
                    values[row]
                );
            }
        }
        (start, batches) = (start + batch.num_rows(), batches + 1);
    }
    assert!(expected["rows"] == start && segment.rows() == start, "{name} has {start} rows");
    batches
}

#[test]
fn archives_and_directories_have_the_rows_that_went_in() {
    let folder = fixtures();
    let (mut segments, mut cells) = (0, 0);
    for path in folder.read_dir().unwrap().map(|entry| entry.unwrap().path()) {
        let Some(name) = path.file_name().unwrap().to_str().unwrap().strip_suffix(".tar.gz") else { continue };
        let tar = gunzip(&path);
        let segment = open(&tar[..]).expect(name);
        assert_eq!(segment.name(), name);
        check(&segment, &folder, MEMORY);
        check(&Segment::from_directory(&unpack(&tar).path().join(name)).expect(name), &folder, MEMORY);
        (segments, cells) = (segments + 1, cells + segment.rows() * segment.columns().len());
    }
    assert!(segments > 0);
    println!("{segments} segments, {cells} cells");
}

#[test]
fn less_memory_gives_the_same_rows_in_smaller_batches() {
    let segment = open(&gunzip(&fixtures().join("1.5.1-batches.tar.gz"))[..]).unwrap();
    assert_eq!(check(&segment, &fixtures(), MEMORY), 2);
    assert!(check(&segment, &fixtures(), 5 << 20) > 10);
    let without_columns = segment.read(&[], 0).unwrap().map(|batch| batch.unwrap().num_rows());
    assert_eq!(without_columns.sum::<usize>(), segment.rows());
}
