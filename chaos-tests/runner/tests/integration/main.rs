//! Tests of the chaos runner's fault injection.

mod cluster_power_loss;
mod preload;
mod released_names;
mod target;
