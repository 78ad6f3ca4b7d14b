//! The clients of one topic: one for each kind of [`Polling`], and more only while a partition has several readers.

use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use cluster_types::config_variables::Variables;
use cluster_types::stream_config::KafkaConfig;
use cluster_types::sync::lock;
use rdkafka::ClientConfig;

use super::client::{Client, Lease, Polling};
use super::oauth::Login;
use super::settings::client_config;
use crate::{Result, StreamError};

const KEY_STORE_RELOAD_INTERVAL: Duration = Duration::from_secs(30);

pub(super) struct Pool {
    config: KafkaConfig,
    variables: Variables,
    login: Option<Login>,
    clients: Mutex<Clients>,
}

struct Clients {
    settings: ClientConfig,
    settings_loaded: Instant,
    /// Sends the requests for metadata and offsets.
    main: Arc<Client>,
    /// Each ends with its last lease.
    others: Vec<Weak<Client>>,
}

impl Clients {
    fn new(settings: ClientConfig) -> Result<Clients> {
        let main = Arc::new(Client::new(&settings, Polling::Short)?);
        Ok(Clients { settings, settings_loaded: Instant::now(), main, others: Vec::new() })
    }

    /// The main one is first.
    fn all(&self) -> Vec<Arc<Client>> {
        std::iter::once(self.main.clone()).chain(self.others.iter().filter_map(Weak::upgrade)).collect()
    }

    fn replace(&mut self, settings: ClientConfig) -> Result<()> {
        for client in std::mem::replace(self, Clients::new(settings)?).all() {
            client.retire();
        }
        Ok(())
    }
}

impl Pool {
    pub fn new(config: &KafkaConfig, variables: &Variables) -> Result<Pool> {
        let settings = client_config(config)?;
        Ok(Pool {
            config: config.clone(),
            variables: variables.clone(),
            login: Login::of(config)?,
            clients: Mutex::new(Clients::new(settings)?),
        })
    }

    pub fn lease(&self, partition: i32, polling: Polling) -> Result<Lease> {
        let mut clients = lock(&self.clients);
        let existing = clients.all();
        if let Some(lease) = existing.iter().filter(|of| of.polling == polling).find_map(|of| of.lease(partition)) {
            return Ok(lease);
        }

        let client = Arc::new(Client::new(&clients.settings, polling)?);
        if let Some(login) = &self.login {
            login.refresh(&client).map_err(StreamError::Config)?;
        }
        clients.others.retain(|other| other.strong_count() > 0);
        clients.others.push(Arc::downgrade(&client));
        Ok(client.lease(partition).expect("the client is new"))
    }

    /// Renews the credentials of all clients, and returns the one for requests.
    pub fn maintain(&self) -> Result<Arc<Client>, String> {
        let is_due = lock(&self.clients).settings_loaded.elapsed() >= KEY_STORE_RELOAD_INTERVAL;
        if is_due && let Err(error) = self.reload_key_stores() {
            let error = error.redacted(&self.variables);
            tracing::warn!(%error, "cannot reload a Kafka key store; the old certificates stay in use");
        }

        let clients = lock(&self.clients).all();
        if let Some(login) = &self.login {
            login.await_first_token(&clients[0])?;
            for client in &clients {
                login.refresh(client)?;
            }
        }
        for client in &clients[1..] {
            client.forget_errors();
        }
        Ok(clients[0].clone())
    }

    /// Replaces the clients if a certificate or key has changed on disk.
    pub fn reload_key_stores(&self) -> Result<()> {
        let mut clients = lock(&self.clients);
        clients.settings_loaded = Instant::now();
        let settings = client_config(&self.config)?;
        if settings.config_map() == clients.settings.config_map() { Ok(()) } else { clients.replace(settings) }
    }

    pub fn replace_clients(&self) -> Result<()> {
        let mut clients = lock(&self.clients);
        let settings = clients.settings.clone();
        clients.replace(settings)
    }

    /// Why the last request for an OAuth token failed, if it did.
    pub fn login_failure(&self) -> Option<String> {
        self.login.as_ref()?.failure()
    }
}
