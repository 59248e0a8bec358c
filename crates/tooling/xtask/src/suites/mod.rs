//! The commands that run tests, one file per suite.

pub mod arm64;
pub mod bench;
pub mod bucket_test;
pub mod chaos;
pub mod conformance;
pub mod deploy_check;
pub mod fuzz;
pub mod install_check;
pub mod power_cuts;
pub mod sim;
pub mod soak;
pub mod test;
pub mod workflow_check;
