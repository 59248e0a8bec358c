//! An output of log lines that never blocks its callers: a bounded queue, and a thread that writes it.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use tracing_appender::non_blocking::{NonBlocking, NonBlockingBuilder};

const LINES_MAX: usize = 8_192;
const BYTES_MAX: u64 = 4 << 20;
/// The longest wait of a drain. An output has stalled if one write takes longer.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// Each write is one line, as `tracing_subscriber::fmt` writes them. A line that does not fit is dropped.
pub struct LogOutput {
    queue: NonBlocking,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    progress: Mutex<Progress>,
    advanced: Condvar,
}

#[derive(Default)]
struct Progress {
    /// All bytes that have entered the queue.
    queued_bytes: u64,
    /// Those of them whose write has ended.
    finished_bytes: u64,
    /// Lines beyond [`BYTES_MAX`], and lines whose write failed. The queue counts those beyond [`LINES_MAX`].
    dropped_lines: u64,
    writing_since: Option<Instant>,
    /// The error of the last write.
    error: Option<String>,
    /// The destination from the next line on.
    replacement: Option<Box<dyn Write + Send>>,
}

impl LogOutput {
    /// Starts the thread, which runs until the process ends.
    pub fn start(destination: impl Write + Send + 'static) -> Self {
        let shared = Arc::<Shared>::default();
        let writer = Writer { destination: Box::new(destination), is_inside_line: false, shared: shared.clone() };
        let builder = NonBlockingBuilder::default().buffered_lines_limit(LINES_MAX).thread_name("log-output");
        let (queue, guard) = builder.finish(writer);
        // If the queue is full, dropping the guard prints to standard output, which may be what has stalled.
        std::mem::forget(guard);
        Self { queue, shared }
    }

    pub fn push(&self, line: &[u8]) {
        let mut progress = self.shared.progress.lock();
        let queued_bytes = progress.queued_bytes + line.len() as u64;
        if queued_bytes - progress.finished_bytes > BYTES_MAX {
            progress.dropped_lines += 1;
            return;
        }
        let overflows = self.queue.error_counter();
        let before = overflows.dropped_lines();
        if self.queue.clone().write_all(line).is_ok() && overflows.dropped_lines() == before {
            progress.queued_bytes = queued_bytes;
        }
    }

    /// Sends the lines that are not written yet to another destination.
    pub fn redirect(&self, destination: impl Write + Send + 'static) {
        // Closing a file can block, so the lock is released first.
        let _unused = self.shared.progress.lock().replacement.replace(Box::new(destination));
    }

    /// Waits up to [`WAIT_MAX`] for the lines so far. It does not wait for an output that has already stalled.
    pub fn drain(&self) {
        let mut progress = self.shared.progress.lock();
        let end = progress.queued_bytes;
        let deadline = progress.writing_since.unwrap_or_else(Instant::now) + WAIT_MAX;
        self.shared.advanced.wait_while_until(&mut progress, |progress| progress.finished_bytes < end, deadline);
    }

    pub fn dropped_lines(&self) -> u64 {
        self.shared.progress.lock().dropped_lines + self.queue.error_counter().dropped_lines() as u64
    }

    /// Why lines do not arrive.
    pub fn problem(&self) -> Option<String> {
        let progress = self.shared.progress.lock();
        match progress.writing_since {
            Some(since) if since.elapsed() > WAIT_MAX => Some("a write hangs".to_owned()),
            _ => progress.error.clone(),
        }
    }
}

impl Write for &LogOutput {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.push(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The thread's end of the queue. It records the progress and the errors, which the library does not report.
struct Writer {
    destination: Box<dyn Write + Send>,
    /// Whether a failed write has left a part of its line.
    is_inside_line: bool,
    shared: Arc<Shared>,
}

impl Writer {
    fn write_line(&mut self, line: &[u8]) -> io::Result<()> {
        if self.is_inside_line {
            self.destination.write_all(b"\n")?;
            self.is_inside_line = false;
        }
        let written = self.destination.write(line)?;
        self.destination.write_all(&line[written..]).inspect_err(|_| self.is_inside_line = true)
    }
}

impl Write for Writer {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut progress = self.shared.progress.lock();
        progress.writing_since = Some(Instant::now());
        let replacement = progress.replacement.take();
        drop(progress);
        if let Some(destination) = replacement {
            self.destination = destination;
        }
        let result = self.write_line(line);
        let mut progress = self.shared.progress.lock();
        progress.writing_since = None;
        progress.finished_bytes += line.len() as u64;
        progress.dropped_lines += u64::from(result.is_err());
        progress.error = result.err().map(|error| error.to_string());
        self.shared.advanced.notify_all();
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};

    use super::*;

    #[test]
    fn each_line_of_a_stalled_output_arrives_or_is_counted() {
        for (line_bytes, count) in [(100, 3 * LINES_MAX), (64 << 10, 200)] {
            let (reader, writer) = io::pipe().unwrap();
            let output = LogOutput::start(writer);
            let line = "x".repeat(line_bytes);
            (0..count).for_each(|_| output.push(format!("{line}\n").as_bytes()));
            output.drain();
            let dropped = output.dropped_lines() as usize;
            assert!(dropped > 0);
            let mut lines = BufReader::new(reader).lines().map(Result::unwrap);
            assert!(lines.by_ref().take(count - dropped).all(|found| found == line));
            output.push(b"last\n");
            assert_eq!(lines.next().unwrap(), "last");
        }
    }
}
