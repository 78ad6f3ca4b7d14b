//! Runs the commands of a connection: queries by the broker, those over the catalog beside it, the rest here.

use super::catalog::database;
use super::command::Command;
use super::decode::catalog_value;
use super::dialect::postgres_zone;
use super::error::{PgError, cancelled, no_portal, no_statement, warning};
use super::literals::{Parameters, sample};
use super::prepared::{Lifetime, Portal};
use super::rows::{Column, Formats, Rows, result_columns};
use super::session::Session;
use super::wire::Fault;
use crate::statement::{Bound, Prepared};
use cluster_broker::request::QueryRequest;
use cluster_pgcatalog::{CatalogQuery, Ty, Value};
use cluster_sql::{Description, NOW_IS_TIMESTAMP, Profile, ResultColumn, SqlError};
use cluster_types::Dialect;
use pgwire::messages::PgWireBackendMessage as Out;
use pgwire::messages::response::TransactionStatus;
use pgwire::messages::startup::ParameterStatus;
use shard_plan::Scalar;
use shard_plan::datetime::Zone;
use shard_plan::memory::MemoryBudget;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

impl Session {
    /// Columns of an answer before there is one; with the values of the parameters, where they are known.
    pub(super) async fn columns(
        &mut self,
        command: &Command,
        types: &[Ty],
        values: Option<&Parameters>,
    ) -> Result<Option<Arc<[Column]>>, Fault> {
        Ok(match command {
            Command::Query(prepared) => {
                let bound = match values {
                    Some(values) => values.bind(prepared)?,
                    None if self.is_postgres_dialect() => {
                        prepared.bind_literals(&types.iter().map(|ty| sample(*ty)).collect::<Vec<_>>())?
                    }
                    None => prepared.bind_samples(types)?,
                };
                let (broker, request) = (self.broker.clone(), self.request(&bound)?);
                let planned =
                    self.unless_stopped(async move { broker.described_columns(request, Profile::Mse).await }).await?;
                let (columns, description) = planned.map_err(|error| PgError::of_query(&error, Some(&bound)))?;
                Some(self.result_columns(&columns, &description)?)
            }
            Command::Catalog(prepared, query) => {
                let nulls;
                let values = match values {
                    Some(values) => values.values(),
                    None => {
                        nulls = types.iter().map(|ty| Scalar::Null(crate::types::type_of(*ty))).collect::<Vec<_>>();
                        &nulls
                    }
                };
                Some(self.of_catalog(prepared, query, values).await?.columns)
            }
            Command::Show(name) => Some(self.shown(name.as_deref()).columns),
            Command::Fetch { name, moves: false, .. } => {
                let portal = self.portals.get(name).ok_or_else(|| no_portal(name))?;
                portal.rows.as_ref().map(|(rows, _)| rows.columns.clone())
            }
            _ => None,
        })
    }

    /// Runs a command; rows where it has some.
    pub(super) async fn start(&mut self, command: &Command, values: &Parameters) -> Result<Option<Rows>, Fault> {
        match command {
            Command::Query(prepared) => return Ok(Some(self.of_tables(prepared, values).await?)),
            Command::Catalog(prepared, query) => {
                return Ok(Some(self.of_catalog(prepared, query, values.values()).await?));
            }
            Command::Show(name) => return Ok(Some(self.shown(name.as_deref()))),
            Command::Set { name, value } => {
                let is_zone = name.eq_ignore_ascii_case("TimeZone") && !value.eq_ignore_ascii_case("UTC");
                if is_zone && self.is_postgres_dialect() {
                    postgres_zone(value)?;
                } else if is_zone {
                    let message = "timestamps stay in UTC; SET gamay.timeZone to show them in another zone, or SET dialect = \
                                   'postgres' for PostgreSQL's time zones";
                    self.wire.put(Out::NoticeResponse(warning(message)))?;
                }
                self.settings.set(name, value)?;
                self.tell_setting(name)?;
            }
            Command::SetLocal { name, value } => {
                self.settings.set_local(name, value.as_deref())?;
                self.tell_setting(name)?;
            }
            Command::Reset(name) => {
                self.settings.reset(name.as_deref());
                name.iter().try_for_each(|name| self.tell_setting(name))?;
            }
            Command::Begin => {
                self.status = TransactionStatus::Transaction;
                self.settings.begin_transaction();
            }
            Command::Commit | Command::Rollback => {
                let commit = matches!(command, Command::Commit) && self.status != TransactionStatus::Error;
                self.status = TransactionStatus::Idle;
                self.portals.retain(|_, portal| {
                    if commit && portal.lifetime == Lifetime::SessionOnCommit {
                        portal.lifetime = Lifetime::Session;
                    }
                    portal.lifetime == Lifetime::Session
                });
                self.end_settings(commit)?;
            }
            Command::Savepoint(tag) => {
                if *tag == "ROLLBACK" && self.status == TransactionStatus::Error {
                    self.status = TransactionStatus::Transaction;
                }
            }
            Command::Deallocate("DISCARD ALL", _) => {
                self.settings.reset(None);
                self.statements.clear();
                self.portals.clear();
            }
            Command::Deallocate(_, None) => self.statements.clear(),
            Command::Deallocate(_, Some(name)) => {
                self.statements.remove(name).ok_or_else(|| no_statement(name))?;
            }
            Command::Copy { query, format, header } => {
                let rows = self.of_query(query, values).await?;
                self.copy_out(rows, *format, *header).await?;
            }
            Command::Declare { name, query, hold } => {
                let mut rows = self.of_query(query, values).await?;
                let waiting = Some(self.door.hold(self.broker.user(), &mut rows).await?);
                let portal = Portal {
                    command: Command::clone(query),
                    values: Parameters::NONE,
                    formats: Formats::default(),
                    told: None,
                    bytes: 0,
                    _share: self.hold(query, 0)?,
                    rows: Some((rows, waiting)),
                    cursor: true,
                    lifetime: match (hold, self.status) {
                        (false, _) => Lifetime::Transaction,
                        (true, TransactionStatus::Idle) => Lifetime::Session,
                        (true, _) => Lifetime::SessionOnCommit,
                    },
                };
                self.open(name.clone(), portal)?;
            }
            Command::Fetch { name, count, moves } => {
                let rows = self.portals.get_mut(name).and_then(|portal| portal.rows.as_mut());
                let next = rows.ok_or_else(|| no_portal(name))?.0.take(*count);
                return Ok((!moves).then_some(next));
            }
            Command::Close(None) => self.portals.clear(),
            Command::Close(Some(name)) => {
                self.portals.remove(name).ok_or_else(|| no_portal(name))?;
            }
            Command::Empty | Command::Ignored(_) => {}
        }
        Ok(None)
    }

    async fn of_query(&mut self, query: &Command, values: &Parameters) -> Result<Rows, Fault> {
        match query {
            Command::Query(prepared) => self.of_tables(prepared, values).await,
            Command::Catalog(prepared, query) => self.of_catalog(prepared, query, values.values()).await,
            _ => Err(PgError::new("42601", "DECLARE CURSOR and COPY need a query").into()),
        }
    }

    pub(super) fn end_settings(&mut self, commit: bool) -> Result<(), PgError> {
        self.settings.end_transaction(commit).iter().try_for_each(|name| self.tell_setting(name))
    }

    pub(super) fn tell_setting(&mut self, name: &str) -> Result<(), PgError> {
        let told = self.settings.told().find(|(known, _)| known.eq_ignore_ascii_case(name));
        match told {
            Some((name, value)) => {
                self.wire.put(Out::ParameterStatus(ParameterStatus::new(name.clone(), value.clone())))
            }
            None => Ok(()),
        }
    }

    pub(super) fn shown(&self, name: Option<&str>) -> Rows {
        let text = |text: &str| Value::from(text);
        match name.and_then(|name| self.setting(name)) {
            Some((name, value)) => Rows::of_catalog(vec![(name, Ty::TEXT)], vec![vec![text(&value)]]),
            _ => {
                let columns = ["name", "setting"].map(|name| (name.to_owned(), Ty::TEXT));
                let rows = self.settings.all().iter().map(|(name, value)| vec![text(name), text(value)]);
                Rows::of_catalog(columns.into(), rows.collect())
            }
        }
    }

    pub(super) fn request(&self, bound: &Bound) -> Result<QueryRequest, PgError> {
        let mut options = self.settings.options();
        // To these clients now() is a time.
        options.set(NOW_IS_TIMESTAMP, "true");
        self.add_dialect_options(&mut options)?;
        Ok(QueryRequest { sql: bound.sql.as_str().into(), options, trace: false })
    }

    fn result_columns(&self, columns: &[ResultColumn], description: &Description) -> Result<Arc<[Column]>, PgError> {
        let zone = if self.is_postgres_dialect() { self.zone()? } else { Zone::Utc };
        let columns = result_columns(columns, description, zone);
        let has_other_style =
            || self.settings.get("IntervalStyle").is_some_and(|(_, style)| !style.eq_ignore_ascii_case("postgres"));
        if columns.iter().any(|column| column.ty == Ty::INTERVAL) && has_other_style() {
            return Err(
                PgError::new("0A000", "intervals are written in one style").hint("SET IntervalStyle = postgres")
            );
        }
        Ok(columns)
    }

    pub(super) async fn of_tables(&mut self, prepared: &Prepared, values: &Parameters) -> Result<Rows, Fault> {
        let bound = values.bind(prepared)?;
        let (broker, request) = (self.broker.clone(), self.request(&bound)?);
        let (answer, description) = self.unless_stopped(async move { broker.described_answer(request).await }).await?;
        self.warn_of_differences(&description)?;
        if let Some(error) = &answer.error {
            return Err(PgError::of_query(error, Some(&bound)).into());
        }
        for exception in &answer.response.exceptions {
            self.wire.put(Out::NoticeResponse(warning(&exception.message)))?;
        }
        let rows = answer.rows.ok_or_else(|| PgError::new("XX000", "the answer has neither rows nor an error"))?;
        let columns = self.result_columns(&rows.columns, &description)?;
        Ok(Rows::of_answer(rows, columns))
    }

    pub(super) async fn of_catalog(
        &mut self,
        prepared: &Prepared,
        query: &CatalogQuery,
        values: &[Scalar],
    ) -> Result<Rows, Fault> {
        let mut database = database(&self.broker, &self.settings, self.database, &self.user);
        if self.settings.get(Dialect::OPTION).is_none() {
            database.settings.extend(self.setting(Dialect::OPTION));
        }
        let (query, values) = (query.clone(), values.iter().map(catalog_value).collect::<Vec<_>>());
        let work = move |stop: &(dyn Fn() -> Result<(), SqlError> + Sync), budget: &dyn MemoryBudget| {
            let stop = || stop().map_err(|error| cluster_pgcatalog::Error::new("57014", error.message));
            query.run_within(&database, &values, &stop, Some(budget))
        };
        let (broker, sql) = (self.broker.clone(), prepared.sql.clone());
        let timeout = self.settings.timeout_ms().map(Duration::from_millis);
        let answer = self.unless_stopped(async move { broker.run_within_budget(sql, timeout, work).await }).await?;
        let answer = answer.map_err(PgError::from)?.map_err(|error| PgError::of_catalog(&error, &prepared.sql))?;
        Ok(Rows::of_catalog(answer.columns, answer.rows))
    }

    /// Waits for work, which is dropped when the client cancels it or goes away.
    pub(super) async fn unless_stopped<T>(&mut self, work: impl Future<Output = T>) -> Result<T, Fault> {
        let cancel = self.entry.cancel.clone();
        let mut told = std::pin::pin!(cancel.told.notified());
        // A request that comes while the work takes its first step counts.
        told.as_mut().enable();
        tokio::select! {
            biased;
            done = work => Ok(done),
            () = told => Err(cancelled().into()),
            gone = self.wire.gone() => Err(gone.into()),
        }
    }
}
