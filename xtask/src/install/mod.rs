//! Installs the servers, client libraries and tools that the suites and checks need.

pub(crate) mod guides;
pub(crate) mod kafka;
pub(crate) mod peers;
pub(crate) mod peers_with_modules;
pub(crate) mod previous_release;
pub(crate) mod programs;
pub(crate) mod redis;
pub(crate) mod setup;
pub(crate) mod tool;
