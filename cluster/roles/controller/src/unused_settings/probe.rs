//! Mutation probing of a JSON document against the code that reads it.

use super::UnusedSetting;
use serde_json::Value;
use std::collections::BTreeSet;

/// Limit on keys probed, times the bytes of the document and of the reader's result.
const WORK_BYTES_MAX: usize = 128 << 20;

/// All elements of a list are probed together, so the number of probes does not grow with the number of columns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Step<'a> {
    Key(&'a str),
    Elements,
}

/// The keys of `document` that can be altered and removed without changing what `read` returns, errors included.
/// Null, `""` and `[]` request nothing and are skipped. `{}` counts, because it can switch a feature on.
pub fn find(name: &str, document: &Value, read: impl Fn(&Value) -> String) -> Vec<UnusedSetting> {
    let mut paths = BTreeSet::new();
    collect(document, &mut Vec::new(), &mut paths);
    let baseline = read(document);
    let limit = WORK_BYTES_MAX / (document.to_string().len() + baseline.len());
    let changes = |path: &[Step<'_>], edit: fn(&mut Value) -> bool| {
        let mut copy = document.clone();
        apply(&mut copy, path, edit);
        read(&copy) != baseline
    };
    let (used, unused): (Vec<_>, Vec<_>) =
        paths.iter().take(limit).partition(|path| changes(path, alter) || changes(path, |_| false));
    // A list of which nothing is read is reported once.
    let shortened = unused.into_iter().map(|path| {
        let unread_list =
            |end: &usize| path[*end] == Step::Elements && !used.iter().any(|other| other.starts_with(&path[..*end]));
        display(&path[..(0..path.len()).find(unread_list).unwrap_or(path.len())])
    });
    let mut found: Vec<_> = shortened.map(|key| UnusedSetting::new(name, key)).collect();
    found.dedup();
    if let Some(path) = paths.iter().nth(limit) {
        let message = format!("and {} more keys were not checked: the document is too large", paths.len() - limit - 1);
        found.push(UnusedSetting { message, ..UnusedSetting::new(name, display(path)) });
    }
    found
}

/// The JSON parser limits the depth of this recursion.
fn collect<'a>(value: &'a Value, path: &mut Vec<Step<'a>>, paths: &mut BTreeSet<Vec<Step<'a>>>) {
    let children: Vec<(Step<'a>, &Value)> = match value {
        Value::Object(map) if !map.is_empty() || path.is_empty() => {
            map.iter().map(|(key, child)| (Step::Key(key), child)).collect()
        }
        Value::Array(list) => list.iter().map(|child| (Step::Elements, child)).collect(),
        scalar => {
            if !scalar.is_null() && scalar.as_str() != Some("") {
                paths.insert(path.clone());
            }
            return;
        }
    };
    for (step, child) in children {
        path.push(step);
        collect(child, path, paths);
        path.pop();
    }
}

/// Calls `edit` on every value at `path`, and removes those for which it returns false.
fn apply(value: &mut Value, path: &[Step<'_>], edit: fn(&mut Value) -> bool) -> bool {
    match (path, value) {
        ([], value) => return edit(value),
        ([Step::Key(key), rest @ ..], Value::Object(map)) => {
            map.retain(|k, child| k != key || apply(child, rest, edit))
        }
        ([Step::Elements, rest @ ..], Value::Array(list)) => list.retain_mut(|child| apply(child, rest, edit)),
        _ => {}
    }
    true
}

/// Picks a nearby value of the same type, so that a key which is only parsed still parses.
fn alter(value: &mut Value) -> bool {
    let neighbour = |n: i64| if n > 1 { n - 1 } else { n + 1 };
    *value = match &*value {
        Value::Bool(flag) => Value::from(!flag),
        Value::Number(n) => n.as_i64().map_or_else(|| n.as_f64().map(|n| n / 2.0).into(), |n| neighbour(n).into()),
        Value::String(text) => Value::from(match (text.to_ascii_lowercase().parse::<bool>(), text.trim().parse()) {
            (Ok(flag), _) => (!flag).to_string(),
            (_, Ok(n)) => neighbour(n).to_string(),
            _ => format!("{text}x"),
        }),
        // Fails to parse where the reader knows the section, so an empty known section is not reported.
        Value::Object(map) if map.is_empty() => Value::Bool(true),
        other => other.clone(),
    };
    true
}

fn display(path: &[Step<'_>]) -> String {
    let parts = path.iter().enumerate().map(|(i, step)| match step {
        Step::Key(key) if i == 0 => (*key).to_owned(),
        Step::Key(key) => format!(".{key}"),
        Step::Elements => "[]".to_owned(),
    });
    parts.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn exactly_the_keys_that_a_reader_skips_are_reported() {
        let document =
            json!({"a": false, "b": {"c": 0.5, "d": "1"}, "e": [{"id": 1}, {"f": "x"}], "g": [1], "h": null});
        let keys = [("/a", "a"), ("/b/c", "b.c"), ("/b/d", "b.d"), ("/e/1/f", "e[].f"), ("/g", "g")];
        for subset in 0..1 << keys.len() {
            let (read, skipped): (Vec<_>, Vec<_>) = (0..keys.len()).partition(|i| subset >> i & 1 == 1);
            let found = find("test", &document, |document| {
                let values: Vec<_> = read.iter().map(|i| document.pointer(keys[*i].0)).collect();
                format!("{values:?} {}", document["e"][0]["id"])
            });
            let found: Vec<_> = found.iter().map(|setting| setting.key.as_str()).collect();
            assert_eq!(found, skipped.iter().map(|i| keys[*i].1).collect::<Vec<_>>());
        }
    }

    #[test]
    fn reaching_the_work_limit_is_reported() {
        let document = Value::Object((0..40).map(|i| (format!("k{i}"), json!(1))).collect());
        let found = find("test", &document, |_| "x".repeat(WORK_BYTES_MAX / 16));
        assert!(found.len() == 16 && found[15].message.contains("24 more keys were not checked"), "{found:?}");
    }
}
