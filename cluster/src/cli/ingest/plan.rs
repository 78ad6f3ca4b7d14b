//! What a push goes into: the table that is there, or one that is made for it.

use super::IngestArgs;
use crate::cli::client::{Client, encode};
use anyhow::{Context, Result, bail};
use cluster_ingest::table_settings::INFERRED_SCHEMA;
use cluster_ingest::{Cancel, InferOptions, Inference, OnProgress, Source, infer_schema_with};
use cluster_types::{DateTimeFormat, Dialect, Role, Schema, TableConfig, TableName, TableType};
use serde_json::{Map, Value, json};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// A table, there or to be made.
#[derive(Debug)]
pub struct TablePlan {
    /// Without type.
    pub raw_name: String,
    pub schema: Schema,
    pub config: TableConfig,
    pub exists: bool,
    /// This run has made it.
    made: AtomicBool,
    /// The documents differ from those that are there.
    pub changed: bool,
    /// The schema was made by looking at the files.
    pub inferred: bool,
    /// What that look showed and a person should know.
    pub notes: Vec<String>,
}

impl TablePlan {
    /// Asks the controller what is there and fills in what is missing.
    pub fn make(
        args: &IngestArgs,
        controller: &Client,
        sources: &[Source],
        on_progress: &OnProgress<'_>,
        cancel: &Cancel,
    ) -> Result<TablePlan> {
        let name = TableName::parse(&args.table)?;
        if name.table_type() == Some(TableType::Realtime) {
            bail!("table `{}` would consume a stream; files are pushed into OFFLINE tables", args.table);
        }
        let raw_name = name.raw();
        let given_schema = read_document(args.schema.as_deref(), Schema::from_json)?;
        let given_config = read_document(args.table_config.as_deref(), TableConfig::from_json)?;
        let changed = given_schema.is_some() || given_config.is_some();
        let found = controller.get(&format!("/tableConfigs/{}", encode(&raw_name)))?;
        if found.status == 404 {
            let known = given_schema.map_or_else(|| known_schema(controller, &raw_name), |schema| Ok(Some(schema)))?;
            let inferred = known.is_none();
            let Inference { schema, notes } = match known {
                Some(schema) => Inference { schema, notes: Vec::new() },
                None => infer(args, &raw_name, given_config.as_ref(), sources, on_progress, cancel)?,
            };
            if schema.name() != raw_name {
                bail!(
                    "the schema is called `{}`, and a table's schema has the table's name, `{raw_name}`",
                    schema.name()
                );
            }
            let mark = inferred && given_config.is_none();
            let mut config = given_config.unwrap_or_else(|| default_config(&name, &schema, args));
            if mark && let Value::Object(custom) = config.metadata.entry("customConfigs").or_insert(json!({})) {
                custom.entry(INFERRED_SCHEMA).or_insert(json!("true"));
            }
            inherit_dialect(controller, &mut config, &Value::Null)?;
            check_name(&config, &raw_name)?;
            config.validate(&schema)?;
            return Ok(TablePlan {
                raw_name,
                schema,
                config,
                exists: false,
                made: AtomicBool::default(),
                changed: true,
                inferred,
                notes,
            });
        }
        let documents = found.success()?;
        let schema = given_schema.map_or_else(|| Schema::from_json(&documents["schema"].to_string()), Ok)?;
        if given_config.is_none() && documents["offline"].is_null() {
            let config = TableConfig::from_json(&documents["realtime"].to_string())?;
            if config.upsert(&schema)?.is_none() {
                bail!(
                    "table `{raw_name}` consumes a stream; send the rows to its Kafka topic, or as JSON lines with --follow \
                     if its stream type is http. Files need an OFFLINE half (--table-config)"
                );
            }
            if changed || args.replication.is_some() {
                bail!("a load cannot change the upsert table `{raw_name}`; leave out --schema and --replication");
            }
            // The files are its history. The controller refuses them once the table has started.
            let (made, notes) = (AtomicBool::default(), Vec::new());
            return Ok(TablePlan { raw_name, schema, config, exists: true, made, changed, inferred: false, notes });
        }
        let mut config = given_config.map_or_else(|| TableConfig::from_json(&documents["offline"].to_string()), Ok)?;
        if changed {
            inherit_dialect(controller, &mut config, &documents["offline"])?;
        }
        if let Some(replicas) = args.replication
            && replicas != config.replication()?
        {
            bail!(
                "table `{raw_name}` has another replication; change it with `gamay table set-replication {raw_name} {replicas}`"
            );
        }
        check_name(&config, &raw_name)?;
        config.validate(&schema)?;
        Ok(TablePlan {
            raw_name,
            schema,
            config,
            exists: true,
            made: AtomicBool::default(),
            changed,
            inferred: false,
            notes: Vec::new(),
        })
    }

    /// Makes the table, or changes it, where that is needed.
    pub fn apply(&self, controller: &Client) -> Result<()> {
        if !self.changed {
            return Ok(());
        }
        let schema: Value = serde_json::from_str(&self.schema.to_json()).context("write the schema")?;
        let config: Value = serde_json::from_str(&self.config.to_json()).context("write the table config")?;
        let body = json!({"tableName": self.raw_name, "schema": schema, "offline": config});
        let path = format!("/tableConfigs/{}", encode(&self.raw_name));
        if self.exists {
            let changed = controller.put(&path, &body)?.success();
            return changed.map(drop).with_context(|| format!("change table `{}`", self.raw_name));
        }
        let Err(error) = controller.post("/tableConfigs", &body)?.success() else {
            self.made.store(true, Ordering::Relaxed);
            return Ok(());
        };
        // Somebody else may have made the same table meanwhile: several files that are loaded at once into a new one.
        for _ in 0..20 {
            if let Ok(there) = controller.get(&path)?.success()
                && there["schema"] == schema
                && there["offline"].is_object()
            {
                return Ok(());
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        Err(error.context(format!("make table `{}`", self.raw_name)))
    }

    /// Takes back a table that this run made and could not fill, unless others have filled it.
    pub fn take_back(&self, controller: &Client) -> Result<()> {
        let segments = || controller.get_latest(&format!("/segments/{}/metadata", encode(&self.raw_name)))?.success();
        if self.made.load(Ordering::Relaxed) && segments()?.as_object().is_some_and(Map::is_empty) {
            controller.delete(&format!("/tables/{}?type=OFFLINE&retention=0d", encode(&self.raw_name)))?.success()?;
            controller.delete(&format!("/schemas/{}", encode(&self.raw_name)))?.success()?;
        }
        Ok(())
    }

    /// Lines that show the columns, for a reader.
    pub fn describe(&self) -> String {
        let width = self.schema.columns().iter().map(|c| c.name.chars().count()).max().unwrap_or(0);
        let line = |column: &cluster_types::FieldSpec| {
            let array = if column.multi_value { "_ARRAY" } else { "" };
            // What was found out about its numbers, so that a wrong guess is seen.
            let time = match &column.role {
                Role::DateTime { format: DateTimeFormat::Epoch { size, unit }, .. } => {
                    let each = if *size == 1 { String::new() } else { format!("{size} ") };
                    format!("  {each}{} since 1970", unit.name().to_lowercase())
                }
                _ => String::new(),
            };
            let width = width.min(u16::MAX.into());
            let date = if self.schema.is_date(&column.name) { "  (DATE)" } else { "" };
            format!("  {:width$}  {}{array}{date}{time}", column.name, column.data_type.pinot_name())
        };
        let lines: Vec<String> = self.schema.columns().iter().map(line).collect();
        lines.join("\n")
    }
}

fn read_document<T>(path: Option<&std::path::Path>, parse: fn(&str) -> cluster_types::Result<T>) -> Result<Option<T>> {
    let Some(path) = path else { return Ok(None) };
    let text = cluster_ingest::read_document(path).with_context(|| format!("read {}", path.display()))?;
    parse(&text).map(Some).with_context(|| path.display().to_string())
}

/// A schema of the table's name may be there before the table is.
fn known_schema(controller: &Client, raw_name: &str) -> Result<Option<Schema>> {
    let found = controller.get(&format!("/schemas/{}", encode(raw_name)))?;
    if found.status == 404 {
        return Ok(None);
    }
    Ok(Some(Schema::from_json(&found.success()?.to_string())?))
}

fn infer(
    args: &IngestArgs,
    raw_name: &str,
    config: Option<&TableConfig>,
    sources: &[Source],
    on_progress: &OnProgress<'_>,
    cancel: &Cancel,
) -> Result<Inference> {
    let options = InferOptions {
        read: args.reading.options(),
        time_column: args.time_column.clone(),
        time_format: args.time_format.clone(),
        complex_types: config.and_then(TableConfig::complex_types).cloned(),
        skip_bad_rows: args.on_error(sources)?.is_some(),
    };
    Ok(infer_schema_with(raw_name, sources, &options, &args.parse_options(true), on_progress, cancel)?)
}

/// Standard nulls, the time column and the sort order that were asked for; the rest is Pinot's default.
fn default_config(name: &TableName, schema: &Schema, args: &IngestArgs) -> TableConfig {
    let mut config = TableConfig::new(name, TableType::Offline);
    config.table_index_config.null_handling_enabled = Some(true);
    config.table_index_config.sorted_column = args.sort.clone();
    config.segments_config.replication = Some(args.replication.unwrap_or(1).to_string());
    config.segments_config.time_column_name = args.time_column.clone().filter(|column| schema.column(column).is_some());
    config
}

/// Segments are built here, so the config needs the dialect that the controller is going to store with it.
fn inherit_dialect(controller: &Client, config: &mut TableConfig, stored: &Value) -> Result<()> {
    if let Some(dialect) =
        stored["metadata"]["customConfigs"][Dialect::OPTION].as_str().and_then(|name| name.parse().ok())
    {
        config.inherit_dialect(dialect);
    } else if controller.get("/cluster/info")?.success()?["dialect"] == Dialect::Pinot.name() {
        config.inherit_dialect(Dialect::Pinot);
    }
    Ok(())
}

fn check_name(config: &TableConfig, raw_name: &str) -> Result<()> {
    let said = config.name()?;
    if said.raw() != raw_name {
        if said.raw().eq_ignore_ascii_case(raw_name) {
            bail!("the table is spelled `{0}`, not `{raw_name}`; use --table {0}", said.raw());
        }
        bail!("the table config is of table `{said}`, not of `{raw_name}`");
    }
    if said.table_type() != Some(TableType::Offline) {
        bail!("the table config is of a {} table; files are pushed into OFFLINE tables", config.table_type);
    }
    Ok(())
}
