use crate::cli::client;
use cluster_api::source_cluster::SourceCluster;
use cluster_types::stream_config::StartOffset;
use std::path::PathBuf;

const COPY_FLAGS: [&str; 7] = ["data", "allow_removed_keys", "parallel", "consume", "overwrite", "tenant", "dry_run"];

/// Copy table definitions and data from a running Apache Pinot, and compare the two
///
/// It only reads from Pinot. The exit code is 1 if something cannot be imported, or if --verify finds a difference.
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct ImportArgs {
    /// Address of Pinot's controller
    #[arg(long, value_name = "URL")]
    pub controller: String,
    /// Address of Gamay's controller; GAMAY_CONTROLLER sets the default
    #[arg(long, value_name = "URL", default_value_t = client::controller_address())]
    pub to: String,
    /// The Authorization header for Pinot, such as "Basic ..."
    #[arg(long, value_name = "VALUE", env = "PINOT_AUTHORIZATION", hide_env_values = true)]
    pub authorization: Option<String>,
    /// Import only these tables
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    pub tables: Vec<String>,
    /// Put all tables on this tenant instead of their own
    #[arg(long, value_name = "NAME")]
    pub tenant: Option<String>,
    /// Let new real-time tables consume at once; otherwise they are paused
    #[arg(long)]
    pub consume: bool,
    /// Update tables and schemas that exist with another definition
    #[arg(long)]
    pub overwrite: bool,
    /// Also copy the segments, then consume from the offsets where they end; repeat it to resume or catch up
    #[arg(long, conflicts_with = "consume")]
    pub data: bool,
    /// Import an upsert table even if keys that Pinot has deleted or expired could return; --verify then counts them
    #[arg(long, requires = "data")]
    pub allow_removed_keys: bool,
    /// Segments to copy at a time; they share half of this host's memory
    #[arg(long, value_name = "N", default_value_t = 4, requires = "data", value_parser = clap::value_parser!(u8).range(1..=64))]
    pub parallel: u8,
    /// Copy nothing; compare row counts and sums by time range
    #[arg(long, conflicts_with_all = COPY_FLAGS)]
    pub verify: bool,
    /// Compare only rows before a time such as 2026-01-31T08:00:00Z, or older than a period such as 10m
    #[arg(long, value_name = "TIME", requires = "verify", conflicts_with_all = COPY_FLAGS, value_parser = parse_time)]
    pub until: Option<i64>,
    /// Also compare the results and latencies of the SELECT statements in this file, separated by semicolons
    #[arg(long, value_name = "FILE", requires = "verify", conflicts_with_all = COPY_FLAGS)]
    pub queries: Option<PathBuf>,
    /// Query this Pinot broker instead of going through Pinot's controller
    #[arg(long, value_name = "URL", requires = "verify", conflicts_with_all = COPY_FLAGS)]
    pub broker: Option<String>,
    /// Query this Gamay broker instead of going through Gamay's controller
    #[arg(long, value_name = "URL", requires = "verify", conflicts_with_all = COPY_FLAGS)]
    pub to_broker: Option<String>,
    /// Report and change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

impl ImportArgs {
    /// A client of Pinot's controller or broker.
    pub(super) fn pinot(&self, url: &str, database: &str) -> anyhow::Result<SourceCluster> {
        let login = self.authorization.clone().map(|value| ("Authorization".to_owned(), value));
        let database = (!database.is_empty()).then(|| ("Database".to_owned(), database.to_owned()));
        Ok(SourceCluster::new(url, login.into_iter().chain(database).collect())?)
    }
}

fn parse_time(text: &str) -> Result<i64, &'static str> {
    match StartOffset::parse(text) {
        Some(StartOffset::Time(millis)) => Ok(millis),
        Some(StartOffset::Age(age)) => {
            Ok(chrono::Utc::now().timestamp_millis() - i64::try_from(age.as_millis()).or(Err("it is too long"))?)
        }
        _ => Err("expected a time such as 2026-01-31T08:00:00Z or a period such as 10m"),
    }
}
