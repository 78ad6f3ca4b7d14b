//! The verbs of Pinot's `pinot-admin.sh`, so that scripts and schedulers that call it go on working.
//!
//! Its options begin with one dash: `gamay AddTable -tableConfigFile t.json -schemaFile s.json -exec`. As there, what
//! changes something only says so until `-exec` is given.

use super::client::{Client, controller_address, encode};
use super::connection::PinotLogin;
use super::{ingest, segment, sql, unused_settings};
use anyhow::{Context, Result};
use cluster_ingest::Format;
use serde_json::Value;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// Add or change a schema
    #[command(name = "AddSchema", alias = "UpdateSchema", hide = true)]
    AddSchema(AddSchemaArgs),
    /// Add a table, with its schema if that is given
    #[command(name = "AddTable", hide = true)]
    AddTable(AddTableArgs),
    /// Enable, disable or drop a table
    #[command(name = "ChangeTableState", hide = true)]
    ChangeTableState(ChangeTableStateArgs),
    /// Drop a table
    #[command(name = "DeleteTable", hide = true)]
    DeleteTable(DeleteTableArgs),
    /// Drop a schema
    #[command(name = "DeleteSchema", hide = true)]
    DeleteSchema(DeleteSchemaArgs),
    /// Build segments from a folder of files
    #[command(name = "CreateSegment", hide = true)]
    CreateSegment(CreateSegmentArgs),
    /// Upload the segments of a folder
    #[command(name = "UploadSegment", hide = true)]
    UploadSegment(UploadSegmentArgs),
    /// Load a file of rows
    #[command(name = "ImportData", hide = true)]
    ImportData(ImportDataArgs),
    /// Run a batch job spec
    #[command(name = "LaunchDataIngestionJob", hide = true)]
    LaunchJob(LaunchJobArgs),
    /// Send a query to a broker
    #[command(name = "PostQuery", hide = true)]
    PostQuery(PostQueryArgs),
}

/// Where the controller is, and who asks.
#[derive(Debug, clap::Args)]
struct ControllerArgs {
    /// Controller host (default: from GAMAY_CONTROLLER, otherwise this host)
    #[arg(long = "controllerHost")]
    host: Option<String>,
    #[arg(long = "controllerPort")]
    port: Option<u16>,
    #[arg(long = "controllerProtocol", default_value = "http")]
    protocol: String,
    #[command(flatten)]
    login: PinotLogin,
    /// Apply the change; otherwise only report it
    #[arg(long = "exec")]
    exec: bool,
}

impl ControllerArgs {
    fn client(&self) -> Result<Client> {
        self.login.apply();
        if self.host.is_none() && self.port.is_none() {
            return Client::controller(&controller_address());
        }
        let host = self.host.as_deref().unwrap_or("127.0.0.1");
        Client::controller(&format!("{}://{host}:{}", self.protocol, self.port.unwrap_or(9000)))
    }
}

#[derive(Debug, clap::Args)]
pub struct AddSchemaArgs {
    #[arg(long = "schemaFile")]
    schema: PathBuf,
    /// Not needed: an existing schema is updated if its tables allow it
    #[arg(long = "override")]
    _override: bool,
    /// Replace the schema even if that removes or changes columns
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    controller: ControllerArgs,
}

#[derive(Debug, clap::Args)]
pub struct ChangeTableStateArgs {
    #[arg(long = "tableName")]
    table: String,
    #[arg(long = "state", value_parser = ["enable", "disable", "drop"])]
    state: String,
    #[command(flatten)]
    controller: ControllerArgs,
}

#[derive(Debug, clap::Args)]
pub struct ImportDataArgs {
    #[arg(long = "dataFilePath")]
    data: String,
    #[arg(long = "format")]
    format: Option<String>,
    #[arg(long = "table")]
    table: String,
    #[arg(long = "controllerURI")]
    uri: Option<String>,
    #[command(flatten)]
    controller: ControllerArgs,
}

#[derive(Debug, clap::Args)]
pub struct AddTableArgs {
    #[arg(long = "tableConfigFile", visible_alias = "filePath")]
    config: PathBuf,
    #[arg(long = "schemaFile")]
    schema: Option<PathBuf>,
    /// Update the table if it exists
    #[arg(long = "update")]
    update: bool,
    #[command(flatten)]
    controller: ControllerArgs,
}

#[derive(Debug, clap::Args)]
pub struct DeleteTableArgs {
    #[arg(long = "tableName")]
    table: String,
    /// OFFLINE or REALTIME (default: both)
    #[arg(long = "type")]
    table_type: Option<String>,
    #[arg(long = "retention")]
    retention: Option<String>,
    #[command(flatten)]
    controller: ControllerArgs,
}

#[derive(Debug, clap::Args)]
pub struct DeleteSchemaArgs {
    #[arg(long = "schemaName")]
    schema: String,
    #[command(flatten)]
    controller: ControllerArgs,
}

#[derive(Debug, clap::Args)]
pub struct CreateSegmentArgs {
    #[arg(long = "dataDir")]
    data: PathBuf,
    #[arg(long = "outDir")]
    out: PathBuf,
    #[arg(long = "tableConfigFile")]
    config: PathBuf,
    #[arg(long = "schemaFile")]
    schema: PathBuf,
    /// Read only files of this format (default: all supported formats)
    #[arg(long = "format", value_parser = data_format)]
    format: Option<Format>,
    #[arg(long = "overwrite")]
    _overwrite: bool,
    /// Not needed, like the next two options: builds use all cores and always verify the segment
    #[arg(long = "numThreads")]
    _threads: Option<u32>,
    #[arg(long = "postCreationVerification")]
    _verification: bool,
    #[arg(long = "retry")]
    _retry: Option<u32>,
}

#[derive(Debug, clap::Args)]
pub struct UploadSegmentArgs {
    #[arg(long = "segmentDir")]
    folder: PathBuf,
    #[arg(long = "tableName")]
    table: String,
    #[arg(long = "tableType", default_value = "OFFLINE")]
    table_type: String,
    #[command(flatten)]
    controller: ControllerArgs,
}

#[derive(Debug, clap::Args)]
pub struct LaunchJobArgs {
    #[command(flatten)]
    login: PinotLogin,
    #[arg(long = "jobSpecFile", visible_alias = "jobSpec")]
    job: String,
    /// Value for ${NAME} in the job spec; other variables come from the environment
    #[arg(long = "values", num_args = 1.., value_name = "NAME=VALUE")]
    values: Vec<String>,
    /// A file with a NAME=VALUE in each line
    #[arg(long = "propertyFile")]
    properties: Option<PathBuf>,
}

#[derive(Debug, clap::Args)]
pub struct PostQueryArgs {
    #[command(flatten)]
    login: PinotLogin,
    #[arg(long = "query")]
    query: String,
    #[arg(long = "brokerHost", default_value = "127.0.0.1")]
    host: String,
    #[arg(long = "brokerPort", default_value_t = 8099)]
    port: u16,
    #[arg(long = "brokerProtocol", default_value = "http")]
    protocol: String,
}

/// What to do instead of a verb that has no counterpart here.
const INSTEAD: &[(&[&str], &str)] = &[
    (&["QuickStart"], "`gamay quickstart` starts a node with sample data"),
    (
        &["StartController", "StartBroker", "StartServer", "StartMinion", "StartServiceManager"],
        "`gamay start` runs all roles in one process",
    ),
    (&["LaunchBackfillIngestionJob"], "`gamay ingest --job SPEC --backfill START..END` replaces a time range"),
    (&["StartZookeeper"], "no ZooKeeper is needed: `gamay start` keeps the catalog itself"),
    (&["StopProcess"], "SIGTERM stops a node (`kill PID`, Ctrl-C or `systemctl stop gamay`)"),
    (&["ShowClusterInfo", "VerifyClusterState", "VerifySegmentState"], "`gamay status` says what is degraded"),
    (
        &["AvroSchemaToPinotSchema", "JsonToPinotSchema", "ParquetSchemaToPinotSchema", "DataImportDryRun"],
        "`gamay ingest FILE --table T --dry-run` finds the schema of a file and shows its first rows",
    ),
    (
        &["RebalanceTable", "MoveReplicaGroup", "ChangeNumReplicas"],
        "change the table config, then run `gamay rebalance TABLE`",
    ),
];

/// What to say to a verb of Pinot's that is not one of ours.
pub fn instead_of(arguments: &[OsString]) -> Option<String> {
    let verb = arguments.get(1)?.to_str()?;
    let (_, way) = INSTEAD.iter().find(|(verbs, _)| verbs.iter().any(|known| known.eq_ignore_ascii_case(verb)))?;
    // `quickstart` is ours.
    verb.starts_with(|c: char| c.is_ascii_uppercase()).then(|| format!("{verb} is not needed here: {way}"))
}

/// The command line with two dashes before each option, if it begins with a verb of Pinot's.
pub fn with_two_dashes(arguments: Vec<OsString>) -> Vec<OsString> {
    let is_verb =
        |verb: &OsString| verb.to_str().is_some_and(|verb| verb.starts_with(|c: char| c.is_ascii_uppercase()));
    if !arguments.get(1).is_some_and(is_verb) {
        return arguments;
    }
    let option = |argument: OsString| match argument.to_str().and_then(|text| text.strip_prefix('-')) {
        Some(name) if name.starts_with(|c: char| c.is_ascii_alphabetic()) && name.len() > 1 => {
            format!("--{name}").into()
        }
        _ => argument,
    };
    arguments.into_iter().map(option).collect()
}

pub fn run(verb: Verb) -> Result<()> {
    match verb {
        Verb::AddSchema(args) => {
            change(&args.controller, &format!("add the schema of {}", args.schema.display()), |client| {
                client
                    .post(&format!("/schemas?override=true&force={}", args.force), &document(&args.schema)?)?
                    .success()
            })
        }
        Verb::AddTable(args) => {
            change(&args.controller, &format!("add the table of {}", args.config.display()), |client| {
                if let Some(schema) = &args.schema {
                    client.post("/schemas?override=true", &document(schema)?)?.success()?;
                }
                let config = document(&args.config)?;
                if args.update {
                    let name = config["tableName"].as_str().context("the table config has no tableName")?;
                    return client.put(&format!("/tables/{}", encode(name)), &config)?.success();
                }
                client.post("/tables", &config)?.success()
            })
        }
        Verb::ChangeTableState(args) => {
            let what = format!("{} the table {}", args.state, args.table);
            change(&args.controller, &what, |client| {
                let path = format!("/tables/{}", encode(&args.table));
                match args.state.as_str() {
                    "drop" => client.delete(&path)?.success(),
                    state => client.put(&format!("{path}/state?state={state}"), &Value::Null)?.success(),
                }
            })
        }
        Verb::DeleteTable(args) => change(&args.controller, &format!("drop the table {}", args.table), |client| {
            let options = [("type", &args.table_type), ("retention", &args.retention)];
            let options: Vec<String> =
                options.iter().filter_map(|(k, v)| Some(format!("{k}={}", encode(v.as_deref()?)))).collect();
            client.delete(&format!("/tables/{}?{}", encode(&args.table), options.join("&")))?.success()
        }),
        Verb::DeleteSchema(args) => change(&args.controller, &format!("drop the schema {}", args.schema), |client| {
            client.delete(&format!("/schemas/{}", encode(&args.schema)))?.success()
        }),
        Verb::CreateSegment(args) => {
            segment::build_folder(&args.data, args.format, &args.out, &args.config, &args.schema)
        }
        Verb::UploadSegment(args) => {
            let files: Vec<PathBuf> = ingest::job::segments_in(&args.folder)?.into_values().collect();
            let what = format!("upload {} segments of {}", files.len(), args.folder.display());
            change(&args.controller, &what, |client| {
                let path =
                    format!("/v2/segments?tableName={}&tableType={}", encode(&args.table), encode(&args.table_type));
                for file in &files {
                    let sent = client.post_file(&path, file).and_then(|answer| answer.success());
                    sent.with_context(|| format!("upload {}", file.display()))?;
                }
                Ok(Value::Null)
            })
        }
        // As there, it needs no -exec.
        Verb::ImportData(args) => {
            args.controller.login.apply();
            let client = args.uri.as_deref().map_or_else(|| args.controller.client(), Client::controller)?;
            let mut line = vec![args.data.as_str(), "--table", &args.table, "--controller", client.base()];
            let format = args.format.as_deref().map(str::to_lowercase);
            line.extend(format.iter().flat_map(|format| ["--format", format]));
            ingest::run(ingest::arguments(&line)?)
        }
        Verb::LaunchJob(args) => {
            args.login.apply();
            let read = |file: &PathBuf| {
                cluster_ingest::read_document(file).with_context(|| format!("read {}", file.display()))
            };
            let text = args.properties.as_ref().map(read).transpose()?.unwrap_or_default();
            let of_file = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
            let mut line = vec!["--job", args.job.as_str()];
            line.extend(of_file.chain(args.values.iter().map(String::as_str)).flat_map(|value| ["--value", value]));
            ingest::run(ingest::arguments(&line)?)
        }
        Verb::PostQuery(args) => {
            args.login.apply();
            sql::print_answer(&format!("{}://{}:{}", args.protocol, args.host, args.port), &args.query)
        }
    }
}

/// Pinot has a name of its own for packed Avro.
fn data_format(text: &str) -> Result<Format, String> {
    ingest::parse_format(text.strip_prefix("GZIPPED_").unwrap_or(text))
}

/// Makes a change, or says what it would be.
fn change(to: &ControllerArgs, what: &str, make: impl FnOnce(&Client) -> Result<Value>) -> Result<()> {
    let client = to.client()?;
    if !to.exec {
        println!("would {what} at {}; -exec does it", client.base());
        return Ok(());
    }
    let answer = make(&client).with_context(|| what.to_owned())?;
    unused_settings::warn(&unused_settings::in_response(&answer)?);
    let status = answer["status"].as_str().map_or_else(|| format!("{what}: done"), str::to_owned);
    println!("{status}");
    Ok(())
}

fn document(path: &Path) -> Result<Value> {
    let text = cluster_ingest::read_document(path).with_context(|| format!("read {}", path.display()))?;
    serde_json::from_str(text.trim_start_matches('\u{feff}')).with_context(|| path.display().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_verbs_of_pinot_have_long_options_with_one_dash() {
        let dashes = |line: &str| {
            let words = line.split(' ').map(OsString::from).collect();
            with_two_dashes(words).iter().map(|w| w.to_str().unwrap().to_owned()).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(dashes("gamay AddTable -exec -filePath a-b -x"), "gamay AddTable --exec --filePath a-b -x");
        assert_eq!(dashes("gamay sql -exec"), "gamay sql -exec");
        assert_eq!(dashes("gamay PostQuery -query -1"), "gamay PostQuery --query -1");
    }

    #[test]
    fn a_verb_that_is_missing_has_a_way_out() {
        let said = |verb: &str| instead_of(&["gamay".into(), verb.into()]).unwrap_or_default();
        assert!(said("StartController").contains("gamay start"), "{}", said("StartController"));
        assert!(said("QuickStart").contains("gamay quickstart"));
        assert_eq!([said("quickstart"), said("AddTable"), said("sql")], ["", "", ""]);
    }
}
