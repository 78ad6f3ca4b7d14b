//! Clients with the same settings. Each is created when it is needed, and ends with its last user.

use std::collections::HashMap;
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
/// The client for backlogs stays this long after its last lease began, so that bursts do not connect again each time.
pub(super) const LINGER: Duration = Duration::from_secs(10);

pub(super) struct Pool {
    config: KafkaConfig,
    variables: Variables,
    login: Option<Login>,
    clients: Mutex<Clients>,
    /// The id of each topic that its clients may know.
    topic_ids: Mutex<HashMap<String, String>>,
}

struct Clients {
    settings: ClientConfig,
    settings_loaded: Instant,
    all: Vec<Weak<Client>>,
    /// A client with short polls, and since when it is kept.
    kept: Option<(Arc<Client>, Instant)>,
}

impl Clients {
    fn new(settings: ClientConfig) -> Clients {
        Clients { settings, settings_loaded: Instant::now(), all: Vec::new(), kept: None }
    }

    fn live(&self) -> Vec<Arc<Client>> {
        self.all.iter().filter_map(Weak::upgrade).collect()
    }

    fn add(&mut self, polling: Polling, login: Option<&Login>) -> Result<Arc<Client>> {
        let client = Arc::new(Client::new(&self.settings, polling)?);
        if let Some(login) = login {
            login.refresh(&client).map_err(StreamError::Config)?;
        }
        self.all.retain(|other| other.strong_count() > 0);
        self.all.push(Arc::downgrade(&client));
        Ok(client)
    }

    fn replace(&mut self, settings: ClientConfig) {
        for client in std::mem::replace(self, Clients::new(settings)).live() {
            client.retire();
        }
    }
}

impl Pool {
    pub fn new(config: &KafkaConfig, variables: &Variables) -> Result<Pool> {
        Ok(Pool {
            config: config.clone(),
            variables: variables.clone(),
            login: Login::of(config)?,
            clients: Mutex::new(Clients::new(client_config(config)?)),
            topic_ids: Mutex::default(),
        })
    }

    /// Whether its clients have the brokers, login and properties of this config.
    pub fn fits(&self, config: &KafkaConfig, variables: &Variables) -> bool {
        let own = &self.config;
        (&own.brokers, own.read_committed, &own.client) == (&config.brokers, config.read_committed, &config.client)
            && self.variables == *variables
    }

    /// The client of a pool that only sends requests.
    pub fn request_client(&self) -> Result<Arc<Client>> {
        let mut clients = lock(&self.clients);
        if let Some((client, _)) = &clients.kept {
            return Ok(client.clone());
        }
        let client = clients.add(Polling::Short, self.login.as_ref())?;
        clients.kept = Some((client.clone(), Instant::now()));
        Ok(client)
    }

    /// A second client of one kind is needed only while a partition has several readers.
    pub fn lease(&self, partition: i32, polling: Polling) -> Result<Lease> {
        let mut clients = lock(&self.clients);
        let existing = clients.live();
        let lease = match existing.iter().filter(|of| of.polling == polling).find_map(|of| of.lease(partition)) {
            Some(lease) => lease,
            None => clients.add(polling, self.login.as_ref())?.lease(partition).expect("the client is new"),
        };
        if polling == Polling::Short {
            clients.kept = Some((lease.client.clone(), Instant::now()));
        }
        Ok(lease)
    }

    /// For a pool whose clients are leased.
    pub fn release_idle(&self, now: Instant) {
        let released = lock(&self.clients).kept.take_if(|(_, since)| now.saturating_duration_since(*since) >= LINGER);
        if let Some((client, _)) = released {
            client.release();
        }
        let clients = lock(&self.clients).live();
        for client in clients {
            client.forget_errors();
        }
    }

    /// Gives all clients the newest certificates and token. Waits for the token endpoint only for their first.
    pub fn renew_credentials(&self) -> Result<(), String> {
        let is_due = lock(&self.clients).settings_loaded.elapsed() >= KEY_STORE_RELOAD_INTERVAL;
        if is_due && let Err(error) = self.reload_key_stores() {
            let error = error.redacted(&self.variables);
            tracing::warn!(%error, "cannot reload a Kafka key store; the old certificates stay in use");
        }
        let Some(login) = &self.login else { return Ok(()) };
        let clients = lock(&self.clients).live();
        // While one client is connected, a new one without a token only delays a reader's move to it.
        let has_logged_in = clients.iter().any(|client| lock(&client.token).is_some());
        for client in &clients {
            if !has_logged_in {
                login.await_first_token(client)?;
            }
            login.refresh(client)?;
        }
        Ok(())
    }

    /// Replaces the clients if a certificate or key has changed on disk.
    pub fn reload_key_stores(&self) -> Result<()> {
        let mut clients = lock(&self.clients);
        clients.settings_loaded = Instant::now();
        let settings = client_config(&self.config)?;
        if settings.config_map() != clients.settings.config_map() {
            // The old clients stay if librdkafka refuses the new files.
            Client::new(&settings, Polling::Short)?;
            clients.replace(settings);
        }
        Ok(())
    }

    /// Replaces the clients if the topic was created again. They would ignore its leaders, whose epochs are lower.
    pub fn note_topic(&self, name: &str, id: &str) {
        let mut ids = lock(&self.topic_ids);
        if ids.insert(name.to_owned(), id.to_owned()).is_some_and(|known| known != id) {
            let mut clients = lock(&self.clients);
            let settings = clients.settings.clone();
            clients.replace(settings);
        }
    }

    /// Why the last request for an OAuth token failed, if it did.
    pub fn login_failure(&self) -> Option<String> {
        self.login.as_ref()?.failure()
    }
}
