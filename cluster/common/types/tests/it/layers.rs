//! Enforces the import direction between the cluster crates, and between the folders of `shard` and `cluster-sql`.
//!
//! It reads only sources and manifests, and lives in this crate because this one compiles fastest.

use proc_macro2::{Delimiter, TokenStream, TokenTree};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Lowest layer first. A module may import from its own layer and from those before it.
type Layers = &'static [&'static [&'static str]];

const SHARD: Layers = &[
    &["error", "Error", "Result", "lock", "io", "kernels", "memory", "rt", "source", "upsert"],
    &["exec::expr"],
    &["exec::column"],
    &["exec::query"],
    &["exec::filter"],
    &["exec::aggregate"],
    &["exec::group_by"],
    &["exec::top_n"],
    &["exec::star_tree"],
    &["exec::driver"],
    &["consuming", "exec::read", "exec::read_block", "exec::batches", "index_build"],
];

const SQL: Layers = &[
    &["error", "catalog", "plan", "stats", "typing", "spill", "context", "checkpoint", "depth", "traverse"],
    &["functions", "description"],
    &["syntax"],
    &["analyzer"],
    &["pushdown"],
    &["optimizer"],
    &["execution", "decorrelation"],
    &["distributed"],
    &["above", "cached_plan", "row_filters"],
    &["planner"],
];

/// Folders of crates, lowest first. A crate may depend on its own group and on those before it.
const GROUPS: &[&str] = &[
    "segfmt",
    "hwprofiles",
    "shard",
    "cluster/common",
    "cluster/control",
    "cluster/data",
    "cluster/query",
    "cluster/roles",
    "cluster/frontend",
    "cluster",
    "cluster/tests",
    "perf",
];
/// These names, like all below, omit the `cluster-` prefix.
const ROLES: &[&str] = &["controller", "server", "broker"];
/// `perf` is the benchmark harness, which embeds a whole node.
const SQL_USERS: &[&str] = &["broker", "minion", "api", "doors", "cluster", "perf"];

fn workspace() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..")
}

/// Collects every path that starts with `crate` or `super`, relative to the crate root.
fn collect_paths(stream: TokenStream, module: &[String], paths: &mut Vec<Vec<String>>) {
    let tokens: Vec<TokenTree> = stream.into_iter().collect();
    let mut rest = tokens.as_slice();
    loop {
        rest = match rest {
            [] => return,
            [TokenTree::Ident(word), TokenTree::Ident(name), TokenTree::Group(body), rest @ ..] if word == "mod" => {
                collect_paths(body.stream(), &[module, &[name.to_string()]].concat(), paths);
                rest
            }
            [TokenTree::Ident(word), next, ..] if (word == "crate" || word == "super") && is_punct(next, ':') => {
                read_path(rest, module.to_vec(), paths)
            }
            [TokenTree::Group(group), rest @ ..] => {
                collect_paths(group.stream(), module, paths);
                rest
            }
            [_, rest @ ..] => rest,
        };
    }
}

/// Reads one path or `use` tree and returns the tokens after it.
fn read_path<'a>(tokens: &'a [TokenTree], mut path: Vec<String>, paths: &mut Vec<Vec<String>>) -> &'a [TokenTree] {
    let Some((first, rest)) = tokens.split_first() else { return tokens };
    match first {
        TokenTree::Ident(word) if word == "crate" => path.clear(),
        TokenTree::Ident(word) if word == "super" => drop(path.pop()),
        TokenTree::Group(group) if group.delimiter() == Delimiter::Brace => {
            let branches: Vec<TokenTree> = group.stream().into_iter().collect();
            for branch in branches.split(|token| is_punct(token, ',')) {
                read_path(branch, path.clone(), paths);
            }
            return rest;
        }
        other => path.push(other.to_string()),
    }
    match rest {
        [a, b, rest @ ..] if is_punct(a, ':') && is_punct(b, ':') => read_path(rest, path, paths),
        _ => {
            paths.push(path);
            rest
        }
    }
}

fn is_punct(token: &TokenTree, mark: char) -> bool {
    matches!(token, TokenTree::Punct(punct) if punct.as_char() == mark)
}

/// `file` is relative to the crate's `src`.
fn module_violations(layers: Layers, file: &str, source: &str) -> Vec<String> {
    // These re-export all layers, so an import through them counts as upward.
    if ["lib.rs", "exec/mod.rs"].contains(&file) {
        return Vec::new();
    }
    let layer_of = |path: &[String]| {
        let path = path.join("::") + "::";
        layers.iter().position(|layer| layer.iter().any(|name| path.starts_with(&format!("{name}::"))))
    };
    let module: Vec<String> =
        file.trim_end_matches(".rs").trim_end_matches("/mod").split('/').map(str::to_owned).collect();
    let Some(own) = layer_of(&module) else { return vec![format!("{file} is in no layer; add it to {}", file!())] };
    let mut paths = Vec::new();
    collect_paths(source.parse().expect(file), &module, &mut paths);
    paths.retain(|path| layer_of(path).is_none_or(|layer| layer > own));
    paths.iter().map(|path| format!("{file} imports {} from a higher layer", path.join("::"))).collect()
}

fn sources(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let files = entries.flat_map(|path| if path.is_dir() { sources(&path) } else { vec![path] });
    files.filter(|path| path.extension().is_some_and(|extension| extension == "rs")).collect()
}

#[derive(Debug)]
struct Crate {
    /// Relative to the workspace.
    folder: PathBuf,
    /// Workspace crates only, without dev-dependencies.
    dependencies: Vec<String>,
}

type Graph = BTreeMap<String, Crate>;

/// The index in `GROUPS`. Only the binary may stand in `cluster` itself.
fn group_of(folder: &Path) -> Option<usize> {
    let contains =
        |group: &str| if group == "cluster" { folder == Path::new(group) } else { folder.starts_with(group) };
    GROUPS.iter().position(|group| contains(group))
}

fn crate_graph() -> Graph {
    let arguments = ["metadata", "--no-deps", "--offline", "--format-version=1"];
    let output = Command::new(env!("CARGO")).args(arguments).current_dir(workspace()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let metadata: Value = serde_json::from_slice(&output.stdout).unwrap();
    let name = |package: &Value| package["name"].as_str().unwrap().trim_start_matches("cluster-").to_owned();
    let entry = |package: &Value| {
        let all = package["dependencies"].as_array().unwrap().iter();
        let dependencies = all.filter(|used| used["path"].is_string() && used["kind"] != "dev").map(name).collect();
        let manifest = Path::new(package["manifest_path"].as_str().unwrap());
        let folder = manifest.parent().unwrap().strip_prefix(metadata["workspace_root"].as_str().unwrap()).unwrap();
        (name(package), Crate { folder: folder.to_owned(), dependencies })
    };
    metadata["packages"].as_array().unwrap().iter().map(entry).collect()
}

/// Indirect dependencies count too.
fn crate_violations(graph: &Graph) -> Vec<String> {
    let rank = |name: &str| group_of(&graph[name].folder);
    let mut violations = Vec::new();
    for user in graph.keys().map(String::as_str) {
        if rank(user).is_none() {
            violations.push(format!("{user} is in no group; move it to one of {GROUPS:?}"));
            continue;
        }
        let (mut reached, mut pending) = (BTreeSet::new(), vec![user]);
        while let Some(next) = pending.pop() {
            pending.extend(graph[next].dependencies.iter().map(String::as_str).filter(|used| reached.insert(*used)));
        }
        let forbidden = |used: &&str| {
            rank(used) > rank(user)
                || (ROLES.contains(&user) && ROLES.contains(used))
                || (*used == "sql" && !SQL_USERS.contains(&user))
                || (user, *used) == ("controller", "shard")
        };
        violations
            .extend(reached.into_iter().filter(forbidden).map(|used| format!("{user} must not depend on {used}")));
    }
    violations
}

#[test]
fn modules_import_only_lower_layers() {
    let mut violations = Vec::new();
    for (folder, layers) in [("shard/src", SHARD), ("cluster/query/sql/src", SQL)] {
        let root = workspace().join(folder);
        let files = sources(&root);
        assert!(files.len() > layers.len(), "{folder}");
        for path in files {
            let file = path.strip_prefix(&root).unwrap().to_str().unwrap();
            violations.extend(module_violations(layers, file, &fs::read_to_string(&path).unwrap()));
        }
    }
    assert!(violations.is_empty(), "{violations:#?}");
}

#[test]
fn crates_depend_only_on_lower_layers() {
    let graph = crate_graph();
    assert!(graph["sql"].dependencies.contains(&"statement".to_owned()), "{graph:?}");
    let violations = crate_violations(&graph);
    assert!(violations.is_empty(), "{violations:#?}");
}

#[test]
fn upward_imports_are_detected() {
    let count = |source| module_violations(SHARD, "exec/filter/masks.rs", source).len();
    for source in [
        "use crate::exec::driver::job::Job;",
        "use crate::{error::Result, exec::{column::decode, group_by::keys}};",
        "use super::super::aggregate::*;",
        "use crate::exec;",
        "fn f() { crate::explain(); }",
        "mod tests { use super::super::super::top_n; }",
    ] {
        assert_eq!(count(source), 1, "{source}");
    }
    assert_eq!(count("/// [`crate::exec::driver`]\npub(crate) mod tests { use super::super::term; }"), 0);
    assert_eq!(module_violations(SHARD, "upsert/mod.rs", "use crate::exec::expr;").len(), 1);
    assert_eq!(module_violations(SQL, "unlisted.rs", "").len(), 1);
}

#[test]
fn forbidden_dependencies_are_detected() {
    let check = |edges: &[(&str, &str)]| {
        let mut graph = crate_graph();
        for found in graph.values_mut() {
            found.dependencies.clear();
        }
        for (user, used) in edges {
            let unlisted = Crate { folder: Path::new("cluster").join(user), dependencies: Vec::new() };
            graph.entry(user.to_string()).or_insert(unlisted).dependencies.push(used.to_string());
        }
        crate_violations(&graph)
    };
    for (user, used) in [
        ("base", "catalog"),
        ("consensus", "deepstore"),
        ("ingest", "statement"),
        ("broker", "client"),
        ("broker", "server"),
        ("server", "controller"),
        ("server", "sql"),
    ] {
        assert_eq!(check(&[(user, used)]), [format!("{user} must not depend on {used}")]);
    }
    assert_eq!(check(&[("auth", "catalog")]), [""; 0]);
    assert_eq!(check(&[("controller", "base"), ("base", "shard")]), ["controller must not depend on shard"]);
    assert_eq!(check(&[("unlisted", "types")]).len(), 1);
}
