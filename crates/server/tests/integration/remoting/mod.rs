//! RocketMQ's remoting protocol on real nodes, with a raw client.

mod access;
mod client;
mod clients;
mod connections;
mod consumers;
mod groups;
mod light;
mod reading;
mod resend;
mod setup;
mod shutdown;
mod statistics;
mod topics;
mod withheld_errors;

pub use client::Client;
