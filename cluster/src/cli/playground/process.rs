//! One node of a playground: a detached `gamay start` process.

use anyhow::{Context, Result, bail};
use cluster_types::NodeRole;
use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Seek};
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// Each node gets a block of ports below the kernel's ephemeral range, so no client takes them while it is stopped.
const PORTS: std::ops::Range<u16> = 10_000..32_000;
const BLOCK: u16 = 8;
const START_TIMEOUT: Duration = Duration::from_secs(120);
const STOP_TIMEOUT: Duration = Duration::from_secs(40);
pub(super) const POLL: Duration = Duration::from_millis(20);

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Process {
    /// Such as `server-1`: the host id, and the name of the data directory.
    pub name: String,
    pub role: NodeRole,
    pub zone: String,
    first_port: u16,
}

impl Process {
    pub fn new(role: NodeRole, zone: String, others: &[Process]) -> Result<Process> {
        let free = |port| {
            TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
                && UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
        };
        let mut blocks: Vec<u16> = PORTS.step_by(BLOCK.into()).collect();
        let random = RandomState::new().hash_one(()) as usize % blocks.len();
        let start = others.last().and_then(|last| blocks.binary_search(&last.first_port).ok()).unwrap_or(random);
        blocks.rotate_left(start);
        blocks.retain(|first| others.iter().all(|other| other.first_port != *first));
        let first_port =
            blocks.into_iter().find(|first| (*first..first + BLOCK).all(free)).context("no free ports on 127.0.0.1")?;
        let number = others.iter().filter(|other| other.role == role).count() + 1;
        Ok(Process { name: format!("{role}-{number}"), role, zone, first_port })
    }

    pub fn instance(&self) -> String {
        self.role.instance_name(Ipv4Addr::LOCALHOST.into(), self.first_port + u16::from(self.role != NodeRole::Server))
    }

    pub fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.first_port + 1)
    }

    fn log(&self, dir: &Path) -> PathBuf {
        dir.join(format!("{}.log", self.name))
    }

    /// The flag names of the node's ports, with their numbers.
    fn ports(&self) -> impl Iterator<Item = (&'static str, u16)> {
        let clients = if self.role == NodeRole::Broker { &["postgres", "flight"][..] } else { &[] };
        // UDP on the number of the HTTP port, so that one broker address serves both protocols.
        let quic = (self.role == NodeRole::Broker).then_some(("quic", self.first_port + 1));
        ["query", self.role.name(), "control", "bulk"]
            .into_iter()
            .chain(clients.iter().copied())
            .zip(self.first_port..)
            .chain(quic)
    }

    pub fn describe(&self, dir: &Path) -> Value {
        json!({
            "instance": self.instance(),
            "roles": [self.role],
            "zone": self.zone,
            "pid": self.pid(dir).map(|pid| pid.as_raw_nonzero().get()),
            "url": self.url(),
            "dataDir": dir.join(&self.name).to_string_lossy(),
            "name": self.name,
            "log": self.log(dir).to_string_lossy(),
            "ports": self.ports().collect::<Value>(),
        })
    }

    /// The running process. Its command line is checked, because the pid in the lock file may have been reused.
    pub fn pid(&self, dir: &Path) -> Option<Pid> {
        let data = dir.join(&self.name);
        let pid = fs::read_to_string(data.join("lock")).ok()?.trim().parse().ok()?;
        let command = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
        command.split(|byte| *byte == 0).any(|word| word == data.as_os_str().as_bytes()).then(|| Pid::from_raw(pid))?
    }

    /// The flags of the first start. The node saves them.
    pub fn first_flags(&self) -> Vec<String> {
        let identity =
            [format!("--roles={}", self.role), format!("--zone={}", self.zone), format!("--host-id={}", self.name)];
        identity.into_iter().chain(self.ports().map(|(name, port)| format!("--{name}-port={port}"))).collect()
    }

    /// Returns once the node listens.
    pub fn start(&self, dir: &Path, flags: &[String], token: Option<&str>) -> Result<()> {
        self.await_exit(dir);
        let path = self.log(dir);
        let log = File::options()
            .create(true)
            .append(true)
            .open(&path)
            .with_context(|| format!("open {}", path.display()))?;
        let mut reader = File::open(&path)?;
        reader.seek(io::SeekFrom::End(0))?;
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["start", "--data-dir"]).arg(dir.join(&self.name)).args(flags).process_group(0);
        // Not on the command line, which other users can read.
        command.env_remove("GAMAY_JOIN_TOKEN").envs(token.map(|token| ("GAMAY_JOIN_TOKEN", token)));
        let mut child = command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?;
        let (started, mut output) = (Instant::now(), Vec::new());
        loop {
            let exited = child.try_wait()?.is_some();
            io::copy(&mut reader, &mut output)?;
            let output = String::from_utf8_lossy(&output);
            if exited || started.elapsed() > START_TIMEOUT {
                child.kill()?;
                let reason =
                    output.lines().find_map(|line| line.strip_prefix("error: ")).unwrap_or("it never became ready");
                bail!("{}: {reason} (log: {})", self.name, path.display());
            }
            if output.lines().any(|line| line == "ready") {
                return Ok(());
            }
            std::thread::sleep(POLL);
        }
    }

    pub fn signal(&self, dir: &Path, signal: Signal) -> Result<()> {
        match self.pid(dir).map(|pid| kill_process(pid, signal)) {
            None | Some(Ok(()) | Err(rustix::io::Errno::SRCH)) => Ok(()),
            Some(Err(error)) => Err(error).with_context(|| format!("send a signal to {}", self.name)),
        }
    }

    /// Waits until the process has released its data directory and ports; false if it has not in time.
    pub fn await_exit(&self, dir: &Path) -> bool {
        let locked = || File::open(dir.join(&self.name).join("lock")).is_ok_and(|lock| lock.try_lock().is_err());
        let (started, was_running) = (Instant::now(), locked());
        while locked() || self.pid(dir).is_some() {
            if started.elapsed() > STOP_TIMEOUT {
                return false;
            }
            std::thread::sleep(POLL);
        }
        if was_running {
            // The kernel closes the sockets of a killed process after its lock file.
            std::thread::sleep(POLL);
        }
        true
    }
}
