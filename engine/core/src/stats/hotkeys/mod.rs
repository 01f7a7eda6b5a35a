//! Hot keys: which keys take the most CPU time and traffic, and the HOTKEYS command.

pub(crate) mod commands;
pub(crate) mod sample;
mod top_keys;
pub(crate) mod tracker;
