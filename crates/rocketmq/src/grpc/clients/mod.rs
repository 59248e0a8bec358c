//! The connected clients: their registry, their settings and the transaction checks sent to them.

pub(crate) mod client_registry;
pub(crate) mod settings;
pub(crate) mod transaction_check;
