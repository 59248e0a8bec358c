//! Client-level tests of the front end over fake brokers.

mod access;
mod budget;
mod calls;
mod forwarding;
mod port;
mod support;
mod telemetry;
