//! Rebalance jobs in the shapes of Pinot's status responses.

use cluster_catalog::State;
use cluster_catalog::jobs::{Job, JobStatus};
use serde_json::{Map, Value, json};

use super::group::members;
use super::{Progress, TableParams};

fn pinot_status(job: &Job) -> &'static str {
    match job.status {
        JobStatus::Done => "DONE",
        JobStatus::Failed => "FAILED",
        JobStatus::Cancelled => "CANCELLED",
        _ => "IN_PROGRESS",
    }
}

fn seconds_to_finish(job: &Job) -> i64 {
    if job.status.is_finished() { (job.updated_ms - job.created_ms) / 1000 } else { 0 }
}

fn percent(part: u64, whole: u64) -> f64 {
    100.0 * part as f64 / whole.max(1) as f64
}

/// `progress` and `jobStatus` are Gamay's additions.
pub fn of_table_job(job: &Job, now_ms: i64) -> serde_json::Result<Value> {
    let (progress, params) = (Progress::of(job)?, job.params::<TableParams>()?);
    let Progress { total, remaining, .. } = progress;
    let eta = |left: u64| if left == 0 { 0 } else { progress.eta_seconds.map_or(-1, |eta| eta.expected as i64) };
    let overall = json!({
        "totalSegmentsToBeAdded": total.additions,
        "totalSegmentsToBeDeleted": total.removals,
        "totalRemainingSegmentsToBeAdded": remaining.additions,
        "totalRemainingSegmentsToBeDeleted": remaining.removals,
        "totalRemainingSegmentsToConverge": progress.converging,
        "totalSegmentsForceCommitted": progress.force_committed,
        "percentageRemainingSegmentsToBeAdded": percent(remaining.additions, total.additions),
        "percentageRemainingSegmentsToBeDeleted": percent(remaining.removals, total.removals),
        "estimatedTimeToCompleteAddsInSeconds": eta(remaining.additions),
        "estimatedTimeToCompleteDeletesInSeconds": eta(remaining.removals),
        "averageSegmentSizeInBytes": total.bytes / total.additions.max(1),
        "totalEstimatedDataToBeMovedInBytes": total.bytes,
        "startTimeMs": job.created_ms,
    });
    let convergence =
        |moves: usize, replicas: u64| json!({"segmentsToRebalance": moves, "replicasToRebalance": replicas});
    Ok(json!({
        "tableRebalanceProgressStats": {
            "status": pinot_status(job),
            "startTimeMs": job.created_ms,
            "timeToFinishInSeconds": seconds_to_finish(job),
            "completionStatusMsg": job.message,
            "initialToTargetStateConvergence": convergence(progress.total_moves, total.additions),
            "currentToTargetConvergence": convergence(progress.remaining_moves, remaining.additions),
            "externalViewToIdealStateConvergence": {"replicasToRebalance": progress.converging},
            "rebalanceProgressStatsOverall": overall,
            // Moves start as servers have room, so the whole job is one step.
            "rebalanceProgressStatsCurrentStep": overall,
        },
        "timeElapsedSinceStartInSeconds": (now_ms - job.created_ms).max(0) / 1000,
        "tableRebalanceContext": {
            "jobId": job.id,
            "originalJobId": job.id,
            "attemptId": attempts(job, &params, &progress),
            "config": params.options,
        },
        "tableName": params.table_name,
        "jobStatus": job.status,
        "progress": progress,
    }))
}

/// Counts automatic and manual retries. A timeout that ended the job started no attempt.
pub(crate) fn attempts(job: &Job, params: &TableParams, progress: &Progress) -> u32 {
    job.attempt + progress.timeouts - progress.timeouts / params.options.max_attempts
}

pub fn of_tenant_job(state: &State, job: &Job, now_ms: i64) -> serde_json::Result<Value> {
    let (mut statuses, mut ids) = (Map::new(), Map::new());
    for (table, child) in members(state, job)? {
        let Some(table) = state.table(table) else { continue };
        let status = match child.map(|child| child.status) {
            None if job.status.is_finished() => "NOT_SCHEDULED",
            None => "IN_QUEUE",
            Some(JobStatus::Done) => "DONE",
            Some(JobStatus::Cancelled) => "CANCELLED",
            Some(JobStatus::Failed) => "ABORTED",
            Some(_) => "REBALANCING",
        };
        statuses.insert(table.name.clone(), json!(status));
        ids.extend(child.map(|child| (table.name.clone(), json!(child.id))));
    }
    Ok(json!({
        "tenantRebalanceProgressStats": {
            "totalTables": statuses.len(),
            "remainingTables": statuses.values().filter(|status| *status == "IN_QUEUE" || *status == "REBALANCING").count(),
            "tableStatusMap": statuses,
            "tableRebalanceJobIdMap": ids,
            "startTimeMs": job.created_ms,
            "timeToFinishInSeconds": seconds_to_finish(job),
            "completionStatusMsg": job.message,
        },
        "timeElapsedSinceStartInSeconds": (now_ms - job.created_ms).max(0) / 1000,
        "jobStatus": job.status,
    }))
}
