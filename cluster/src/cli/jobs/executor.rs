//! The executor behind `--exec`: takes host steps and runs a command for each.

use super::follow::{Bar, Controllers, POLL, REQUEST_TIMEOUT, has_stopped};
use super::process_group::{GRACE, ProcessGroup};
use crate::cli::cluster::{items, text};
use anyhow::Result;
use serde_json::{Value, json};
use std::collections::{BTreeMap, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::process::{Command, Stdio};
use std::str::FromStr;
use std::time::{Duration, Instant};

/// `JOB/TOKEN`, for `gamay migrate may-stop`.
pub(super) const TASK_VARIABLE: &str = "GAMAY_TASK";
pub(super) const CONTROLLERS_VARIABLE: &str = "GAMAY_TASK_CONTROLLERS";
const HEARTBEAT: Duration = Duration::from_secs(10);
const LEASE_MARGIN: Duration = Duration::from_secs(2);
const CUT_OFF: &str = "its command was stopped because the executor could not reach the controllers";
const PLACEHOLDERS: [&str; 8] = ["instance", "host", "hostId", "nodeId", "zone", "role", "tenant", "action"];

/// The words of a command. A placeholder is a whole word, so that no value is ever parsed as part of a script.
#[derive(Debug, Clone)]
pub(super) struct Template(Vec<String>);

impl FromStr for Template {
    type Err = String;

    fn from_str(command: &str) -> Result<Template, String> {
        let words = shell_words::split(command).map_err(|error| error.to_string())?;
        if words.first().is_none_or(|program| placeholder(program).is_some()) {
            return Err("the command must begin with a program".to_owned());
        }
        for word in &words {
            match placeholder(word) {
                Some(name) if !PLACEHOLDERS.contains(&name) => {
                    return Err(format!("`{word}` is not a placeholder; use one of {}", PLACEHOLDERS.join(", ")));
                }
                None if PLACEHOLDERS.iter().any(|name| word.replace("${", "").contains(&format!("{{{name}}}"))) => {
                    return Err(format!(
                        "`{word}`: a placeholder must be a whole argument, as in `sh -c 'echo \"$0\"' {{host}}`"
                    ));
                }
                _ => {}
            }
        }
        Ok(Template(words))
    }
}

fn placeholder(word: &str) -> Option<&str> {
    let is_name = |name: &&str| !name.is_empty() && name.chars().all(|c| c.is_ascii_alphabetic() || "-_".contains(c));
    word.strip_prefix('{')?.strip_suffix('}').filter(is_name)
}

impl Template {
    fn fill(&self, task: &Value) -> Vec<String> {
        self.0.iter().map(|word| placeholder(word).map_or_else(|| word.clone(), |name| text(&task[name]))).collect()
    }

    /// One for each selected node of the host, without repeats: a command that names only the host runs once.
    fn commands(&self, task: &Value) -> VecDeque<Vec<String>> {
        let mut commands = VecDeque::from([self.fill(task)]);
        for node in items(&task["instances"]).filter(|node| node["selected"] == true) {
            let mut task = task.clone();
            node.as_object().into_iter().flatten().for_each(|(key, value)| task[key] = value.clone());
            let words = self.fill(&task);
            if !commands.contains(&words) {
                commands.push_back(words);
            }
        }
        commands
    }

    /// A command that cannot tell the direction must not run for a rollback that someone starts later.
    fn actions(&self, rollback: bool) -> Value {
        match rollback {
            _ if self.0.iter().any(|word| word == "{action}") => Value::Null,
            true => json!(["rollback"]),
            false => json!(["migrate", "provision"]),
        }
    }
}

/// The commands of one task, which run one after the other.
struct Step {
    commands: VecDeque<Vec<String>>,
    environment: [(&'static str, String); 2],
    running: Option<(String, ProcessGroup)>,
    /// Kept until a controller has it.
    result: Option<Value>,
    /// Not later than the start of its lease.
    renewed: Instant,
    /// How long its commands may run without a heartbeat.
    patience: Option<Duration>,
    is_cut_off: bool,
    may_stop: bool,
    is_withdrawn: bool,
}

impl Step {
    fn new(commands: VecDeque<Vec<String>>, task: String, controllers: String, patience: Option<Duration>) -> Step {
        let environment = [(TASK_VARIABLE, task), (CONTROLLERS_VARIABLE, controllers)];
        Step {
            commands,
            environment,
            running: None,
            result: None,
            renewed: Instant::now(),
            patience,
            is_cut_off: false,
            may_stop: true,
            is_withdrawn: false,
        }
    }

    /// Notes the end of the running command. Names only the program, because the arguments may hold secrets and the
    /// history is kept.
    fn reap(&mut self) -> io::Result<()> {
        let Some((program, group)) = &mut self.running else { return Ok(()) };
        let Some(status) = group.try_wait()? else { return Ok(()) };
        let failure = match status.success() {
            _ if self.is_cut_off => Some(CUT_OFF.to_owned()),
            true => None,
            false => Some(format!("`{program}` ended with {status}")),
        };
        (self.running, self.result) = (None, failure.map(|message| json!({"success": false, "message": message})));
        Ok(())
    }

    fn advance(&mut self, bar: &Bar) -> Result<()> {
        while self.result.is_none() {
            let failure = if self.running.is_some() {
                self.reap()?;
                if self.running.is_some() {
                    break;
                }
                None
            } else if self.is_withdrawn {
                Some("its command was stopped".to_owned())
            } else if !self.commands.is_empty() && self.renewed.elapsed() > 2 * HEARTBEAT {
                // After an outage, the next heartbeat tells whether the task still belongs to this executor.
                break;
            } else if let Some(words) = self.commands.pop_front() {
                bar.print(&format!("$ {}", shell_words::join(&words)));
                let mut command = Command::new(&words[0]);
                // Standard output is for this program's own result.
                command.args(&words[1..]).envs(self.environment.clone()).stdin(Stdio::null()).stdout(io::stderr());
                let started =
                    ProcessGroup::spawn(&mut command).map(|group| self.running = Some((words[0].clone(), group)));
                started.err().map(|error| format!("cannot run `{}`: {error}", words[0]))
            } else {
                self.result = Some(json!({"success": true}));
                None
            };
            self.result = self.result.take().or(failure.map(|message| json!({"success": false, "message": message})));
        }
        Ok(())
    }

    /// Stops the command before its lease ends, after which another executor may get the step.
    fn stop_if_cut_off(&mut self, token: &str, bar: &Bar) {
        // What a finished command has left running, such as a node, must live on. `advance` reports an error.
        let _ = self.reap();
        if let Some((_, group)) = &mut self.running
            && !self.is_cut_off
            && self.patience.is_some_and(|patience| self.renewed.elapsed() > patience)
        {
            bar.print(&format!("warning: no controller renews the lease of task {token}, so its command is stopped"));
            self.is_cut_off = true;
            group.stop();
        }
    }

    /// Follows what the controller says of the task, which is `None` if it no longer belongs to this executor.
    fn update(&mut self, token: &str, task: Option<&Value>, bar: &Bar) {
        let Some(task) = task else {
            if let (false, Some((_, group))) = (std::mem::replace(&mut self.is_withdrawn, true), &mut self.running) {
                bar.print(&format!(
                    "warning: task {token} has timed out, expired or been cancelled, so its command is stopped"
                ));
                group.stop();
            }
            return;
        };
        let may_stop = task["mayStop"] != false || task["action"] == "provision";
        match (std::mem::replace(&mut self.may_stop, may_stop), may_stop, text(&task["instance"])) {
            (true, false, instance) => {
                bar.print(&format!("warning: {instance} must not stop now, because another host has failed"))
            }
            (false, true, instance) => bar.print(&format!("{instance} may stop again")),
            _ => {}
        }
    }
}

/// `None` for a controller's host, whose own step may be why no controller answers.
fn patience(task: &Value) -> Option<Duration> {
    let has_controller = items(&task["instances"]).chain([task]).any(|node| text(&node["role"]).contains("controller"));
    let lease = Duration::from_secs(task["leaseSeconds"].as_u64()?);
    (!has_controller).then(|| lease.saturating_sub(REQUEST_TIMEOUT + GRACE + LEASE_MARGIN))
}

fn stop_cut_off(steps: &mut BTreeMap<String, Step>, bar: &Bar) {
    steps.iter_mut().for_each(|(token, step)| step.stop_if_cut_off(token, bar));
}

/// Returns once the migration `id` has ended or halted, and no command runs.
pub(super) fn run(
    controllers: &mut Controllers,
    id: &str,
    template: &Template,
    parallel: u16,
    rollback: bool,
) -> Result<()> {
    let name = format!("cli-{}-{:08x}", std::process::id(), RandomState::new().hash_one(()) as u32);
    let request = json!({"executor": name, "maxTasks": parallel, "actions": template.actions(rollback)});
    let (path, mut steps, mut bar) = (super::migrate::path(id), BTreeMap::<String, Step>::new(), Bar::new());
    loop {
        let (tasks, requested) = (format!("{path}/tasks"), Instant::now());
        let job = controllers.call_with(&tasks, Some(&request), || stop_cut_off(&mut steps, &bar))?.success()?;
        let held: BTreeMap<String, &Value> = items(&job["tasks"]).map(|task| (text(&task["token"]), task)).collect();
        for (token, task) in &held {
            let new =
                || Step::new(template.commands(task), format!("{id}/{token}"), controllers.urls(), patience(task));
            steps.entry(token.clone()).or_insert_with(|| Step { renewed: requested, ..new() });
        }
        if steps.is_empty() && has_stopped(&job) {
            return Ok(());
        }
        bar.show(&job);
        // A host's next command must not run beside one that is still being stopped.
        let is_stopping = steps.iter().any(|(token, step)| step.running.is_some() && !held.contains_key(token));
        for token in steps.keys().cloned().collect::<Vec<_>>() {
            let Some(step) = steps.get_mut(&token) else { continue };
            step.update(&token, held.get(&token).copied(), &bar);
            if step.running.is_some() || step.is_withdrawn || !is_stopping {
                step.advance(&bar)?;
            }
            let (endpoint, body) = match &step.result {
                Some(result) => ("result", result.clone()),
                None if step.renewed.elapsed() >= HEARTBEAT => ("heartbeat", json!({})),
                None => continue,
            };
            let (url, mut sent) = (format!("{path}/tasks/{token}/{endpoint}"), Instant::now());
            let answer = controllers.call_with(&url, Some(&body), || {
                sent = Instant::now();
                stop_cut_off(&mut steps, &bar);
            })?;
            let Some(step) = steps.get_mut(&token) else { continue };
            // After a conflict, the next round finds the task gone.
            let is_conflict = answer.status == 409;
            if !is_conflict {
                answer.success()?;
                step.renewed = sent;
            }
            if step.result.is_some() && (step.is_withdrawn || !is_conflict) {
                steps.remove(&token);
            }
        }
        std::thread::sleep(POLL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_command_of_a_controller_outlasts_its_lease() {
        let task = |role| json!({"role": "server", "leaseSeconds": 60, "instances": [{"role": role}]});
        assert_eq!(patience(&task("broker,server")), Some(Duration::from_secs(38)));
        assert_eq!(patience(&task("controller,broker")), None);
    }

    #[test]
    fn a_placeholder_is_one_whole_argument() {
        let template: Template = "sh -c 'echo ${zone} \"$0\"' {zone} {nodeId}".parse().unwrap();
        let words = template.fill(&json!({"zone": "a b; $(c) {nodeId}", "nodeId": 7}));
        assert_eq!(words, ["sh", "-c", "echo ${zone} \"$0\"", "a b; $(c) {nodeId}", "7"]);
        for wrong in ["", "{host}", "ssh {hots}", "sh -c 'ssh {host}'", "echo 'open"] {
            assert!(wrong.parse::<Template>().is_err(), "{wrong}");
        }
    }
}
