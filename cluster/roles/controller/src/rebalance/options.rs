//! Pinot's rebalance options.

use cluster_types::did_you_mean;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

const ATTEMPTS_MAX: u32 = 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(super) enum Minimize {
    Enable,
    Disable,
    Default,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Options {
    pub dry_run: bool,
    pub(super) pre_checks: bool,
    pub(super) disable_summary: bool,
    pub(super) verbose_result: bool,
    pub(super) reassign_instances: bool,
    pub(super) include_consuming: bool,
    pub(super) minimize_data_movement: Minimize,
    pub(super) bootstrap: bool,
    pub(super) downtime: bool,
    pub(super) allow_peer_download_data_loss: bool,
    pub(super) min_available_replicas: i32,
    pub(super) low_disk_mode: bool,
    pub(super) best_efforts: bool,
    pub(super) batch_size_per_server: i32,
    pub(super) external_view_stabilization_timeout_in_ms: u64,
    pub(super) max_attempts: u32,
    pub(super) retry_initial_delay_in_ms: u32,
    pub(super) disk_utilization_threshold: f64,
    pub(super) force_commit: bool,
    pub(super) force: bool,
    /// Empty accepts any plan.
    pub(super) plan_id: String,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            dry_run: false,
            pre_checks: true,
            disable_summary: false,
            verbose_result: false,
            reassign_instances: true,
            include_consuming: true,
            minimize_data_movement: Minimize::Enable,
            bootstrap: false,
            downtime: false,
            allow_peer_download_data_loss: false,
            min_available_replicas: -1,
            low_disk_mode: false,
            best_efforts: false,
            batch_size_per_server: 50,
            external_view_stabilization_timeout_in_ms: 3_600_000,
            max_attempts: 3,
            retry_initial_delay_in_ms: 30_000,
            disk_utilization_threshold: -1.0,
            force_commit: false,
            force: false,
            plan_id: String::new(),
        }
    }
}

impl Options {
    /// Each option's name and explanation.
    pub const HELP: [(&str, &str); 21] = [
        ("dryRun", "Show the plan and change nothing"),
        ("preChecks", "Include the results of the pre-checks, which always run"),
        ("disableSummary", "Leave out the summary"),
        ("verboseResult", "Include the target servers of every segment"),
        ("reassignInstances", "Let replica groups and numInstances select new servers"),
        ("includeConsuming", "Move stream partitions, with the segments that belong to them"),
        ("minimizeDataMovement", "DISABLE selects the servers of replica groups and numInstances afresh"),
        ("bootstrap", "Place all segments afresh, which moves most of them"),
        ("downtime", "Release old replicas without waiting for new ones, if a shared deep store has the segment"),
        ("allowPeerDownloadDataLoss", "Apply downtime without a shared deep store too, which can lose segments"),
        ("minAvailableReplicas", "Replicas that keep serving when one is dropped early; -N means all but N"),
        ("lowDiskMode", "Let a full server drop replicas before their replacements are loaded"),
        ("bestEfforts", "After the last attempt, skip the moves that are stuck instead of failing"),
        ("batchSizePerServer", "Segments that a server is given to load at a time; -1 is unlimited"),
        ("externalViewStabilizationTimeoutInMs", "An attempt fails after this long without progress"),
        ("maxAttempts", "Attempts before the job fails"),
        ("retryInitialDelayInMs", "Delay before the second attempt; it doubles for each further one"),
        ("diskUtilizationThreshold", "The share of a disk that moves may fill; -1 uses the cluster config"),
        ("forceCommit", "Commit a consuming segment when its partition starts to move"),
        ("force", "Start even if a pre-check reports an error"),
        ("planId", "Refuse to start unless the plan is the one that a dry run showed under this id"),
    ];

    /// Pinot's options for polling and bookkeeping that Gamay does not do. They are reported as ignored.
    pub const IGNORED: [&str; 7] = [
        "externalViewCheckIntervalInMs",
        "heartbeatIntervalInMs",
        "heartbeatTimeoutInMs",
        "updateTargetTier",
        "forceCommitBatchSize",
        "forceCommitBatchStatusCheckIntervalMs",
        "forceCommitBatchStatusCheckTimeoutMs",
    ];

    pub fn set(&mut self, name: &str, text: &str) -> Result<(), String> {
        self.set_or_suggest(name, text, &[])
    }

    /// Like `set`. The error for an unknown name may also suggest one of the caller's own options.
    pub fn set_or_suggest(&mut self, name: &str, text: &str, other_names: &[&str]) -> Result<(), String> {
        let mut all = json!(self);
        if all.get(name).is_none() {
            let own = all.as_object().into_iter().flatten().map(|(key, _)| key.as_str());
            let nearest = did_you_mean(name, own.chain(other_names.iter().copied()));
            let hint = nearest.map(|nearest| format!("; did you mean `{nearest}`?")).unwrap_or_default();
            return Err(format!("`{name}` is not a rebalance option{hint}"));
        }
        let value = &mut all[name];
        *value = match value {
            Value::String(_) => json!(text.to_ascii_uppercase()),
            _ => serde_json::from_str(&text.to_ascii_lowercase()).unwrap_or_else(|_| json!(text)),
        };
        *self = serde_json::from_value(all).map_err(|error| format!("{name}: {error}"))?;
        let expected = match name {
            "batchSizePerServer" if self.batch_size_per_server < 1 && text != "-1" => "positive or -1".to_owned(),
            "maxAttempts" if !(1..=ATTEMPTS_MAX).contains(&self.max_attempts) => format!("from 1 to {ATTEMPTS_MAX}"),
            "diskUtilizationThreshold" if self.disk_utilization_threshold > 1.0 => "at most 1".to_owned(),
            "externalViewStabilizationTimeoutInMs" if self.external_view_stabilization_timeout_in_ms < 1000 => {
                "at least 1000".to_owned()
            }
            _ => return Ok(()),
        };
        Err(format!("{name} must be {expected}, not {text}"))
    }

    pub(super) fn batch_size(&self) -> u64 {
        u64::try_from(self.batch_size_per_server).unwrap_or(u64::MAX)
    }

    /// Never 0: only `downtime` releases the last serving replica.
    pub(super) fn min_available(&self, replication: usize) -> usize {
        let count = self.min_available_replicas.unsigned_abs() as usize;
        if self.min_available_replicas < 0 { replication.saturating_sub(count) } else { count }.max(1)
    }

    pub(super) fn disk_threshold(&self, settings: &crate::settings::Settings) -> f64 {
        let configured = f64::from(settings.rebalance_disk_permille) / 1000.0;
        if self.disk_utilization_threshold < 0.0 { configured } else { self.disk_utilization_threshold }
    }
}
