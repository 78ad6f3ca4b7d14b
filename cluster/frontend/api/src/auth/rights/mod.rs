//! A config is a request for rights: a node acts on it with its own files, network and secrets.
//!
//! [`needs`] derives those rights. A user must hold the ones that the stored config does not have already, so a table
//! that an administrator set up keeps running, and its other settings can be changed.

mod needs;
mod sources;
#[cfg(test)]
mod tests;

pub(super) use sources::{SourceMap, source_maps};

use super::authorize::denied;
use crate::ApiError;
use cluster_auth::{Permission, Principal, redact};
use cluster_catalog::State;
use cluster_controller::allowed_sources::{ALLOWED_SOURCES, AllowedSources};
use cluster_types::source_keys::{KeyClass, classify};
use cluster_types::{FieldSpec, Schema, TableConfig};
use needs::{Need, Right, needs};
use serde_json::Value;

/// Checks a table config, with its secrets restored, against the one that it would replace.
pub(super) fn check_config(
    user: &Principal,
    state: &State,
    config: &TableConfig,
    stored: Option<&TableConfig>,
) -> Result<(), ApiError> {
    if user.is_admin() {
        return Ok(());
    }
    let name = config.name().map_err(cluster_controller::Error::from)?;
    let granted = needs(stored.unwrap_or(&TableConfig::new(&name, config.table_type)), state);
    let has_rows = !state.resolve(&name.raw()).is_empty();
    let sources = AllowedSources::of(state);
    for Need { setting, right, .. } in needs(config, state).into_iter().filter(|need| !granted.contains(need)) {
        let missing = match right {
            Right::Permission(Permission::Delete) if !has_rows => continue,
            Right::Permission(permission) if user.may(permission, &name.raw()) => continue,
            Right::Permission(permission) => format!("{permission} on table `{}`", name.raw()),
            Right::Path(uri) if sources.allows_path(&uri) => continue,
            Right::Addresses(list) if sources.allows_addresses(&list) => continue,
            Right::Path(_) | Right::Addresses(_) => format!("a connection, or an entry in {ALLOWED_SOURCES},"),
            Right::Connection(connection) if super::connections::is_open_to(state, &connection, &name.raw()) => {
                continue;
            }
            Right::Connection(connection) => format!("table `{}` among the tables of `{connection}`", name.raw()),
            Right::Variable(_) => "a connection, or to be an administrator,".to_owned(),
        };
        return Err(denied(user, &format!("{missing} to set `{setting}`")));
    }
    Ok(())
}

/// A column that is dropped or converted loses its values at the next rewrite. One that gets another role or time format
/// changes what rollups merge and what retention drops.
pub(super) fn discards_values(old: &Schema, new: &Schema) -> bool {
    let is_reinterpreted = |old: &FieldSpec| new.column(&old.name).is_some_and(|new| new.role != old.role);
    old.check_widening_evolution(new).is_err() || old.columns().iter().any(is_reinterpreted)
}

/// Checks the URI of a push.
pub(crate) fn check_push_source(state: &State, uri: &str) -> Result<(), ApiError> {
    let Some(user) = super::caller::principal().filter(|user| !user.is_admin()) else { return Ok(()) };
    if cluster_controller::push_source::is_listed(state, uri) && !AllowedSources::of(state).is_internal_path(uri) {
        return Ok(());
    }
    Err(denied(&user, &format!("an entry in {ALLOWED_SOURCES} to push from this URI")))
}

/// Fails if a secret that was `sent` as a mask would be used elsewhere than in `stored`. For a user who is not an
/// administrator, another topic or file pattern counts as elsewhere.
pub(super) fn check_masks(user: &Principal, sent: &Value, restored: &Value, stored: &Value) -> Result<(), ApiError> {
    let (sent, stored) = (source_maps(sent), source_maps(stored));
    let restored = source_maps(restored);
    let is_target = |class| match class {
        KeyClass::Resource | KeyClass::Path => !user.is_admin(),
        class => sources::is_binding(class) && class != KeyClass::Secret,
    };
    for map in &sent {
        let is_masked = |(key, value): &(&str, String)| classify(key).is_some() && value.contains(redact::MASK);
        let Some((key, _)) = map.settings().find(is_masked) else { continue };
        if sources::group_settings(&restored, &map.group, is_target)
            != sources::group_settings(&stored, &map.group, is_target)
        {
            return Err(ApiError::bad_request(format!(
                "`{key}` is masked, but the address, protocol or source that it is used with has changed; send its value"
            )));
        }
    }
    Ok(())
}
