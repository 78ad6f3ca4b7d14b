//! Follows a job through elections, and through the replacement of the controllers themselves.

use crate::cli::client::{Answer, Client};
use crate::cli::cluster::{items, text};
use anyhow::{Result, ensure};
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::Value;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

pub(super) const POLL: Duration = Duration::from_millis(300);
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// How long all controllers may be unavailable.
const OUTAGE_MAX: Duration = Duration::from_secs(600);

pub(in crate::cli) struct Controllers {
    /// The first one is in use.
    clients: VecDeque<Client>,
    /// Until one has answered, a failure is more likely a wrong address than an outage.
    reached: bool,
}

impl Controllers {
    pub fn new(urls: &str) -> Result<Controllers> {
        let clients: VecDeque<_> =
            urls.split([',', ' ']).filter(|url| !url.is_empty()).map(Client::controller).collect::<Result<_>>()?;
        ensure!(!clients.is_empty(), "the controller address is empty");
        Ok(Controllers { clients, reached: false })
    }

    /// A GET, or a POST of `body`. It must be safe to repeat.
    pub fn call(&mut self, path: &str, body: Option<&Value>) -> Result<Answer> {
        self.call_with(path, body, || ())
    }

    /// Runs `on_failure` after each attempt that no controller has answered.
    pub(super) fn call_with(
        &mut self,
        path: &str,
        body: Option<&Value>,
        mut on_failure: impl FnMut(),
    ) -> Result<Answer> {
        let (started, mut failures) = (Instant::now(), 0);
        loop {
            let result = self.clients[0].call_within(path, body, REQUEST_TIMEOUT);
            self.reached |= result.is_ok();
            failures += 1;
            match result {
                Ok(answer) if answer.status < 500 => return self.learn(&answer.body["controllers"]).map(|()| answer),
                failed if started.elapsed() > OUTAGE_MAX || (!self.reached && failures == self.clients.len()) => {
                    return failed;
                }
                _ => self.clients.rotate_left(1),
            }
            on_failure();
            std::thread::sleep(POLL);
        }
    }

    /// Comma-separated.
    pub(super) fn urls(&self) -> String {
        self.clients.iter().map(Client::base).collect::<Vec<_>>().join(",")
    }

    /// Shows the job's progress, and returns the job if it succeeds.
    pub fn wait(&mut self, id: &str) -> Result<Value> {
        let job = self.follow(id)?;
        ensure!(job["status"] == "DONE", "{}", super::outcome(&job));
        Ok(job)
    }

    /// Returns the job once it has ended or needs the operator.
    pub(super) fn follow(&mut self, id: &str) -> Result<Value> {
        let mut bar = Bar::new();
        loop {
            let job = self.call(&super::job_path(id), None)?.success()?;
            if has_stopped(&job) {
                return Ok(job);
            }
            bar.show(&job);
            std::thread::sleep(POLL);
        }
    }

    fn learn(&mut self, urls: &Value) -> Result<()> {
        // Through a tunnel, a cluster's own addresses would mean other machines.
        if items(urls)
            .any(|url| self.clients.iter().any(|client| url == client.base()) || text(url).starts_with("https"))
        {
            for url in items(urls).filter_map(Value::as_str) {
                if self.clients.iter().all(|client| client.base() != url) {
                    self.clients.push_back(Client::controller(url)?);
                }
            }
        }
        Ok(())
    }
}

pub(super) fn has_stopped(job: &Value) -> bool {
    !matches!(job["status"].as_str(), Some("RUNNING" | "PAUSED" | "CANCELLING"))
}

/// A progress bar on a terminal, and otherwise a line on stderr for each change.
pub(super) struct Bar {
    bar: ProgressBar,
    shown: String,
}

impl Bar {
    pub fn new() -> Bar {
        let style =
            ProgressStyle::with_template("[{bar:24}] {pos}/{len} {elapsed} {wide_msg}").expect("the template is valid");
        Bar { bar: ProgressBar::new(1).with_style(style.progress_chars("=> ")), shown: String::new() }
    }

    pub fn show(&mut self, job: &Value) {
        let [done, total] = ["done", "total"].map(|key| job[key].as_u64().unwrap_or(0));
        let message = if job["status"] == "RUNNING" { text(&job["message"]) } else { super::outcome(job) };
        if self.bar.is_hidden() && message != self.shown && !message.is_empty() {
            eprintln!("{done}/{total} {message}");
        }
        self.bar.set_length(total.max(1));
        self.bar.set_position(done);
        self.bar.set_message(message.clone());
        self.shown = message;
    }

    pub fn print(&self, line: &str) {
        self.bar.suspend(|| eprintln!("{line}"));
    }
}

impl Drop for Bar {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}
