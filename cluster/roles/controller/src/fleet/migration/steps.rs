//! What a host step covers, what shows that it took effect, and how long it may run.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::Mode;
use crate::fleet::check_range;
use crate::{Error, Result};

const TIMEOUT_SECONDS_DEFAULT: u32 = 2 * 3600;
const TIMEOUT_SECONDS_MAX: u32 = 7 * 24 * 3600;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Unit {
    Host,
    #[default]
    Instance,
}

impl Unit {
    /// Groups the nodes that take a step together, in the order of each group's first. They come with their host ids.
    pub(super) fn group<'a, T>(self, nodes: impl Iterator<Item = (Option<&'a str>, T)>) -> Vec<Vec<T>> {
        let (mut groups, mut by_host) = (Vec::<Vec<T>>::new(), BTreeMap::new());
        for (host_id, node) in nodes {
            let at = match host_id.filter(|_| self == Unit::Host) {
                Some(host_id) => *by_host.entry(host_id).or_insert(groups.len()),
                None => groups.len(),
            };
            groups.resize_with(groups.len().max(at + 1), Vec::new);
            groups[at].push(node);
        }
        groups
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Expect {
    Restart,
    #[default]
    Nothing,
}

/// The default is how a migration runs that was stored without these options.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Steps {
    pub unit: Unit,
    pub expect: Expect,
    pub step_timeout_seconds: Option<u32>,
}

/// The options of a new migration's steps.
#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StepOptions {
    unit: Option<Unit>,
    expect: Option<Expect>,
    step_timeout_seconds: Option<u32>,
}

impl StepOptions {
    /// Leaves the keys of a [`MigrationRequest`](super::MigrationRequest) in the request's body.
    pub fn take_from(body: &mut Value) -> serde_json::Result<StepOptions> {
        let take = |key: &str| body.as_object_mut()?.remove_entry(key);
        serde_json::from_value(["unit", "expect", "stepTimeoutSeconds"].into_iter().filter_map(take).collect())
    }

    pub(super) fn resolve(self, mode: Mode) -> Result<Steps> {
        let timeout = self.step_timeout_seconds.unwrap_or(TIMEOUT_SECONDS_DEFAULT);
        check_range("stepTimeoutSeconds", timeout, 1, TIMEOUT_SECONDS_MAX)?;
        let (unit, expect) = match (mode, self.unit, self.expect) {
            (Mode::InPlace, unit, expect) => (unit.unwrap_or(Unit::Host), expect.unwrap_or(Expect::Restart)),
            // Each node gets a replacement of its own, whose joining is the step's effect.
            (Mode::OutOfPlace, None, None) => (Unit::Instance, Expect::Nothing),
            _ => return Err(Error::Invalid("unit and expect apply only to a migration in place".to_owned())),
        };
        Ok(Steps { unit, expect, step_timeout_seconds: Some(timeout) })
    }
}
