//! Drives `gamay playground` for the tests. Nodes are addressed by short name, such as `server-1`.

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

pub const GAMAY: &str = env!("CARGO_BIN_EXE_gamay");

/// One cluster at a time: another could take the ports of a stopped node.
static EXCLUSIVE: Mutex<()> = Mutex::new(());

/// Killed when dropped. A failed test prints the end of each log.
pub struct Playground {
    folder: tempfile::TempDir,
    environment: Vec<(String, String)>,
    nodes: Mutex<Vec<Value>>,
    _exclusive: MutexGuard<'static, ()>,
}

impl Playground {
    /// A cluster in three zones.
    pub fn up(controllers: u8, brokers: u8, servers: u8) -> Playground {
        Playground::up_with(controllers, brokers, servers, &[], &[])
    }

    /// With further flags of `gamay start` and environment variables for every node.
    pub fn up_with(
        controllers: u8,
        brokers: u8,
        servers: u8,
        flags: &[&str],
        environment: &[(&str, &str)],
    ) -> Playground {
        let playground = Playground {
            _exclusive: EXCLUSIVE.lock().unwrap_or_else(PoisonError::into_inner),
            folder: tempfile::tempdir().unwrap(),
            environment: environment.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect(),
            nodes: Mutex::default(),
        };
        let up = format!("up --controllers {controllers} --brokers {brokers} --servers {servers} --");
        playground.manage(&up.split(' ').chain(flags.iter().copied()).collect::<Vec<_>>());
        playground
    }

    /// Runs `gamay playground ARGUMENTS`, which must succeed.
    #[track_caller]
    pub fn manage(&self, arguments: &[&str]) {
        let status = self.gamay_json(&[&["playground", "--json"], arguments].concat());
        *self.nodes.lock().unwrap() = status["nodes"].as_array().unwrap().clone();
    }

    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// The entries of `playground status`.
    pub fn nodes(&self) -> Vec<Value> {
        self.nodes.lock().unwrap().clone()
    }

    #[track_caller]
    pub fn node(&self, name: &str) -> Value {
        self.nodes().into_iter().find(|node| node["name"] == name || node["instance"] == name).expect("no such node")
    }

    pub fn url(&self, name: &str) -> String {
        self.node(name)["url"].as_str().unwrap().to_owned()
    }

    pub fn data_dir(&self, name: &str) -> PathBuf {
        self.node(name)["dataDir"].as_str().unwrap().into()
    }

    pub fn signal(&self, name: &str, signal: Signal) {
        kill_process(pid(&self.node(name)).expect("the node is not running"), signal).unwrap();
    }

    /// kill -9.
    pub fn kill(&self, name: &str) {
        self.signal(name, Signal::KILL);
        wait_for("the process to end", || {
            self.manage(&["status"]);
            self.node(name)["pid"].is_null()
        });
    }

    /// The URL of the first running node with a role.
    fn first(&self, role: &str) -> Option<String> {
        let node = self.nodes().into_iter().find(|node| node["roles"][0] == role && !node["pid"].is_null())?;
        Some(node["url"].as_str()?.to_owned())
    }

    /// `gamay`, pointed at the first running controller and broker.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(GAMAY);
        command.args(arguments).current_dir(self.folder()).envs(self.environment.iter().cloned());
        // Port 0 refuses connections, so a test never reaches the default address.
        for (variable, role) in [("GAMAY_CONTROLLER", "controller"), ("GAMAY_BROKER", "broker")] {
            command.env(variable, self.first(role).unwrap_or_else(|| "http://127.0.0.1:0".to_owned()));
        }
        command
    }

    pub fn gamay(&self, arguments: &[&str]) -> Output {
        self.command(arguments).output().unwrap()
    }

    #[track_caller]
    pub fn gamay_json(&self, arguments: &[&str]) -> Value {
        let output = self.gamay(arguments);
        assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        serde_json::from_slice(&output.stdout).unwrap()
    }

    /// Status and body; a body that is not JSON comes as a string. A path goes to the first running controller.
    #[track_caller]
    pub fn request(&self, method: &str, url: &str, body: &Value) -> (u16, Value) {
        let base = if url.starts_with('/') { self.first("controller").unwrap() } else { String::new() };
        let body = if body.is_null() { String::new() } else { body.to_string() };
        http(method, &format!("{base}{url}"), body.as_bytes()).unwrap()
    }

    #[track_caller]
    pub fn ok(&self, method: &str, url: &str, body: &Value) -> Value {
        let (status, response) = self.request(method, url, body);
        assert_eq!(status, 200, "{method} {url}: {response}");
        response
    }

    #[track_caller]
    pub fn get(&self, url: &str) -> Value {
        self.ok("GET", url, &Value::Null)
    }

    /// The whole response of the first running broker.
    #[track_caller]
    pub fn query(&self, sql: &str) -> Value {
        self.ok("POST", &format!("{}/query", self.first("broker").unwrap()), &json!({"sql": sql}))
    }

    #[track_caller]
    pub fn rows(&self, sql: &str) -> Value {
        let response = self.query(sql);
        assert_eq!(response["exceptions"], json!([]), "{sql}");
        response["resultTable"]["rows"].clone()
    }

    /// The value of a metric without labels.
    #[track_caller]
    pub fn metric(&self, node: &str, name: &str) -> f64 {
        let metrics = self.get(&format!("{}/metrics", self.url(node)));
        metrics
            .as_str()
            .unwrap()
            .lines()
            .find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
            .expect("no such metric")
    }

    /// Creates a table with the columns `id` and `name`.
    pub fn create_table(&self, table: &str, replication: u32) {
        let columns = json!([{"name": "id", "dataType": "LONG"}, {"name": "name", "dataType": "STRING"}]);
        self.ok("POST", "/schemas", &json!({"schemaName": table, "dimensionFieldSpecs": columns}));
        let segments = json!({"replication": replication.to_string()});
        self.ok("POST", "/tables", &json!({"tableName": table, "tableType": "OFFLINE", "segmentsConfig": segments}));
    }

    /// `gamay ingest` of one row per id, named `n<id % 10>`, in segments of 100 rows.
    pub fn ingest(&self, table: &str, ids: std::ops::Range<u64>) -> Command {
        let file = format!("{table}-{}-{}.csv", ids.start, ids.end);
        let rows: String = ids.map(|id| format!("{id},n{}\n", id % 10)).collect();
        std::fs::write(self.folder().join(&file), format!("id,name\n{rows}")).unwrap();
        self.command(&["ingest", &file, "--table", table, "--rows-per-segment", "100"])
    }

    #[track_caller]
    pub fn load(&self, table: &str, ids: std::ops::Range<u64>) {
        let output = self.ingest(table, ids).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }
}

impl Drop for Playground {
    fn drop(&mut self) {
        let status: Value =
            serde_json::from_slice(&self.gamay(&["playground", "status", "--json"]).stdout).unwrap_or_default();
        for node in status["nodes"].as_array().into_iter().flatten() {
            let _ = pid(node).map(|pid| kill_process(pid, Signal::KILL));
            if std::thread::panicking() {
                let log = std::fs::read_to_string(node["log"].as_str().unwrap_or_default()).unwrap_or_default();
                let lines: Vec<_> = log.lines().collect();
                eprintln!("--- {}\n{}", node["name"], lines[lines.len().saturating_sub(15)..].join("\n"));
            }
        }
    }
}

fn pid(node: &Value) -> Option<Pid> {
    Pid::from_raw(node["pid"].as_i64()? as i32)
}

/// One request on a new connection, never retried.
pub fn http(method: &str, url: &str, body: &[u8]) -> Result<(u16, Value), ureq::Error> {
    let config =
        ureq::Agent::config_builder().http_status_as_error(false).timeout_global(Some(Duration::from_secs(120)));
    let request = ureq::http::Request::builder().method(method).uri(url).header("Content-Type", "application/json");
    let mut response = config.build().new_agent().run(request.body(body)?)?;
    let text = response.body_mut().with_config().limit(1 << 30).read_to_string()?;
    Ok((response.status().as_u16(), serde_json::from_str(&text).unwrap_or(Value::String(text))))
}

#[track_caller]
pub fn wait_for(what: &str, mut condition: impl FnMut() -> bool) {
    let started = Instant::now();
    while !condition() {
        assert!(started.elapsed() < Duration::from_secs(90), "timed out waiting for {what}");
        std::thread::sleep(Duration::from_millis(100));
    }
}
