//! What all commands share: arguments, output, prompts and exit codes.

pub(crate) mod arguments;
pub(crate) mod exit;
pub(crate) mod output;
pub(crate) mod run;
pub(crate) mod time;
