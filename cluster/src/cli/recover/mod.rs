//! `gamay catalog recover`: makes a data directory the only voter of a cluster that has lost its quorum.

mod sources;

use crate::roles::identity::{Identity, TLS_DIR};
use anyhow::{Context, Result, bail, ensure};
use cluster_base::data_dir::{DataDir, sync_dir};
use cluster_catalog::State;
use cluster_catalog::log::FileDisk;
use cluster_catalog::records::PutRecord;
use cluster_controller::certificates::{POLICY_RECORD, trust_policy};
use cluster_controller::join::{TOKENS, new_node_id};
use cluster_deepstore::{SHARED_STORE_RECORD, SharedStore, shared_store_url};
use cluster_transport::{Authority, Credentials, NodeKey};
use cluster_types::{NodeId, NodeRole, Roles};
use serde::Serialize;
use sources::Sources;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

/// The most missing segments that the report names.
const LISTED_MAX: usize = 1_000;

/// Rebuild the catalog after most or all controllers are lost for good
///
/// Run it once, on a stopped controller or an empty directory, while the other nodes keep running. It takes the newest
/// of this directory's catalog, the archive in the deep store and the running nodes' copies. Controllers that do not
/// answer are removed.
#[derive(Debug, clap::Args)]
pub(super) struct RecoverArgs {
    /// The data directory of a surviving controller, or an empty one
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// The cluster's shared deep store (default: the one in the directory's catalog)
    #[arg(long, value_name = "URL")]
    deep_store: Option<String>,
    /// Needed if several clusters share the deep store
    #[arg(long, value_name = "ID")]
    cluster_id: Option<String>,
    /// With an empty directory: a backup of a controller's tls/ca-key.pem, so that the other nodes stay members
    #[arg(long, value_name = "FILE", conflicts_with = "new_ca")]
    ca_key: Option<PathBuf>,
    /// With an empty directory and no such backup: create a CA and remove all nodes, which must be stopped
    #[arg(long)]
    new_ca: bool,
    /// With an empty directory: the roles of the new node (default: controller)
    #[arg(long, value_name = "ROLE,...")]
    roles: Option<Roles>,
    /// Go on although the archive is unreachable, or has newer changes that cannot be read
    #[arg(long)]
    allow_data_loss: bool,
    /// Report what would be recovered and change no catalog
    #[arg(long)]
    dry_run: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Report {
    cluster_id: String,
    recovery_epoch: u64,
    source: String,
    applied_index: u64,
    log_time_ms: i64,
    tables: usize,
    segments: usize,
    removed: Vec<String>,
    /// Brokers and servers that stay members, although their copies could not be compared.
    unreachable: Vec<String>,
    /// Not in the shared deep store; servers may still have them.
    missing_segments: Vec<String>,
    warnings: Vec<String>,
    dry_run: bool,
}

pub(super) fn run(args: RecoverArgs) -> Result<()> {
    let report = tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(recover(&args))?;
    if args.json {
        println!("{}", serde_json::to_string_pretty(&report)?);
    } else {
        report.print();
    }
    Ok(())
}

async fn recover(args: &RecoverArgs) -> Result<Report> {
    let survivor = Identity::load(&args.data_dir)?;
    check_flags(args, survivor.as_ref())?;
    // Locks the directory. A dry run creates none.
    let dir = (survivor.is_some() || !args.dry_run).then(|| DataDir::open(&args.data_dir)).transpose();
    if let Err(cluster_base::data_dir::Error::Locked { holder, .. }) = &dir {
        bail!(
            "this node is running ({holder}); if `gamay cluster status` shows no leader for good, stop it and try again"
        );
    }
    let dir = dir?;
    let mut sources = Sources::read(args, survivor.as_ref().zip(dir.as_ref())).await?;
    let authority = authority(args, &sources.state)?;
    let roles = args.roles.unwrap_or(Roles::CONTROLLER);
    let identity =
        survivor.clone().unwrap_or_else(|| Identity::recovered(new_node_id(), sources.state.cluster(), roles));
    let key = NodeKey::generate()?;
    let certificate = authority.sign(&key.public_key(), identity.node, identity.roles, &[])?;
    let mut credentials = Credentials::new(key, certificate)?;
    if let Some(policy) = trust_policy(&sources.state).filter(|_| !args.new_ca) {
        ensure!(
            policy.current == authority.certificate(),
            "the CA was rotated since this key was saved; use the newest tls/ca-key.pem, or --new-ca in an empty directory"
        );
        credentials = credentials.with_policy(policy)?;
    }
    let alive = sources.compare_with_nodes(args, &credentials).await?;

    let Sources { state, name, epoch, store, mut warnings, .. } = sources;
    let silent = state.topology().nodes().filter(|node| node.id != identity.node && !alive.contains(&node.id));
    let (lost, unreachable): (Vec<_>, Vec<_>) =
        silent.partition(|node| args.new_ca || node.roles.contains(NodeRole::Controller));
    let lost_ids: BTreeSet<NodeId> = lost.iter().map(|node| node.id).collect();
    for table in cluster_controller::coordinator::logs_lost_with(&state, &|id| lost_ids.contains(&id)) {
        warnings.push(format!("only removed nodes have the uncommitted rows of {table}; they must be appended again"));
    }
    let recovered = state.recovered(epoch + 1, &lost_ids, &record_changes(args, &state))?;
    if let Some(url) = args.deep_store.as_deref().filter(|_| is_other_store(args, &state))
        && recovered.topology().nodes().any(|node| node.id != identity.node)
    {
        crate::roles::check_store_level(&state, url).context("recover from a copy in S3 or a directory instead")?;
    }
    let missing_segments = match &store {
        Some(store) => check_files(store, &state, &mut warnings).await?,
        None => Vec::new(),
    };
    if let Some(dir) = dir.filter(|_| !args.dry_run) {
        install(&dir, identity.node, recovered)?;
        if survivor.is_none() {
            authority.save(&dir.root().join(TLS_DIR))?;
            credentials.save(&dir.root().join(TLS_DIR))?;
            // Last: until then the same command starts over.
            identity.save(dir.root())?;
        }
    }
    Ok(Report {
        cluster_id: state.cluster().to_string(),
        recovery_epoch: epoch + 1,
        source: name,
        applied_index: state.applied_index(),
        log_time_ms: state.log_time_ms(),
        tables: state.tables().len(),
        segments: state.tables().map(|table| table.segment_count()).sum(),
        removed: lost.iter().map(|node| node.name()).collect(),
        unreachable: unreachable.iter().map(|node| node.name()).collect(),
        missing_segments,
        warnings,
        dry_run: args.dry_run,
    })
}

fn check_flags(args: &RecoverArgs, survivor: Option<&Identity>) -> Result<()> {
    let (dir, names_ca) = (args.data_dir.display(), args.ca_key.is_some() || args.new_ca);
    match survivor {
        Some(identity) if identity.zone.is_none() => {
            bail!(
                "{dir} is a single node, which has no quorum to lose; start it, or see `gamay restore` if it is damaged"
            )
        }
        Some(_) if names_ca || args.roles.is_some() || args.cluster_id.is_some() => {
            bail!("{dir} belongs to a node; --ca-key, --new-ca, --roles and --cluster-id are for an empty directory")
        }
        None if args.deep_store.is_none() || !names_ca => {
            let found = if args.data_dir.exists() { "is not a node's data directory" } else { "does not exist" };
            bail!("{dir} {found}; to create a controller there, add --deep-store URL, and --ca-key FILE or --new-ca")
        }
        _ => {}
    }
    let roles = survivor.map(|identity| identity.roles).or(args.roles);
    ensure!(
        roles.is_none_or(|roles| roles.contains(NodeRole::Controller)),
        "only a controller can recover the catalog"
    );
    Ok(())
}

fn authority(args: &RecoverArgs, state: &State) -> Result<Authority> {
    let cluster = state.cluster().to_string();
    let authority = match &args.ca_key {
        _ if args.new_ca => Authority::generate(&cluster)?,
        Some(path) => {
            let pem = std::fs::read_to_string(path).with_context(|| format!("read {}", path.display()))?;
            Authority::from_pem(&pem).with_context(|| format!("{} is not a copy of tls/ca-key.pem", path.display()))?
        }
        None => Authority::load(&args.data_dir.join(TLS_DIR))?
            .context("tls/ca-key.pem is missing; copy it from a backup or another controller")?,
    };
    ensure!(authority.cluster() == cluster, "the CA key belongs to cluster {}, not {cluster}", authority.cluster());
    Ok(authority)
}

fn record_changes(args: &RecoverArgs, state: &State) -> Vec<PutRecord> {
    let mut changes: Vec<_> = state.records(TOKENS).map(|(key, _)| ((TOKENS, key), None)).collect();
    changes.extend(args.new_ca.then_some((POLICY_RECORD, None)));
    changes.extend(is_other_store(args, state).then(|| (SHARED_STORE_RECORD, args.deep_store.clone())));
    let put = |((namespace, key), value): ((&str, &str), _)| PutRecord {
        namespace: namespace.to_owned(),
        key: key.to_owned(),
        value,
        if_version: None,
    };
    changes.into_iter().map(put).collect()
}

/// Whether `--deep-store` names a copy of the cluster's store.
fn is_other_store(args: &RecoverArgs, state: &State) -> bool {
    let location = |url: &str| match url.strip_prefix("file://") {
        Some(path) => std::fs::canonicalize(path).unwrap_or_else(|_| path.into()),
        None => PathBuf::from(cluster_ingest::locate::canonical_uri(url)),
    };
    args.deep_store.is_some() && args.deep_store.as_deref().map(location) != shared_store_url(state).map(location)
}

/// Returns the segments that the store lacks.
async fn check_files(store: &SharedStore, state: &State, warnings: &mut Vec<String>) -> Result<Vec<String>> {
    let keys = store.list(&state.cluster().to_string()).await.context("list the deep store")?;
    if let unknown @ 1.. = keys.iter().filter(|key| !state.knows_key(key)).count() {
        warnings.push(format!("{unknown} files in the deep store belong to no committed segment; they are kept"));
    }
    let segments = state.tables().flat_map(|table| table.segments().map(move |segment| (table, segment)));
    let missing: Vec<_> = segments.filter(|(_, segment)| !keys.contains(&*segment.key)).collect();
    if !missing.is_empty() {
        warnings
            .push(format!("{} segments are not in the deep store; only servers can still have them", missing.len()));
    }
    Ok(missing.iter().take(LISTED_MAX).map(|(table, segment)| format!("{}/{}", table.name, segment.name)).collect())
}

/// Swaps the new catalog in, and keeps the old one beside it.
fn install(dir: &DataDir, node: NodeId, state: State) -> Result<()> {
    let prefix = format!("catalog-before-epoch-{}-", state.recovery_epoch());
    let other = tempfile::Builder::new().prefix(&prefix).tempdir_in(dir.root())?;
    DataDir::record_feature_level(dir.root(), state.feature_level())?;
    cluster_consensus::create_with_state(&FileDisk::open(other.path())?, node, Arc::new(state))?;
    let (other, catalog) = (other.keep(), dir.catalog());
    // A plain rename replaces only an empty directory.
    if std::fs::rename(&other, &catalog).is_err() {
        use rustix::fs::{CWD, RenameFlags, renameat_with};
        renameat_with(CWD, &other, CWD, &catalog, RenameFlags::EXCHANGE).context("replace the catalog directory")?;
    }
    Ok(sync_dir(dir.root())?)
}

impl Report {
    fn print(&self) {
        let time = chrono::DateTime::from_timestamp_millis(self.log_time_ms).unwrap_or_default();
        println!("cluster      {}, recovery epoch {}", self.cluster_id, self.recovery_epoch);
        println!("source       {}, up to change {} of {time}", self.source, self.applied_index);
        println!("contents     {} tables, {} segments", self.tables, self.segments);
        for (label, lines) in [
            ("removed", &self.removed),
            ("unreachable", &self.unreachable),
            ("missing", &self.missing_segments),
            ("warning", &self.warnings),
        ] {
            lines.iter().for_each(|line| println!("{label:<13}{}", line.replace(char::is_control, " ")));
        }
        if self.dry_run {
            println!("\nThis was a dry run.");
        } else {
            let replace = if self.removed.is_empty() { "" } else { "replace the removed ones, " };
            println!("\nStart this node, {replace}check the data, then run `gamay catalog resume`.");
        }
    }
}
