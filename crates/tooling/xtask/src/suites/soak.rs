//! `soak`: the checks that take too long for `.ci/run`.

use anyhow::Result;
use clap::Parser;

use crate::Options;

const STEPS: [&[&str]; 4] = [
    &["test", "--package", "bench"],
    &["sim", "--release", "--known", "--seeds", "300"],
    &["chaos", "--release", "--duration", "5m"],
    &["fuzz", "--seconds", "60"],
];

pub fn run() -> Result<()> {
    for step in STEPS {
        eprintln!("soak: cargo xtask {}", step.join(" "));
        crate::run(Options::try_parse_from(["xtask"].iter().chain(step))?.command)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_step_is_a_command() {
        for step in STEPS {
            assert!(Options::try_parse_from(["xtask"].iter().chain(step)).is_ok(), "{step:?}");
        }
    }
}
