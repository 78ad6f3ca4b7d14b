//! The executor behind `--exec`: takes host steps and runs a command for each.

use super::follow::{Bar, Controllers, POLL, has_stopped};
use crate::cli::cluster::{items, text};
use anyhow::Result;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::process::{Child, Command, Stdio};
use std::str::FromStr;
use std::time::{Duration, Instant};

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

    /// A command that cannot tell the direction must not run for a rollback that someone starts later.
    fn actions(&self, rollback: bool) -> Value {
        match rollback {
            _ if self.0.iter().any(|word| word == "{action}") => Value::Null,
            true => json!(["rollback"]),
            false => json!(["migrate", "provision"]),
        }
    }
}

struct Step {
    command: String,
    child: io::Result<Child>,
    renewed: Instant,
}

impl Step {
    fn start(words: &[String]) -> Step {
        // Standard output is for this program's own result.
        let child = Command::new(&words[0]).args(&words[1..]).stdin(Stdio::null()).stdout(io::stderr()).spawn();
        Step { command: words[0].clone(), child, renewed: Instant::now() }
    }

    /// Names only the program, because the arguments may hold secrets and the history is kept.
    fn result(&mut self) -> Result<Option<Value>> {
        let failure = match &mut self.child {
            Err(error) => Some(format!("cannot run `{}`: {error}", self.command)),
            Ok(child) => {
                let Some(status) = child.try_wait()? else { return Ok(None) };
                (!status.success()).then(|| format!("`{}` ended with {status}", self.command))
            }
        };
        Ok(Some(json!({"success": failure.is_none(), "message": failure})))
    }
}

/// Returns once the migration at `path` has ended or halted, and no command runs.
pub(super) fn run(
    controllers: &mut Controllers,
    path: &str,
    template: &Template,
    parallel: u16,
    rollback: bool,
) -> Result<()> {
    let name = format!("cli-{}-{:08x}", std::process::id(), RandomState::new().hash_one(()) as u32);
    let request = json!({"executor": name, "maxTasks": parallel, "actions": template.actions(rollback)});
    let (mut steps, mut bar) = (BTreeMap::<String, Step>::new(), Bar::new());
    loop {
        let job = controllers.call(&format!("{path}/tasks"), Some(&request))?.success()?;
        let held: BTreeMap<String, &Value> = items(&job["tasks"]).map(|task| (text(&task["token"]), task)).collect();
        for (token, step) in steps.extract_if(.., |token, _| !held.contains_key(token)) {
            bar.print(&format!("warning: the lease of task {token} has expired, so its command is stopped"));
            if let Ok(mut child) = step.child {
                child.kill().and_then(|()| child.wait())?;
            }
        }
        if held.is_empty() && has_stopped(&job) {
            return Ok(());
        }
        bar.show(&job);
        for (token, task) in held {
            let step = steps.entry(token.clone()).or_insert_with(|| {
                bar.print(&format!("$ {}", shell_words::join(template.fill(task))));
                Step::start(&template.fill(task))
            });
            let (endpoint, body) = match step.result()? {
                Some(result) => ("result", result),
                None if step.renewed.elapsed() >= HEARTBEAT => ("heartbeat", json!({})),
                None => continue,
            };
            step.renewed = Instant::now();
            let answer = controllers.call(&format!("{path}/tasks/{token}/{endpoint}"), Some(&body))?;
            // After a conflict, the next round finds the task gone.
            if answer.status != 409 {
                answer.success()?;
                steps.retain(|other, _| endpoint != "result" || *other != token);
            }
        }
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
