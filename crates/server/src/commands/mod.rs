//! The subcommands that this crate implements; the others are in `duolog-cli`.

pub(crate) mod backup;
pub(crate) mod chaos;
pub(crate) mod config;
pub(crate) mod loss;
pub(crate) mod ready;
pub(crate) mod verify;
