//! Runs a command so that it and its children end when this process does, even after SIGKILL.

use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::time::Duration;

/// Leads the group. A line on its input lets the group live on; the end of its input ends the group.
const WATCHDOG: &str =
    "trap '' HUP INT TERM TTIN TTOU; read -r line || { kill -TERM 0; kill -CONT 0; sleep 5; kill -KILL 0; }";

/// From SIGTERM to SIGKILL, as in [`WATCHDOG`].
pub(super) const GRACE: Duration = Duration::from_secs(5);

pub(super) struct ProcessGroup {
    command: Child,
    watchdog: Child,
    /// `None` once the group is ending.
    pipe: Option<ChildStdin>,
}

impl ProcessGroup {
    pub(super) fn spawn(command: &mut Command) -> io::Result<ProcessGroup> {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", WATCHDOG]).process_group(0).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let mut watchdog = shell.spawn()?;
        match command.process_group(watchdog.id().cast_signed()).spawn() {
            Ok(command) => Ok(ProcessGroup { command, pipe: watchdog.stdin.take(), watchdog }),
            Err(error) => watchdog.kill().and_then(|()| watchdog.wait()).and(Err(error)),
        }
    }

    /// SIGTERM now, and SIGKILL after five seconds.
    pub(super) fn stop(&mut self) {
        self.pipe = None;
    }

    /// A command that ends by itself may leave processes behind, such as the node that it has started.
    pub(super) fn try_wait(&mut self) -> io::Result<Option<ExitStatus>> {
        if self.pipe.is_none() {
            if self.watchdog.try_wait()?.is_none() {
                return Ok(None);
            }
            // It may have left the group.
            self.command.kill()?;
        }
        let Some(status) = self.command.try_wait()? else { return Ok(None) };
        if let Some(mut pipe) = self.pipe.take() {
            // This fails only if the command has killed its whole group, and the watchdog with it.
            let _ = pipe.write_all(b"\n");
            drop(pipe);
            self.watchdog.wait()?;
        }
        Ok(Some(status))
    }
}
