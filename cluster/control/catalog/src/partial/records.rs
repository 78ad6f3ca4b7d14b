//! Which records a subscriber gets. Those of an unlisted namespace stay on the controllers and minions.

use cluster_types::TableIncarnation;

use super::diff::{changed, changed_by};
use crate::State;

const SHARED: [&str; 9] = [
    "auth.oidc",
    "auth.tokens",
    "auth.users",
    "broker.quotaExempt",
    "cluster",
    "cluster.health",
    "cluster.recovery",
    "quota.applications",
    "quota.databases",
];
/// Their keys are a table's number, alone or before a slash.
const BY_KEY: [&str; 4] = ["deleted.latest", "deleted.rows", "retention.blockers", "stream.followers"];
/// A table's number and a dot follow.
const BY_NAMESPACE: &str = "task.table.";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Owner {
    Cluster,
    Table(TableIncarnation),
}

/// A namespace and a key.
pub(super) type RecordKey = (String, String);

pub(super) fn owner(namespace: &str, key: &str) -> Option<Owner> {
    let number = match namespace.strip_prefix(BY_NAMESPACE) {
        Some(rest) => rest.split('.').next()?,
        None if BY_KEY.contains(&namespace) => key.split('/').next()?,
        None => return SHARED.contains(&namespace).then_some(Owner::Cluster),
    };
    Some(Owner::Table(TableIncarnation(number.parse().ok()?)))
}

impl State {
    pub(super) fn records_of(&self, wanted: Owner) -> Vec<RecordKey> {
        let mut found = Vec::new();
        let mut add = |namespace: &str, prefix: &str| {
            let rows = self.records.get(namespace).into_iter().flat_map(|rows| rows.range(prefix.to_owned()..));
            let keys = rows.map(|(key, _)| key).take_while(|key| key.starts_with(prefix));
            let own = keys.filter(|key| owner(namespace, key) == Some(wanted));
            found.extend(own.map(|key| (namespace.to_owned(), key.clone())));
        };
        match wanted {
            Owner::Cluster => SHARED.iter().for_each(|namespace| add(namespace, "")),
            Owner::Table(table) => {
                BY_KEY.iter().for_each(|namespace| add(namespace, &table.to_string()));
                let prefix = format!("{BY_NAMESPACE}{table}.");
                let namespaces = self.records.range(prefix.clone()..).map(|(namespace, _)| namespace);
                namespaces.take_while(|name| name.starts_with(&prefix)).for_each(|namespace| add(namespace, ""));
            }
        }
        found
    }

    /// The records that differ from those of `base`, if any subscriber gets them.
    pub(super) fn changed_records(&self, base: &State) -> Vec<(Owner, RecordKey)> {
        let (mut found, empty) = (Vec::new(), imbl::OrdMap::new());
        for namespace in changed_by(&base.records, &self.records, imbl::OrdMap::ptr_eq) {
            let [old, new] = [base, self].map(|state| state.records.get(&namespace).unwrap_or(&empty));
            let owned = |key: &String| Some((owner(&namespace, key)?, (namespace.clone(), key.clone())));
            found.extend(changed(old, new).filter_map(owned));
        }
        found
    }
}
