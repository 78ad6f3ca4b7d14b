//! Chooses a session's dialect, and tells a session without one where PostgreSQL would answer differently.

use super::error::{PgError, warning};
use super::session::Session;
use crate::POSTGRES_DATABASE;
use cluster_sql::{COMPARE_WITH_POSTGRES, Description, QueryOptions};
use cluster_types::Dialect;
use pgwire::messages::PgWireBackendMessage as Out;
use shard_plan::datetime::Zone;

const DIFFERENCES_SHOWN: usize = 8;

impl Session {
    /// The client's own settings come after this and override it.
    pub(super) fn choose_dialect(&mut self, database: Option<&str>) -> Result<(), PgError> {
        let dialect = if database == Some(POSTGRES_DATABASE) {
            self.database = POSTGRES_DATABASE;
            Some(Dialect::Postgres)
        } else {
            Dialect::of_port(self.broker.view().state().configs(), &self.user)
        };
        dialect.map_or(Ok(()), |dialect| self.settings.set(Dialect::OPTION, dialect.name()))
    }

    fn dialect(&self) -> Option<Dialect> {
        Dialect::of_query(&self.settings.get(Dialect::OPTION)?.1).ok()
    }

    /// A setting's name and value. A session without a dialect has the cluster's.
    pub(super) fn setting(&self, name: &str) -> Option<(String, String)> {
        let of_cluster =
            || Dialect::of_cluster(self.broker.view().state().configs()).unwrap_or_default().name().to_owned();
        let is_dialect = [Dialect::OPTION, Dialect::CLUSTER_CONFIG].iter().any(|key| key.eq_ignore_ascii_case(name));
        self.settings.get(name).cloned().or_else(|| is_dialect.then(|| (Dialect::OPTION.to_owned(), of_cluster())))
    }

    pub(super) fn is_postgres_dialect(&self) -> bool {
        self.dialect() == Some(Dialect::Postgres)
    }

    /// The zone of `timestamptz` values.
    pub(super) fn zone(&self) -> Result<Zone, PgError> {
        match self.settings.get("gamay.timeZone") {
            Some((_, name)) => Zone::parse(name).map_err(|error| PgError::new("22023", error.to_string())),
            None => postgres_zone(self.settings.get("TimeZone").map_or("UTC", |(_, name)| name)),
        }
    }

    pub(super) fn add_dialect_options(&self, options: &mut QueryOptions) -> Result<(), PgError> {
        let hides_warnings =
            self.settings.get("client_min_messages").is_some_and(|(_, at)| at.eq_ignore_ascii_case("error"));
        match self.dialect() {
            Some(Dialect::Postgres) => options.set("timeZone", &self.zone()?.name()),
            None if !hides_warnings => options.set(COMPARE_WITH_POSTGRES, &self.zone().unwrap_or(Zone::Utc).name()),
            _ => {}
        }
        Ok(())
    }

    pub(super) fn warn_of_differences(&mut self, description: &Description) -> Result<(), PgError> {
        let differences = &description.postgres_differences;
        if differences.is_empty() {
            return Ok(());
        }
        let message = format!(
            "PostgreSQL may give another result because of {}; SET dialect = 'postgres' or connect to the database \
             {POSTGRES_DATABASE} for its result, or SET dialect = 'gamay' to keep this one without a warning",
            differences[..differences.len().min(DIFFERENCES_SHOWN)].join(", ")
        );
        self.wire.put(Out::NoticeResponse(warning(&message)))
    }
}

pub(super) fn postgres_zone(name: &str) -> Result<Zone, PgError> {
    let name = if name.eq_ignore_ascii_case("local") { "UTC" } else { name };
    Zone::parse_postgres_setting(name).map_err(|error| PgError::new("22023", error.to_string()))
}
