//! The script that installs, runs and loads a reference broker: `chaos-tests/peers/NAME/NAME.sh`.

use std::ffi::{OsStr, OsString};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use crate::chaos_tests_dir;

#[derive(Clone)]
pub struct Script {
    path: PathBuf,
    environment: Vec<(&'static str, OsString)>,
}

impl Script {
    /// Downloads the broker if necessary. The script reports a missing Java or Maven.
    pub fn install(name: &str) -> Result<Script> {
        let path = chaos_tests_dir().join(format!("peers/{name}/{name}.sh"));
        let script = Script { path, environment: Vec::new() };
        script.call_unread(&["install"])?;
        Ok(script)
    }

    pub fn with(mut self, variable: &'static str, value: impl Into<OsString>) -> Script {
        self.environment.push((variable, value.into()));
        self
    }

    /// The last value that `with` has set.
    pub fn variable(&self, name: &str) -> Option<&OsStr> {
        self.environment.iter().rfind(|(variable, _)| *variable == name).map(|(_, value)| value.as_os_str())
    }

    pub fn command(&self) -> Command {
        let mut command = Command::new(&self.path);
        command.envs(self.environment.iter().map(|(variable, value)| (variable, value))).stdin(Stdio::null());
        command
    }

    /// Runs a subcommand and returns its output.
    pub fn call(&self, arguments: &[&str]) -> Result<String> {
        let output = self.command().args(arguments).output();
        let output = output.with_context(|| format!("cannot run {}", self.path.display()))?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let errors = String::from_utf8_lossy(&output.stderr);
        let failed =
            || format!("{} {} failed ({}): {text}{errors}", self.path.display(), arguments.join(" "), output.status);
        ensure!(output.status.success(), failed());
        Ok(text)
    }

    /// Returns the name and the process id of each running process of the cluster.
    pub fn pids(&self) -> Result<Vec<(String, u32)>> {
        let parse =
            |line: &str| line.split_once(' ').and_then(|(name, pid)| Some((name.to_owned(), pid.parse().ok()?)));
        self.call(&["pids"])?
            .lines()
            .map(|line| parse(line).with_context(|| format!("no process id in {line}")))
            .collect()
    }

    /// Runs a slow subcommand and streams its messages.
    pub fn call_unread(&self, arguments: &[&str]) -> Result<()> {
        let status = self.command().args(arguments).stdout(Stdio::null()).status();
        let status = status.with_context(|| format!("cannot run {}", self.path.display()))?;
        ensure!(status.success(), "{} {} failed ({status})", self.path.display(), arguments.join(" "));
        Ok(())
    }
}
