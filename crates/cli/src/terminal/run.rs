//! Shared command support: the async runtime, Ctrl-C and confirmation prompts.

use std::future::Future;
use std::io::{self, BufRead, IsTerminal, Write};
use std::pin::{Pin, pin};

use anyhow::Context;

/// Runs a future to completion on a single-threaded runtime.
pub(crate) fn block_on<T>(future: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let mut result = None;
    drive(pin!(async { result = Some(future.await) }))?;
    result.expect("the future has completed")
}

/// Not generic, so that the scheduler is compiled once for all commands.
fn drive(future: Pin<&mut dyn Future<Output = ()>>) -> anyhow::Result<()> {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().context("cannot start the async runtime")?;
    runtime.block_on(future);
    // A thread blocked on standard input must not delay the exit.
    runtime.shutdown_background();
    Ok(())
}

/// Completes on SIGINT or SIGTERM.
pub(crate) async fn interrupted() {
    use tokio::signal::unix::{SignalKind, signal};
    let interrupt = signal(SignalKind::interrupt());
    let terminate = signal(SignalKind::terminate());
    match (interrupt, terminate) {
        (Ok(mut interrupt), Ok(mut terminate)) => {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
        }
        // Without handlers, the signals terminate the process.
        _ => std::future::pending().await,
    }
}

/// Prompts the user to type `word`. Scripts use `--yes` instead.
pub(crate) fn confirm(prompt: &str, word: &str) -> anyhow::Result<()> {
    let stdin = io::stdin();
    crate::note!("{prompt}\ntype {word:?} to continue: ");
    io::stderr().flush().ok();
    let mut response = String::new();
    stdin.lock().read_line(&mut response).context("cannot read the confirmation")?;
    if response.trim() == word {
        return Ok(());
    }
    if !(stdin.is_terminal() && response.ends_with('\n')) {
        // No echo has ended the line of the prompt.
        crate::note!("\n");
    }
    let hint = if stdin.is_terminal() { "" } else { "; use --yes in scripts" };
    anyhow::bail!("nothing was changed: expected {word:?}, found {:?}{hint}", response.trim())
}
