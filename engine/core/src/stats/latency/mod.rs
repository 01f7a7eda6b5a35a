//! The latency monitor, and the LATENCY command.

pub(crate) mod commands;
pub(crate) mod monitor;
