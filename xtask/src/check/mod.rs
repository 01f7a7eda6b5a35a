//! Checks of the sources, the dependencies and the builds. They start no server.

pub(crate) mod audit;
pub(crate) mod lint;
pub(crate) mod macos;
pub(crate) mod one_build;
pub(crate) mod surface;
pub(crate) mod tidy;
