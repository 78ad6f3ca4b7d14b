//! Keeps the tables of a restore disabled, so that no query or backup reads one before it has its rows.

use super::client::{Answer, Client, encode};
use anyhow::{Context, Result, ensure};
use serde_json::Value;

pub(super) const INCOMPLETE: &str = "it is incomplete; run the restore again with --replace";

#[derive(PartialEq)]
enum State {
    Enabled,
    Disabled,
    /// Created disabled, as a restore does.
    NeverEnabled,
}

/// Whether a table, or its half `suffix`, has exactly this name. The controller also finds names that differ by case.
pub(super) fn exists(controller: &Client, table: &str, suffix: &str) -> Result<bool> {
    let found = controller.get_latest(&format!("/tableConfigs/{}{suffix}", encode(table)))?;
    match found.status {
        404 => Ok(false),
        400..500 => Ok(true),
        _ => Ok(found.success()?["tableName"] == table),
    }
}

/// The response is `true` if the user has the permission on the table.
pub(super) fn verify_permission(controller: &Client, table: &str, permission: &str) -> Result<Answer> {
    controller.get(&format!("/auth/verify?accessType={permission}&tableName={}", encode(table)))
}

/// Below feature level 5 the new halves are only paused, so the caller must disable them too.
pub(super) fn create_disabled(controller: &Client, table: &str, documents: &Value) -> Result<()> {
    let exists = exists(controller, table, "")?;
    let store = |option: &str| match exists {
        true => controller.put(&format!("/tableConfigs/{}?{option}=true", encode(table)), documents),
        false => controller.post(&format!("/tableConfigs?{option}=true"), documents),
    };
    let created = store("disabled")?;
    if created.status != 400 {
        return created.success().map(drop);
    }
    store("paused")?.success()?;
    eprintln!("warning: `{table}` answers as empty for an instant, because the cluster's upgrade is not finalized");
    Ok(())
}

/// Stores the config of an offline table and fills it. `push_segments` is told whether it replaces segments.
pub(super) fn restore_offline(
    controller: &Client,
    table: &str,
    documents: &Value,
    push_segments: impl FnOnce(bool) -> Result<()>,
) -> Result<()> {
    let how_to_enable = format!("enable it with PUT {}?state=enable", state_path(table, "OFFLINE"));
    if exists(controller, table, "")? {
        controller.put(&format!("/tableConfigs/{}", encode(table)), documents)?.success()?;
        match state(controller, table, "OFFLINE")? {
            State::Enabled => return push_segments(true),
            State::Disabled => {
                push_segments(true)?;
                eprintln!("note: `{table}` is restored and stays disabled; {how_to_enable}");
                return Ok(());
            }
            State::NeverEnabled => push_segments(true).context(INCOMPLETE)?,
        }
    } else if may_disable(controller, table)? {
        create_disabled(controller, table, documents)?;
        set_state(controller, table, "OFFLINE", "disable").and_then(|()| push_segments(false)).context(INCOMPLETE)?;
    } else {
        controller.post("/tableConfigs", documents)?.success()?;
        eprintln!("warning: `{table}` answers as empty until it is restored, because this user cannot disable it");
        return push_segments(false)
            .context("it is empty; with UPDATE and DELETE, run the restore again with --replace");
    }
    set_state(controller, table, "OFFLINE", "enable").with_context(|| format!("it has its rows; {how_to_enable}"))
}

/// Refuses to back up a partly restored table, which would replace what may be the only complete copy.
/// `halves` are its configs, and `saved_realtime` says that the backup has a REALTIME half.
pub(super) fn check_restore_finished(
    controller: &Client,
    table: &str,
    halves: &Value,
    saved_realtime: bool,
) -> Result<()> {
    // Between dropping the REALTIME half and creating it, a restore leaves only the disabled OFFLINE half.
    let lost_realtime = saved_realtime && halves.get("realtime").is_none();
    for half in ["OFFLINE", "REALTIME"].into_iter().filter(|half| halves.get(half.to_lowercase()).is_some()) {
        let state = state(controller, table, half)?;
        ensure!(
            state == State::Enabled || (state == State::Disabled && !lost_realtime),
            "table `{table}` is disabled, and its restore may be unfinished; finish that with \
             `gamay restore --replace`, or enable the table if nobody is restoring it"
        );
    }
    Ok(())
}

fn may_disable(controller: &Client, table: &str) -> Result<bool> {
    let verified = verify_permission(controller, table, "UPDATE")?;
    // The first release has no such route.
    Ok(verified.status != 404 && verified.success()? == true)
}

/// `Enabled` also if the half does not exist, or the user may not read it.
fn state(controller: &Client, table: &str, half: &str) -> Result<State> {
    let found = controller.get_latest(&state_path(table, half))?;
    if matches!(found.status, 403 | 404) {
        return Ok(State::Enabled);
    }
    Ok(match found.success()? {
        body if body["neverEnabled"] == true => State::NeverEnabled,
        body if body["state"] == "disabled" => State::Disabled,
        _ => State::Enabled,
    })
}

pub(super) fn set_state(controller: &Client, table: &str, half: &str, state: &str) -> Result<()> {
    controller.put_empty(&format!("{}?state={state}", state_path(table, half)))?.success().map(drop)
}

fn state_path(table: &str, half: &str) -> String {
    format!("/tables/{}_{half}/state", encode(table))
}
