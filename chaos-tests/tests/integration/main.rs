//! Tests of the chaos runner's fault injection.

mod power_of_all;
mod preload;
