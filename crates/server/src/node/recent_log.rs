//! The most recent log lines, in memory.

use std::collections::VecDeque;
use std::io::{self, Write};

use parking_lot::Mutex;

const BYTES_MAX: usize = 1 << 20;
/// A longer line is truncated, so that it cannot displace the others.
const LINE_BYTES_MAX: usize = 4 << 10;

/// The lines of this process.
pub static RECENT_LOG: RecentLog = RecentLog::new();

/// A bounded buffer of log lines. Each write is one line, as `tracing_subscriber::fmt` writes them.
pub struct RecentLog(Mutex<Buffer>);

struct Buffer {
    lines: VecDeque<String>,
    bytes: usize,
}

impl RecentLog {
    const fn new() -> Self {
        Self(Mutex::new(Buffer { lines: VecDeque::new(), bytes: 0 }))
    }

    /// Oldest first.
    pub fn lines(&self) -> Vec<String> {
        self.0.lock().lines.iter().cloned().collect()
    }
}

impl Write for &RecentLog {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let line = String::from_utf8_lossy(&event[..event.len().min(LINE_BYTES_MAX)]).trim_end().to_owned();
        let mut buffer = self.0.lock();
        buffer.bytes += line.len();
        buffer.lines.push_back(line);
        while buffer.bytes > BYTES_MAX
            && let Some(oldest) = buffer.lines.pop_front()
        {
            buffer.bytes -= oldest.len();
        }
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newest_lines_are_kept_within_the_bounds() {
        let log = RecentLog::new();
        for number in 0..1_000 {
            let line = format!("{number} {}\n", "x".repeat(LINE_BYTES_MAX));
            (&log).write_all(line.as_bytes()).unwrap();
        }
        let lines = log.lines();
        assert_eq!(lines.iter().map(String::len).sum::<usize>(), BYTES_MAX);
        assert!(lines[0].starts_with("744 ") && lines[255].starts_with("999 "));
    }
}
