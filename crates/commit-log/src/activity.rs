//! Debug log lines around an operation that changes files in several steps.
//!
//! The chaos runner reads these lines to cut a machine's power during the operation.

/// Logs `began NAME` now, and `ended NAME` on drop. The target of both lines is `activity`.
#[must_use]
pub struct Activity(&'static str);

impl Activity {
    /// Logs the start of the operation.
    pub fn begin(name: &'static str) -> Self {
        tracing::debug!(target: "activity", "began {name}");
        Self(name)
    }
}

impl Drop for Activity {
    fn drop(&mut self) {
        tracing::debug!(target: "activity", "ended {}", self.0);
    }
}
