//! One connection from its first message to its last.

use super::command::{Command, Context, split};
use super::error::{PgError, cancelled};
use super::literals::Parameters;
use super::login::log_in;
use super::prepared::{Portal, Statement};
use super::rows::{Formats, Rows, description};
use super::settings::Settings;
use super::startup::begin;
use super::wire::{Fault, Wire};
use super::{CONNECTIONS, Entry, Postgres};
use cluster_auth::Share;
use cluster_base::net::serve::stopped;
use cluster_broker::Broker;
use pgwire::messages::response::{CommandComplete, EmptyQueryResponse, ReadyForQuery, TransactionStatus};
use pgwire::messages::startup::{
    Authentication, BackendKeyData, NegotiateProtocolVersion, ParameterStatus, SecretKey, Startup,
};
use pgwire::messages::{PgWireBackendMessage as Out, PgWireFrontendMessage as In};
use std::collections::HashMap;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::{oneshot, watch};

/// Time for the messages before the first query.
const STARTUP: Duration = Duration::from_secs(30);

/// Negotiation carries the major version too.
const PROTOCOL_3_0: i32 = 3 << 16;

pub(super) struct Session {
    pub(super) door: Arc<Postgres>,
    /// Limited to the tables that the user may read.
    pub(super) broker: Arc<Broker>,
    _connection: Share,
    pub(super) wire: Wire,
    pub(super) entry: Entry,
    pub(super) user: String,
    /// The name that the catalog gives the database.
    pub(super) database: &'static str,
    pub(super) settings: Settings,
    pub(super) status: TransactionStatus,
    pub(super) statements: HashMap<String, Statement>,
    pub(super) portals: HashMap<String, Portal>,
    /// An error has been told: what follows is skipped until Sync.
    skipping: bool,
}

pub async fn run(
    stream: TcpStream,
    door: Arc<Postgres>,
    evicted: oneshot::Receiver<()>,
    mut stop: watch::Receiver<bool>,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let client = stream.peer_addr()?.ip();
    let mut wire = Wire::new(stream, door.security.is_some());
    let begun = tokio::select! {
        begun = tokio::time::timeout(STARTUP, begin(&mut wire, &door)) => begun,
        _ = evicted => Ok(Err(too_many_connections())),
        () = stopped(&mut stop) => return Ok(()),
    };
    let startup = match begun {
        Ok(Ok(Some(startup))) => startup,
        Ok(Err(fault)) => return end(wire, fault).await,
        // The client is gone, wanted to cancel, or said nothing.
        Ok(Ok(None)) | Err(_) => return Ok(()),
    };
    let Ok(_slot) = door.slots.clone().try_acquire_owned() else {
        return end(wire, too_many_connections()).await;
    };
    let user = startup.parameters.get("user").cloned().unwrap_or_else(|| "gamay".to_owned());
    let entry = door.enter();
    let mut session = Session {
        settings: Settings::new(&user),
        broker: door.broker.clone(),
        _connection: Share::default(),
        door,
        wire,
        entry,
        user,
        database: crate::DATABASE,
        status: TransactionStatus::Idle,
        statements: HashMap::new(),
        portals: HashMap::new(),
        skipping: false,
    };
    let ended = async {
        session.greet(&startup, client).await?;
        let login = session.door.security.clone().zip(session.broker.user().cloned());
        let mut revoked = std::pin::pin!(async {
            match &login {
                Some((security, user)) => security.authenticator.revoked(user).await,
                None => std::future::pending().await,
            }
        });
        loop {
            let message = tokio::select! {
                biased;
                message = session.wire.receive() => message?,
                () = &mut revoked => return Err(user_changed()),
                () = stopped(&mut stop) => return Err(PgError::fatal("57P01", "the node is stopping").into()),
            };
            match message {
                None | Some(In::Terminate(_)) => return Ok(()),
                Some(message) => session.take(message).await?,
            }
        }
    };
    let ended = ended.await;
    match ended {
        Ok(()) => Ok(()),
        Err(fault) => end(session.wire, fault).await,
    }
}

fn user_changed() -> Fault {
    PgError::fatal("28000", "the user was changed or the token has ended; connect again").into()
}

fn too_many_connections() -> Fault {
    let message = format!("too many connections: the limit is {CONNECTIONS}");
    PgError::fatal("53300", message).hint("close idle connections or use a pool").into()
}

async fn end(mut wire: Wire, fault: Fault) -> io::Result<()> {
    match fault {
        Fault::Io(error) => Err(error),
        Fault::Told(error) => {
            let _ = wire.put(Out::ErrorResponse(PgError { fatal: true, ..error }.response("", 0)));
            wire.close().await;
            Ok(())
        }
    }
}

impl Session {
    async fn greet(&mut self, startup: &Startup, client: IpAddr) -> Result<(), Fault> {
        let later: Vec<String> = startup.parameters.keys().filter(|name| name.starts_with("_pq_.")).cloned().collect();
        if startup.protocol_number_minor > 0 || !later.is_empty() {
            self.wire.put(Out::NegotiateProtocolVersion(NegotiateProtocolVersion::new(PROTOCOL_3_0, later)))?;
        }
        if let Some(security) = &self.door.security {
            let login = tokio::time::timeout(STARTUP, log_in(&mut self.wire, security, &self.user, client));
            let principal = login.await.map_err(io::Error::from)??;
            self._connection = self.door.connection_shares.try_take(Some(&principal), 1).ok_or_else(|| {
                let message = format!("too many connections for user \"{}\"", self.user);
                PgError::fatal("53300", message).hint("close idle connections or use a pool")
            })?;
            self.broker = self.broker.for_user(&principal);
        }
        self.wire.put(Out::Authentication(Authentication::Ok))?;
        self.choose_dialect(startup.parameters.get("database").map(String::as_str))?;
        for (name, value) in &startup.parameters {
            match name.as_str() {
                "user" | "database" | "replication" => {}
                // `-c name=value` for each setting.
                "options" => {
                    for option in value.split("-c").filter_map(|option| option.trim().split_once('=')) {
                        self.settings.set(option.0.trim(), option.1.trim())?;
                    }
                }
                name if name.starts_with("_pq_.") => {}
                name => self.settings.set(name, value)?,
            }
        }
        self.settings.begin();
        for (name, value) in self.settings.told() {
            self.wire.put(Out::ParameterStatus(ParameterStatus::new(name.clone(), value.clone())))?;
        }
        let (pid, secret) = self.entry.key;
        self.wire.put(Out::BackendKeyData(BackendKeyData::new(pid, SecretKey::I32(secret))))?;
        self.ready().await
    }

    async fn ready(&mut self) -> Result<(), Fault> {
        if self.status == TransactionStatus::Idle {
            self.end_settings(true)?;
        }
        self.wire.put(Out::ReadyForQuery(ReadyForQuery::new(self.status)))?;
        Ok(self.wire.flush().await?)
    }

    /// Handles one message. What goes wrong with a query is told, and the connection goes on.
    async fn take(&mut self, message: In) -> Result<(), Fault> {
        // Ending the connection also drops cursors that were opened under the old permissions.
        if let (Some(security), Some(principal)) = (&self.door.security, self.broker.user())
            && !security.authenticator.is_current(principal)
        {
            return Err(user_changed());
        }
        match message {
            In::Query(query) => {
                self.skipping = false;
                self.drop_portals();
                self.simple(&query.query).await?;
                return self.ready().await;
            }
            In::Sync(_) => {
                self.skipping = false;
                self.drop_portals();
                return self.ready().await;
            }
            In::Flush(_) => return Ok(self.wire.flush().await?),
            _ if self.skipping => return Ok(()),
            _ => {}
        }
        let mut text = String::new();
        let done = match message {
            In::Parse(parse) => {
                text.clone_from(&parse.query);
                self.parse(parse).await
            }
            In::Bind(bind) => self.bind(bind),
            In::Describe(describe) => self.describe(describe, &mut text).await,
            In::Execute(execute) => self.execute(execute, &mut text).await,
            In::Close(close) => self.close(&close),
            _ => Err(PgError::fatal("08P01", "this message is not expected here").into()),
        };
        if let Err(fault) = done {
            self.skipping = true;
            self.tell(fault, &text, 0)?;
        }
        Ok(())
    }

    fn tell(&mut self, fault: Fault, sql: &str, start: usize) -> Result<(), Fault> {
        match fault {
            Fault::Told(error) if !error.fatal => {
                if self.status == TransactionStatus::Transaction {
                    self.status = TransactionStatus::Error;
                }
                Ok(self.wire.put(Out::ErrorResponse(error.response(sql, start)))?)
            }
            fault => Err(fault),
        }
    }

    /// Outside of a transaction cursors live until the next Sync, unless DECLARE made them.
    fn drop_portals(&mut self) {
        if self.status == TransactionStatus::Idle {
            self.portals.retain(|_, portal| portal.cursor);
        }
    }

    /// The simple protocol: statements one after the other, until one fails.
    async fn simple(&mut self, sql: &str) -> Result<(), Fault> {
        let parts = match self.split(sql) {
            Ok(parts) => parts,
            Err(error) => return self.tell(error.into(), sql, 0),
        };
        if parts.is_empty() {
            return Ok(self.wire.put(Out::EmptyQueryResponse(EmptyQueryResponse::new()))?);
        }
        for part in parts {
            let start = part.start;
            if let Err(fault) = self.simple_statement(&sql[part]).await {
                return self.tell(fault, sql, start);
            }
        }
        Ok(())
    }

    async fn simple_statement(&mut self, sql: &str) -> Result<(), Fault> {
        let command = self.command(sql)?;
        let formats = Formats::default();
        if let Some(mut rows) = self.start(&command, &Parameters::NONE).await? {
            self.wire.put(Out::RowDescription(description(&rows.columns, &formats)))?;
            let count = rows.len();
            self.send(&mut rows, &formats).await?;
            return self.complete(&command, Some(count));
        }
        self.complete(&command, None)
    }

    pub(super) fn split(&self, sql: &str) -> Result<Vec<std::ops::Range<usize>>, PgError> {
        self.broker.parsing_budget(sql)?;
        split(sql)
    }

    pub(super) fn command(&self, sql: &str) -> Result<Command, PgError> {
        let view = self.broker.view();
        let budget = self.broker.parsing_budget(sql)?;
        let context =
            Context { tables: &*view, budget: Some(&*budget), is_postgres_dialect: self.is_postgres_dialect() };
        let command = Command::parse(sql, |name| self.setting(name).is_some(), context)?;
        let ends = matches!(command, Command::Commit | Command::Rollback | Command::Savepoint("ROLLBACK"));
        if self.status == TransactionStatus::Error && !ends {
            let message = "current transaction is aborted, commands ignored until end of transaction block";
            return Err(PgError::new("25P02", message));
        }
        Ok(command)
    }

    pub(super) fn complete(&mut self, command: &Command, rows: Option<usize>) -> Result<(), Fault> {
        let tag = match rows {
            // COPY has sent its own row count.
            _ if matches!(command, Command::Copy { .. }) => return Ok(()),
            Some(rows) if !matches!(command, Command::Show(_)) => format!("{} {rows}", command.tag()),
            _ => command.tag().to_owned(),
        };
        Ok(self.wire.put(Out::CommandComplete(CommandComplete::new(tag)))?)
    }

    pub(super) async fn send(&mut self, rows: &mut Rows, formats: &Formats) -> Result<(), Fault> {
        let asked = self.entry.cancel.asked.load(Ordering::SeqCst);
        while rows.len() > 0 {
            rows.write(formats, &mut self.wire.output)?;
            if rows.len() > 0 {
                self.wire.flush().await?;
                if self.entry.cancel.asked.load(Ordering::SeqCst) != asked {
                    return Err(cancelled().into());
                }
            }
        }
        Ok(())
    }
}
