//! What the documents say is what the node does.

use crate::harness::{GAMAY, Node};
use serde_json::Value;
use std::collections::HashMap;

const FUNCTIONS: &str = include_str!("../../docs/reference/functions.md");

fn shown(value: &Value) -> String {
    match value {
        Value::Null => "NULL".to_owned(),
        Value::String(text) => text.clone(),
        // As JSON is written by hand.
        Value::Array(elements) => format!("[{}]", elements.iter().map(Value::to_string).collect::<Vec<_>>().join(", ")),
        other => other.to_string(),
    }
}

#[test]
fn every_function_is_documented_and_its_example_true() {
    let node = Node::start();
    let rows = FUNCTIONS.lines().find_map(|line| line.split_once("over four rows: `")?.1.strip_suffix("`.")).unwrap();
    let mut section = "";
    let mut examples = 0;
    for line in FUNCTIONS.lines() {
        section = line.strip_prefix("## ").unwrap_or(section);
        let Some(line) = line.strip_prefix("| `").and_then(|line| line.strip_suffix("` |")) else { continue };
        let cells: Vec<&str> = line.split(" | ").map(|cell| cell.trim_matches('`')).collect();
        let [_, _, example, answer] = cells[..] else { panic!("{line}") };
        let sql = match section {
            "Aggregates" => format!("SELECT {example} FROM {rows}"),
            "Window functions" => {
                format!("SELECT w FROM (SELECT t, {example} AS w FROM {rows}) AS o ORDER BY t LIMIT 1")
            }
            _ => format!("SELECT {example}"),
        };
        assert_eq!(shown(&node.rows(&sql)[0][0]), answer, "{sql}");
        examples += 1;
    }
    assert!(examples > 250, "{examples}");

    let functions = node.rows("SELECT name, alias_of, syntax FROM system.functions");
    let without: Vec<&Value> = functions.as_array().unwrap().iter().filter(|row| row[2].is_null()).collect();
    // What only the planner writes into plans is not for people.
    let internal = HashMap::from([("timestampoftext", ()), ("tolocaltimestamp", ()), ("array", ())]);
    let missing = without.iter().filter(|row| !internal.contains_key(row[0].as_str().unwrap())).collect::<Vec<_>>();
    assert!(missing.is_empty(), "without a line in functions.md: {missing:?}");
}

#[test]
fn pages_that_are_made_are_up_to_date() {
    let folder = tempfile::tempdir().unwrap();
    let mut command = std::process::Command::new(GAMAY);
    command.env_remove("GAMAY_BROKER").env_remove("GAMAY_CONTROLLER").args(["reference", "--out"]).arg(folder.path());
    assert!(command.status().unwrap().success());
    for (name, kept) in [
        ("commands.md", include_str!("../../docs/reference/commands.md")),
        ("errors.md", include_str!("../../docs/reference/errors.md")),
        ("settings.md", include_str!("../../docs/reference/settings.md")),
        ("metrics.md", include_str!("../../docs/reference/metrics.md")),
    ] {
        let made = std::fs::read_to_string(folder.path().join(name)).unwrap();
        assert!(made == kept, "`make docs` writes cluster/docs/reference/{name} anew");
    }
}
