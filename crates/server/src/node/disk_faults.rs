//! Disk fault injection, enabled by the `[testing]` config keys.

use std::fs;
use std::sync::Arc;

use duolog_commit_log::{Disk, DiskHook, DiskUsage, HookedDisk, RealDisk};

use crate::config::Testing;

/// Returns the real disk, wrapped with the configured faults.
pub fn disk(faults: &Testing) -> Arc<dyn Disk> {
    let real: Arc<dyn Disk> = Arc::new(RealDisk);
    if *faults == Testing::default() {
        return real;
    }
    Arc::new(HookedDisk::new(real, Arc::new(Faults(faults.clone()))))
}

struct Faults(Testing);

impl DiskHook for Faults {
    #[cfg(feature = "test-util")]
    fn flush(&self, file: &dyn duolog_commit_log::DiskFile, path: &std::path::Path) -> std::io::Result<()> {
        std::thread::sleep(std::time::Duration::from_millis(self.0.flush_delay_ms));
        while self.0.flush_hold_path.as_ref().is_some_and(|path| path.exists()) {
            std::thread::sleep(std::time::Duration::from_millis(10));
        }
        // A new file is flushed under its temporary name. Without that, the log could not be opened after a power loss.
        let is_new = || path.extension().is_some_and(|extension| extension == "tmp") && path.exists();
        if self.0.omit_flush && !is_new() { Ok(()) } else { file.sync_data() }
    }

    fn usage(&self, real: DiskUsage) -> DiskUsage {
        let simulated = self.0.disk_free_bytes_path.as_ref().and_then(|path| fs::read_to_string(path).ok());
        let free_bytes = simulated.and_then(|text| text.trim().parse().ok()).unwrap_or(real.free_bytes);
        DiskUsage { free_bytes, ..real }
    }
}
