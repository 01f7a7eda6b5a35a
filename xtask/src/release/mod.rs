//! Builds the packages and the wheel, and takes the other steps of a release.

pub(crate) mod package;
pub(crate) mod steps;
pub(crate) mod wheel;
