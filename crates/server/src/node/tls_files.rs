//! The thread that reloads the TLS files. No handshake reads them, so a file system that hangs stops only this thread.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};
use std::{io, thread};

use duolog_security::tls::{Acceptor, Connector};
use parking_lot::Mutex;

const INTERVAL: Duration = Duration::from_secs(1);
/// A shorter failure is normal, because a renewal replaces the files one at a time.
const FAILURE_TIME_MIN: Duration = Duration::from_secs(5);

/// All users of this node's TLS files.
pub struct TlsFiles {
    acceptors: Vec<Acceptor>,
    connector: Connector,
    failure: Mutex<Option<Failure>>,
}

/// The reloads since the last one that succeeded.
struct Failure {
    since: Instant,
    /// `None` until one of them has ended.
    error: Option<String>,
}

impl TlsFiles {
    /// Starts the thread, which runs until the process ends.
    pub fn watch(acceptors: Vec<Acceptor>, connector: Connector) -> io::Result<Arc<Self>> {
        let files = Arc::new(Self { acceptors, connector, failure: Mutex::default() });
        let watched = files.clone();
        thread::Builder::new().name("tls-files".to_owned()).spawn(move || {
            loop {
                thread::sleep(INTERVAL);
                watched.reload();
            }
        })?;
        Ok(files)
    }

    fn reload(&self) {
        let since = self.failure.lock().get_or_insert_with(|| Failure { since: Instant::now(), error: None }).since;
        let result = self.acceptors.iter().map(Acceptor::reload).fold(self.connector.reload(), Result::and);
        *self.failure.lock() = result.err().map(|error| Failure { since, error: Some(error.to_string()) });
    }

    /// Why the files are not reloaded.
    pub fn failure(&self) -> Option<String> {
        let failure = self.failure.lock();
        let lasting = failure.as_ref().filter(|failure| failure.since.elapsed() >= FAILURE_TIME_MIN)?;
        Some(lasting.error.clone().unwrap_or_else(|| "a read hangs".to_owned()))
    }

    /// The path of an expired certificate that this node presents.
    pub fn expired(&self) -> Option<String> {
        let now_seconds = SystemTime::UNIX_EPOCH.elapsed().ok()?.as_secs().cast_signed();
        let mut expiries = self.acceptors.iter().flat_map(Acceptor::expiries);
        let expired = expiries.find(|expiry| !expiry.is_ca && expiry.not_after_seconds < now_seconds)?;
        Some(expired.path.display().to_string())
    }
}
