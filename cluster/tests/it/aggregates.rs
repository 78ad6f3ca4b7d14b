//! Aggregates over several segments, each with numbers of its own for what its columns hold.

use crate::harness::Node;
use serde_json::{Value, json};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::fmt::Write;

/// So many distinct texts that they get no numbers for the table, and a column that is sometimes empty in one segment only.
#[test]
fn segments_that_count_in_different_ways() {
    let node = Node::start();
    const ROWS: i64 = 110_000;
    for gaps in [true, false] {
        let mut csv = String::from("x,y,name\n");
        for row in 0..ROWS {
            let x = if gaps && row % 2 == 0 { String::new() } else { row.to_string() };
            writeln!(csv, "{x},{row},name-{}", row % 40_000).unwrap();
        }
        node.ingest(&node.file(&format!("{gaps}.csv"), csv), "t", &[]);
    }
    let sum = ROWS * (ROWS + 1);
    for _ in 0..5 {
        let rows = node.rows("SELECT count(x), min(name), sum(y + 1) FROM t");
        assert_eq!(rows, json!([[ROWS + ROWS / 2, "name-0", sum]]));
    }
}

/// Visitors follow each other from segment to segment; some have rows on both sides of an end.
#[test]
fn groups_of_sorted_rows() {
    const ROWS: u64 = 300_000;
    let node = Node::start();
    let row = |i: u64| (i / 11, i.wrapping_mul(i / 7 + 3) % 97 * (i % 31));
    let mut csv = String::from("visitor,word\n");
    let (mut pairs, mut visitors) = (HashMap::<(u64, u64), u64>::new(), BTreeMap::<u64, HashSet<u64>>::new());
    for (visitor, word) in (0..ROWS).map(row) {
        writeln!(csv, "{visitor},word-{word:04}").unwrap();
        *pairs.entry((visitor, word)).or_default() += 1;
        visitors.entry(word).or_default().insert(visitor);
    }
    node.ingest(&node.file("t.csv", csv), "t", &["--sort", "visitor", "--rows-per-segment", "100000"]);

    let first = |mut all: Vec<(u64, Value)>| {
        all.sort_by_cached_key(|(count, row)| (std::cmp::Reverse(*count), row.to_string()));
        all.into_iter().take(20).map(|(_, row)| row).collect::<Value>()
    };
    let word = |word: &u64| format!("word-{word:04}");
    let expected = pairs.iter().map(|((v, w), n)| (*n, json!([format!("{v:06}"), word(w), n]))).collect();
    let sql = "SELECT lpad(CAST(visitor AS STRING), 6, '0') AS v, word, c FROM (SELECT visitor, word, count(*) AS c FROM t \
               WHERE word <> 'none' GROUP BY visitor, word) ORDER BY c DESC, v, word LIMIT 20";
    assert_eq!(node.rows(sql), first(expected));
    let sql = "SELECT count(*), sum(c) FROM (SELECT visitor, word, count(*) AS c FROM t WHERE word <> 'none' GROUP BY visitor, word)";
    assert_eq!(node.rows(sql), json!([[pairs.len(), ROWS]]));
    let expected = visitors.iter().map(|(w, all)| (all.len() as u64, json!([word(w), all.len()]))).collect();
    let sql = "SELECT word, count(DISTINCT visitor) AS n FROM t GROUP BY word ORDER BY n DESC, word LIMIT 20";
    assert_eq!(node.rows(sql), first(expected));
}

/// Rows and groups that are equal in the order have one all the same, so that each is on one page, and a list that is asked for again
/// does not change.
#[test]
fn ties_have_an_order() {
    let node = Node::start_with(&["--shards", "4"]);
    let csv: String = (0..30_000).map(|row| format!("{},name-{},{row}\n", row % 3, row * 7 % 300)).collect();
    let file = node.file("t.csv", format!("x,name,row\n{csv}"));
    node.ingest(&file, "t", &["--rows-per-segment", "4000"]);
    for (sql, all) in [
        ("SELECT row FROM t ORDER BY x", 30_000),
        ("SELECT row FROM t WHERE x = 1 ORDER BY x DESC", 10_000),
        ("SELECT name, count(*) FROM t GROUP BY name ORDER BY count(*) DESC", 300),
        ("SELECT sum(row) FROM t GROUP BY name ORDER BY count(*)", 300),
        ("SELECT upper(name), max(x) FROM t GROUP BY upper(name) ORDER BY max(x)", 300),
    ] {
        let page = |size: usize, at: usize| {
            let rows = node.rows(&format!("{sql} LIMIT {size} OFFSET {}", at * size));
            rows.as_array().unwrap().iter().map(Value::to_string).collect::<Vec<_>>()
        };
        let whole = page(all, 0);
        assert_eq!(whole.iter().collect::<HashSet<_>>().len(), all, "{sql}");
        for at in 0..5 {
            assert_eq!(page(all / 10, at), whole[at * all / 10..][..all / 10], "page {at} of {sql}");
        }
    }
}
