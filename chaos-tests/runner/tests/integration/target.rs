//! `--target` with the preset `dev`: the plan, and the state of the cluster after a signal during a fault.
//! Needs the `duolog` binary of the same build, which `cargo xtask test` provides.

use std::path::Path;
use std::process::Output;
use std::time::Duration;

use duolog_checker::recorder::wait_until;
use duolog_local_cluster::{ClusterStatus, client_command};
use tempfile::TempDir;

const LIMIT: Duration = Duration::from_secs(120);
/// It freezes a node and then interrupts the runner.
const FAULT: &str = "[faults.signal]
effect = 'pause'
inject = 'kill -STOP $(pid); kill -TERM $PPID'
undo = 'kill -CONT $(pid); touch undone'";

struct Dev(TempDir);

impl Dev {
    /// Returns the exit code and all output of a `duolog` command.
    fn run(&self, line: &str) -> (Option<i32>, String) {
        let mut command = client_command(&Path::new(env!("CARGO_BIN_EXE_duolog-chaos")).with_file_name("duolog"));
        command.args(line.split_whitespace()).env("XDG_DATA_HOME", self.0.path()).current_dir(self.0.path());
        let Output { status, stdout, stderr } = command.output().expect("duolog runs");
        (status.code(), String::from_utf8_lossy(&[stdout, stderr].concat()).into_owned())
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        self.run("dev stop");
    }
}

#[test]
fn a_run_needs_confirmation_and_cleans_up_after_a_signal() {
    let dev = Dev(tempfile::tempdir().unwrap());
    let (_, text) = dev.run("dev --detach --free-ports --example-topics --output json");
    let servers = serde_json::from_str::<ClusterStatus>(&text).expect(&text).bootstrap_servers;
    std::fs::write(dev.0.path().join("fault.toml"), FAULT).unwrap();
    let chaos = |option: &str| {
        let line = format!(
            "chaos --target {servers} --commands dev --commands fault.toml --faults signal --dir run --mode sync-async \
             --load light --no-groups --no-messages --no-transactions --no-share-group --no-check-back {option}"
        );
        let mut result = (None, String::new());
        // A busy machine can make the cluster unhealthy for a moment. The runner then stops before the plan.
        wait_until(LIMIT, || {
            result = dev.run(&line);
            result.1.contains("the plan:")
        });
        result
    };

    let (code, text) = chaos("");
    assert!(code == Some(2) && text.contains("nothing was changed"), "{text}");
    assert!(text.contains("async-sync (async/sync)") && !text.contains("(sync/async)"), "{text}");
    assert!(!dev.0.path().join("undone").exists());

    let (code, text) = chaos("--yes");
    assert!(code == Some(3) && text.contains("interrupted") && dev.0.path().join("undone").exists(), "{text}");
    assert!(wait_until(LIMIT, || dev.run("dev status").0 == Some(0)));
    assert!(wait_until(LIMIT, || {
        let (_, topics) = dev.run(&format!("topic list -b {servers}"));
        topics.contains("sync-sync") && !topics.contains("chaos")
    }));

    assert_eq!(dev.run(&format!("topic create duolog-chaos-1-other -b {servers}")).0, Some(0));
    let (code, text) = dev.run(&format!("chaos --target {servers} --seed 2 --duration 1s --no-messages --dir run"));
    assert!(code == Some(2) && text.contains("another run has the topics duolog-chaos-1-"), "{text}");
}
