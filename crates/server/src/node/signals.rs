//! The shutdown signals. They are handled from the start, because the first process of a container ignores unhandled ones.

use std::io;

use tokio::signal::unix::{Signal, SignalKind, signal};

pub struct ShutdownSignals {
    terminate: Signal,
    interrupt: Signal,
}

impl ShutdownSignals {
    /// Records the signals from now on. Needs a runtime.
    pub fn listen() -> io::Result<Self> {
        Ok(Self { terminate: signal(SignalKind::terminate())?, interrupt: signal(SignalKind::interrupt())? })
    }

    /// Waits for a signal, and returns its name.
    pub async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }

    /// Exits at a signal. Recovery may wait for other nodes indefinitely, and can be interrupted at any point.
    pub async fn exit_during_recovery(mut self) {
        let signal = self.next().await;
        tracing::info!(signal, "received a shutdown signal during recovery");
        super::exit::now(0);
    }
}
