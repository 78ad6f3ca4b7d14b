//! `gamay import-pinot`: copies definitions from a running Pinot. Gamay's own validation decides what is supported.

use super::client::{self, Client, encode};
use super::cluster::{items, text};
use anyhow::{Context, Result, bail, ensure};
use cluster_api::source_cluster::{SourceCluster, is_masked};
use cluster_controller::Error;
use serde::Serialize;
use serde_json::{Value, json};

const HALVES: [&str; 2] = ["offline", "realtime"];
/// What Pinot fills in by itself, beside `false` and empty values.
const PINOT_DEFAULTS: [(&str, &str); 4] = [
    ("tableIndexConfig.rangeIndexVersion", "2"),
    ("tableIndexConfig.noDictionarySizeRatioThreshold", "0.85"),
    ("tableIndexConfig.columnMajorSegmentBuilderEnabled", "true"),
    ("upsertConfig.hashFunction", "NONE"),
];

/// Copy schemas and table configs from a running Apache Pinot, and report what differs
///
/// It only reads from Pinot, and copies no rows. The exit code is 1 if something cannot be imported.
#[derive(Debug, clap::Args)]
pub(super) struct ImportArgs {
    /// Address of Pinot's controller
    #[arg(long, value_name = "URL")]
    controller: String,
    /// Address of Gamay's controller; GAMAY_CONTROLLER sets the default
    #[arg(long, value_name = "URL", default_value_t = client::controller_address())]
    to: String,
    /// The Authorization header for Pinot, such as "Basic ..."
    #[arg(long, value_name = "VALUE", env = "PINOT_AUTHORIZATION", hide_env_values = true)]
    authorization: Option<String>,
    /// Import only these tables
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    tables: Vec<String>,
    /// Put all tables on this tenant instead of their own
    #[arg(long, value_name = "NAME")]
    tenant: Option<String>,
    /// Let new real-time tables consume at once; otherwise they are paused
    #[arg(long)]
    consume: bool,
    /// Update tables and schemas that exist with another definition
    #[arg(long)]
    overwrite: bool,
    /// Report and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
struct Entry {
    name: String,
    kind: &'static str,
    /// `works`, `differs`, `unsupported` or `failed`.
    status: &'static str,
    /// `create`, `update`, `unchanged` or `skip`.
    action: &'static str,
    findings: Vec<String>,
    notes: Vec<String>,
}

impl Entry {
    fn new(name: String, kind: &'static str) -> Entry {
        Entry { name, kind, status: "works", action: "skip", findings: Vec::new(), notes: Vec::new() }
    }

    fn find(&mut self, status: &'static str, finding: String) {
        self.status = status;
        if !self.findings.contains(&finding) {
            self.findings.push(finding);
        }
    }
}

pub(super) fn run(args: ImportArgs) -> Result<()> {
    let gamay = Client::controller(&args.to)?;
    // Both listen on port 9000 by default, and nothing may be written to Pinot.
    let is_gamay = gamay.get("/cluster/info")?.success()?["clusterId"].is_string();
    ensure!(is_gamay, "{} is not a Gamay controller; set --to", gamay.base());
    let (import, mut entries) = (Import { args: &args, gamay }, Vec::new());
    let listed = list(&args)?;
    if let Some(unknown) = args.tables.iter().find(|name| listed.iter().all(|(_, entry)| entry.name != **name)) {
        bail!("Pinot has no table `{unknown}`");
    }
    for (database, mut entry) in listed {
        if !args.tables.is_empty() && !args.tables.contains(&entry.name) {
            continue;
        }
        if let Err(error) = import.copy(&source(&args, &database)?, &mut entry) {
            entry.find("failed", format!("{error:#}"));
        }
        if !args.json {
            print(&entry);
        }
        entries.push(entry);
    }
    if args.json {
        println!("{:#}", json!({"dryRun": args.dry_run, "entries": entries}));
    } else {
        let done = if args.dry_run { "This was a dry run" } else { "No rows were copied" };
        eprintln!("\n{done}. For Pinot's handling of nulls and LIKE, start Gamay with --dialect pinot.");
    }
    let skipped = entries.iter().filter(|entry| entry.action == "skip").count();
    ensure!(skipped == 0, "{skipped} of {} definitions cannot be imported", entries.len());
    Ok(())
}

fn source(args: &ImportArgs, database: &str) -> Result<SourceCluster> {
    let login = args.authorization.clone().map(|value| ("Authorization".to_owned(), value));
    Ok(SourceCluster::new(
        &args.controller,
        login.into_iter().chain([("Database".to_owned(), database.to_owned())]).collect(),
    )?)
}

/// Everything that Pinot defines, with its database.
fn list(args: &ImportArgs) -> Result<Vec<(String, Entry)>> {
    // Older versions lack some of the lists.
    let names = |pinot: &SourceCluster, list: &str| match pinot.get(&[list]) {
        Err(Error::NotFound { .. }) if list != "tables" => Ok(Vec::new()),
        answer => {
            let answer = answer?;
            let names = answer.get(list).unwrap_or(&answer).as_array();
            let names =
                names.with_context(|| format!("{}/{list} is not Pinot's list; check --controller", args.controller))?;
            anyhow::Ok(names.iter().map(text).collect())
        }
    };
    let mut found = std::collections::BTreeMap::new();
    let databases = names(&source(args, "default")?, "databases")?;
    for database in databases.into_iter().chain(["default".to_owned()]).collect::<std::collections::BTreeSet<_>>() {
        let pinot = source(args, &database)?;
        // A table's entry covers the schema of its name.
        for (list, kind) in [("schemas", "schema"), ("tables", "table"), ("logicalTables", "logical table")] {
            found.extend(
                names(&pinot, list)?.into_iter().map(|name| (name.clone(), (database.clone(), Entry::new(name, kind)))),
            );
        }
    }
    Ok(found.into_values().collect())
}

struct Import<'a> {
    args: &'a ImportArgs,
    gamay: Client,
}

impl Import<'_> {
    fn copy(&self, pinot: &SourceCluster, entry: &mut Entry) -> Result<()> {
        let (route, mut document) = match entry.kind {
            "table" => ("/tableConfigs", pinot.table(&entry.name)?),
            "schema" => ("/schemas", pinot.get(&["schemas", &entry.name])?),
            _ => {
                entry.find("unsupported", "logical tables are not supported; use UNION ALL".to_owned());
                return Ok(());
            }
        };
        for half in HALVES {
            if let Some((config, tenant)) =
                document.get_mut(half).and_then(Value::as_object_mut).zip(self.args.tenant.as_ref())
            {
                config.insert("tenants".to_owned(), json!({"broker": tenant, "server": tenant}));
            }
        }
        match self.check(route, &document, entry)? {
            Ok(understood) => entry.action = self.store(route, &document, &understood, entry)?,
            Err(reason) => entry.find("unsupported", reason),
        }
        Ok(())
    }

    /// The document as Gamay would store it, or why it is refused.
    fn check(&self, route: &str, document: &Value, entry: &mut Entry) -> Result<Result<Value, String>> {
        if HALVES.iter().any(|half| document[half]["isMaterializedView"] == true) {
            return Ok(Err("materialized views are not supported; use a star-tree index or a rollup task".to_owned()));
        }
        ensure!(
            !HALVES.iter().any(|half| is_masked(&document[half])),
            "Pinot masks its secrets; use `gamay AddTable` with the original config"
        );
        let answer = self.gamay.post(&format!("{route}/validate"), document)?;
        if matches!(answer.status, 400 | 501) {
            return Ok(Err(text(&answer.body["error"])));
        }
        let understood = answer.success()?;
        for setting in items(&understood["unusedSettings"]) {
            let key = text(&setting["key"]);
            if !is_pinot_default(document, &key) {
                entry.find("differs", format!("{}: `{key}` {}", text(&setting["document"]), text(&setting["message"])));
            }
        }
        Ok(Ok(understood))
    }

    /// Returns the action.
    fn store(&self, route: &str, document: &Value, understood: &Value, entry: &mut Entry) -> Result<&'static str> {
        let (name, is_table) = (encode(&entry.name), entry.kind == "table");
        let read = |route: &str| {
            let answer = self.gamay.get(&format!("{route}/{name}"))?;
            if answer.status == 404 { Ok(Value::Null) } else { answer.success() }
        };
        let (stored, schema) = (read(route)?, read("/schemas")?);
        let wanted = cluster_types::Schema::from_json(&document.get("schema").unwrap_or(document).to_string())?;
        let differs = (!schema.is_null() && cluster_types::Schema::from_json(&schema.to_string())? != wanted)
            || (!stored.is_null()
                && HALVES.iter().any(|half| document[half].is_object() && stored[half] != understood[half]));
        ensure!(!differs || self.args.overwrite, "it exists with another definition; --overwrite updates it");
        if !differs && !stored.is_null() {
            return Ok("unchanged");
        }
        let options = if is_table { format!("?paused={}", !self.args.consume) } else { String::new() };
        if !self.args.dry_run && stored.is_null() {
            self.gamay.post(&format!("{route}{options}"), document)?.success()?;
        } else if !self.args.dry_run {
            self.gamay.put(&format!("{route}/{name}{options}"), document)?.success()?;
        }
        let is_new = |half: &str| document[half].is_object() && stored[half].is_null();
        if is_new("offline") {
            entry.notes.push(format!("load its files with `gamay ingest FILES --table {}`", entry.name));
        }
        if is_new("realtime") && !self.args.consume {
            entry.notes.push(format!("starts paused; `gamay stream resume {}` connects to its stream", entry.name));
        }
        Ok(if stored.is_null() { "create" } else { "update" })
    }
}

/// Pinot returns every key of a config, also those that nobody set.
fn is_pinot_default(document: &Value, key: &str) -> bool {
    let pointer = format!("/{}", key.replace('.', "/"));
    let values: Vec<_> = HALVES.iter().filter_map(|half| document[half].pointer(&pointer)).collect();
    let is_default = |value: &&Value| {
        **value == false || value.as_f64() == Some(0.0) || PINOT_DEFAULTS.contains(&(key, &text(value)))
    };
    !values.is_empty() && values.iter().all(is_default)
}

fn print(entry: &Entry) {
    println!("{:<12}{:<10}{} {}", entry.status, entry.action, entry.kind, entry.name);
    for line in entry.findings.iter().chain(&entry.notes) {
        println!("{:<24}{}", "", line.replace(char::is_control, " "));
    }
}
