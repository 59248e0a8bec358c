//! `workflow-check`: actionlint checks the files in `.github/workflows`, and ShellCheck their scripts.

use std::process::Command;

use anyhow::Result;

use crate::build::{self, tools};

pub fn run() -> Result<()> {
    let mut command = Command::new(tools::program("actionlint", "1.7.12")?);
    command.arg("-shellcheck").arg(tools::shellcheck()?).current_dir(build::root());
    build::run(&mut command)
}
