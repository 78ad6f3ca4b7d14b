//! The executor behind `--exec`: takes host steps and runs a command for each.

use super::follow::{Bar, Controllers, POLL, has_stopped};
use super::process_group::ProcessGroup;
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
    renewed: Instant,
    may_stop: bool,
    is_withdrawn: bool,
}

impl Step {
    fn new(commands: VecDeque<Vec<String>>, task: String, controllers: String) -> Step {
        let environment = [(TASK_VARIABLE, task), (CONTROLLERS_VARIABLE, controllers)];
        Step {
            commands,
            environment,
            running: None,
            result: None,
            renewed: Instant::now(),
            may_stop: true,
            is_withdrawn: false,
        }
    }

    /// Names only the program, because the arguments may hold secrets and the history is kept.
    fn advance(&mut self, bar: &Bar) -> Result<()> {
        while self.result.is_none() {
            let failure = if let Some((program, group)) = &mut self.running {
                let Some(status) = group.try_wait()? else { break };
                let failure = (!status.success()).then(|| format!("`{program}` ended with {status}"));
                self.running = None;
                failure
            } else if self.is_withdrawn {
                Some("its command was stopped".to_owned())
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
        let job = controllers.call(&format!("{path}/tasks"), Some(&request))?.success()?;
        let held: BTreeMap<String, &Value> = items(&job["tasks"]).map(|task| (text(&task["token"]), task)).collect();
        for (token, task) in &held {
            let new = || Step::new(template.commands(task), format!("{id}/{token}"), controllers.urls());
            steps.entry(token.clone()).or_insert_with(new);
        }
        if steps.is_empty() && has_stopped(&job) {
            return Ok(());
        }
        bar.show(&job);
        // A host's next command must not run beside one that is still being stopped.
        let is_stopping = steps.iter().any(|(token, step)| step.running.is_some() && !held.contains_key(token));
        let mut ended = Vec::new();
        for (token, step) in &mut steps {
            step.update(token, held.get(token).copied(), &bar);
            if step.running.is_some() || step.is_withdrawn || !is_stopping {
                step.advance(&bar)?;
            }
            let (endpoint, body) = match &step.result {
                Some(result) => ("result", result),
                None if step.renewed.elapsed() >= HEARTBEAT => ("heartbeat", &json!({})),
                None => continue,
            };
            let answer = controllers.call(&format!("{path}/tasks/{token}/{endpoint}"), Some(body))?;
            step.renewed = Instant::now();
            // After a conflict, the next round finds the task gone.
            let is_conflict = answer.status == 409;
            if !is_conflict {
                answer.success()?;
            }
            ended.extend((step.result.is_some() && (step.is_withdrawn || !is_conflict)).then(|| token.clone()));
        }
        steps.retain(|token, _| !ended.contains(token));
        std::thread::sleep(POLL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
