//! The slow log, and the SLOWLOG command.

pub(crate) mod commands;
pub(crate) mod log;
