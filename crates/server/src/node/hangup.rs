//! SIGHUP. It reopens the audit log and loads the JWKS, and it never ends a node. The TLS files need no signal.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use duolog_security::login::Authenticator;
use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};

use super::logging;

/// Ignores the signal until [`handle`]. Unlike a handler, this setting survives an `exec`.
pub fn ignore() {
    // SAFETY: the call installs no handler.
    unsafe { libc::signal(libc::SIGHUP, libc::SIG_IGN) };
}

/// Reloads at every signal from now on. Each part has its own task, because it may hang.
pub fn handle(runtime: &Runtime, audit_path: Option<PathBuf>, authenticator: Arc<Authenticator>) -> io::Result<()> {
    let _context = runtime.enter();
    let mut signals = signal(SignalKind::hangup())?;
    runtime.spawn(async move {
        while signals.recv().await.is_some() {
            tracing::info!("received SIGHUP; reloading files, except the config, which needs a restart");
            authenticator.reload_keys().await;
        }
    });
    let Some(path) = audit_path else { return Ok(()) };
    let mut signals = signal(SignalKind::hangup())?;
    runtime.spawn(async move {
        while signals.recv().await.is_some() {
            tokio::task::block_in_place(|| logging::reopen_audit_file(&path));
        }
    });
    Ok(())
}
