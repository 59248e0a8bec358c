//! The fault injection of the chaos runner.

mod power_of_all;
mod preload;
