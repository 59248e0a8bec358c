//! The process of a command. It has its own session, so the terminal's signals do not reach it, and it cannot prompt.

use std::fs::File;
use std::io::{Read, Seek};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use duolog_checker::recorder::wait_until;
use duolog_local_cluster::isolate;

/// A script that starts with this line waits for [`Process::finish`], or for the end of the runner, even by SIGKILL.
pub const DEFER: &str = "read -r _ || true";

const QUOTED_LINES: usize = 5;

pub struct Process {
    child: Child,
    /// Not a pipe, which a daemon would keep open and the runner's exit would break.
    output: File,
}

impl Process {
    pub fn start(mut command: Command) -> Result<Self> {
        let output = tempfile::tempfile()?;
        isolate(command.stdin(Stdio::piped()).stdout(output.try_clone()?).stderr(output.try_clone()?));
        Ok(Self { child: command.spawn().context("cannot start the shell")?, output })
    }

    /// Closes the input and waits for a successful exit. Kills the process and its children after `limit`, or once it `is_cancelled`.
    pub fn finish(mut self, limit: Duration, is_cancelled: impl Fn() -> bool) -> Result<()> {
        drop(self.child.stdin.take());
        wait_until(limit, || !matches!(self.child.try_wait(), Ok(None)) || is_cancelled());
        let outcome = match self.child.try_wait()? {
            Some(status) if status.success() => return Ok(()),
            Some(status) => status.to_string(),
            None => {
                // SAFETY: a plain system call. The child leads the group and is not reaped, so its id is not reused.
                unsafe { libc::killpg(self.child.id() as libc::pid_t, libc::SIGKILL) };
                self.child.wait()?;
                if is_cancelled() { "cancelled".to_owned() } else { format!("timed out after {} s", limit.as_secs()) }
            }
        };
        let mut bytes = Vec::new();
        self.output.rewind()?;
        self.output.read_to_end(&mut bytes)?;
        let output = String::from_utf8_lossy(&bytes);
        let lines = Vec::from_iter(output.lines());
        bail!("{}", [&[outcome.as_str()], &lines[lines.len().saturating_sub(QUOTED_LINES)..]].concat().join("; "))
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    const LIMIT: Duration = Duration::from_secs(600);

    fn start(script: &str, dir: &Path) -> Process {
        let mut shell = Command::new("sh");
        shell.args(["-ec", script]).current_dir(dir);
        Process::start(shell).unwrap()
    }

    #[test]
    fn a_timeout_kills_the_children_too() {
        let dir = tempfile::tempdir().unwrap();
        let process = start("sleep 3600 & echo $! > new; mv new pid; wait", dir.path());
        assert!(wait_until(LIMIT, || dir.path().join("pid").exists()));
        assert_eq!(process.finish(Duration::ZERO, || false).unwrap_err().to_string(), "timed out after 0 s");
        let pid = std::fs::read_to_string(dir.path().join("pid")).unwrap();
        assert!(wait_until(LIMIT, || std::fs::read(format!("/proc/{}/cmdline", pid.trim()))
            .unwrap_or_default()
            .is_empty()));
    }

    #[test]
    fn a_deferred_script_runs_when_its_owner_is_gone() {
        let dir = tempfile::tempdir().unwrap();
        let process = start(&format!("{DEFER}\nmv injected undone"), dir.path());
        start("touch injected", dir.path()).finish(LIMIT, || false).unwrap();
        drop(process);
        assert!(wait_until(LIMIT, || dir.path().join("undone").exists()));
    }
}
