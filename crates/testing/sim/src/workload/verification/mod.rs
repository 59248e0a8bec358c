//! Checks of the cluster after the faults, a restore or a rebuild.

pub mod final_read;
pub mod log_files;
pub mod losses;
pub mod restored;
