//! The connected clients: their registry and their settings.

pub(crate) mod client_registry;
pub(crate) mod profile;
pub(crate) mod settings;
