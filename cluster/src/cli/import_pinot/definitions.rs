//! Copies schemas and table configs. Gamay's own validation decides what is supported.

use super::args::ImportArgs;
use super::present::Present;
use super::report::Entry;
use crate::cli::client::{Client, encode};
use crate::cli::cluster::{items, text};
use anyhow::{Context, Result, bail, ensure};
use cluster_api::source_cluster::{SourceCluster, is_masked};
use cluster_controller::Error;
use serde_json::{Value, json};

/// Pinot runs these until the cutover, and their output is imported. Running them here too would double rows.
const TASKS_THAT_ADD_SEGMENTS: [&str; 3] = ["MergeRollupTask", "RealtimeToOfflineSegmentsTask", FILE_TASK];
/// It does not know which files Pinot has loaded.
const FILE_TASK: &str = "SegmentGenerationAndPushTask";
const HALVES: [&str; 2] = ["offline", "realtime"];
/// What Pinot fills in by itself, beside `false`, `DEFAULT` and empty values.
const PINOT_DEFAULTS: &[(&str, &str)] = &[
    ("tableIndexConfig.rangeIndexVersion", "2"),
    ("tableIndexConfig.noDictionarySizeRatioThreshold", "0.85"),
    ("tableIndexConfig.columnMajorSegmentBuilderEnabled", "true"),
    ("upsertConfig.hashFunction", "NONE"),
    ("upsertConfig.consistencyMode", "NONE"),
    ("upsertConfig.newSegmentTrackingTimeMs", "10000"),
    ("upsertConfig.upsertViewRefreshIntervalMs", "3000"),
    ("dedupConfig.hashFunction", "NONE"),
    ("ingestionConfig.ingestionExceptionLogRateLimitPerMin", "5"),
    ("ingestionConfig.streamIngestionConfig.columnMajorSegmentBuilderEnabled", "true"),
];

/// Everything that Pinot defines, with its database.
pub(super) fn list(args: &ImportArgs) -> Result<Vec<(String, Entry)>> {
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
    let databases = names(&args.pinot(&args.controller, "default")?, "databases")?;
    for database in databases.into_iter().chain(["default".to_owned()]).collect::<std::collections::BTreeSet<_>>() {
        let pinot = args.pinot(&args.controller, &database)?;
        // A table's entry covers the schema of its name.
        for (list, kind) in [("schemas", "schema"), ("tables", "table"), ("logicalTables", "logical table")] {
            found.extend(
                names(&pinot, list)?.into_iter().map(|name| (name.clone(), (database.clone(), Entry::new(name, kind)))),
            );
        }
    }
    Ok(found.into_values().collect())
}

pub(super) struct Definitions<'a> {
    pub args: &'a ImportArgs,
    pub gamay: &'a Client,
}

impl Definitions<'_> {
    pub fn copy(&self, pinot: &SourceCluster, entry: &mut Entry) -> Result<()> {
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
        if self.args.data && HALVES.iter().any(|half| is_masked(&document[half])) {
            return self.use_existing(entry);
        }
        let mut held = if self.args.data { &TASKS_THAT_ADD_SEGMENTS[..] } else { &[] };
        if held.is_empty()
            && !remove_schedules(&mut document.clone(), &[FILE_TASK]).is_empty()
            && self.holds_files_of_pinot(&entry.name)?
        {
            held = &[FILE_TASK];
        }
        for task in remove_schedules(&mut document, held) {
            entry.notes.push(match task {
                FILE_TASK => {
                    format!("{task} has no schedule; set it once the files that Pinot has loaded are moved away")
                }
                _ => format!("{task} has no schedule until you import with --overwrite and without --data"),
            });
        }
        match self.check(route, &document, entry)? {
            Ok(understood) => entry.action = self.store(route, &document, &understood, entry)?,
            Err(reason) => entry.find("unsupported", reason),
        }
        Ok(())
    }

    /// Whether [`FILE_TASK`] is unscheduled in a table that has rows. Merges may have renamed the imported segments.
    fn holds_files_of_pinot(&self, table: &str) -> Result<bool> {
        let mut stored = self.gamay.get(&format!("/tableConfigs/{}", encode(table)))?.body;
        Ok(remove_schedules(&mut stored, &[FILE_TASK]).is_empty()
            && !Present::read(self.gamay, table)?.names.is_empty())
    }

    /// A config with masked secrets cannot be copied, but the rows can go to a table that the user has created.
    fn use_existing(&self, entry: &mut Entry) -> Result<()> {
        let stored = self.gamay.get(&format!("/tableConfigs/{}", encode(&entry.name)))?;
        ensure!(
            stored.status != 404,
            "Pinot masks its secrets; create it from the original config with POST /tableConfigs?paused=true, and repeat"
        );
        if let Some(task) = remove_schedules(&mut stored.success()?, &TASKS_THAT_ADD_SEGMENTS).first() {
            bail!("remove the schedule of its {task} until the cutover");
        }
        entry.action = "unchanged";
        entry.notes.push("Pinot masks its secrets, so the existing definition is kept without a comparison".to_owned());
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
        if is_new("offline") && !self.args.data {
            entry.notes.push(format!(
                "--data copies its rows, or load its files with `gamay ingest FILES --table {}`",
                entry.name
            ));
        }
        if is_new("realtime") && !self.args.consume && !self.args.data {
            entry.notes.push(format!("starts paused; `gamay stream resume {}` connects to its stream", entry.name));
        }
        Ok(if stored.is_null() { "create" } else { "update" })
    }
}

/// Returns the tasks that had one.
fn remove_schedules(document: &mut Value, tasks: &[&'static str]) -> Vec<&'static str> {
    let tasks = HALVES.into_iter().flat_map(|half| tasks.iter().map(move |task| (half, *task)));
    let removed = tasks.filter_map(|(half, task)| {
        let settings = document.pointer_mut(&format!("/{half}/task/taskTypeConfigsMap/{task}"))?;
        settings.as_object_mut()?.shift_remove("schedule").map(|_| task)
    });
    removed.collect()
}

/// Pinot returns every key of a config, also those that nobody set.
fn is_pinot_default(document: &Value, key: &str) -> bool {
    let pointer = format!("/{}", key.replace('.', "/"));
    let values: Vec<_> = HALVES.iter().filter_map(|half| document[half].pointer(&pointer)).collect();
    let is_default = |value: &&Value| {
        **value == false
            || **value == "DEFAULT"
            || value.as_f64() == Some(0.0)
            || PINOT_DEFAULTS.contains(&(key, &text(value)))
    };
    // It repeats the list that the field is in.
    key.ends_with("FieldSpecs[].fieldType") || (!values.is_empty() && values.iter().all(is_default))
}
