//! The Kafka front end over a fake broker.

mod administration;
mod apis;
mod bounds;
mod connections;
mod consumer_groups;
mod garbage;
mod groups;
mod support;
mod transactions;
