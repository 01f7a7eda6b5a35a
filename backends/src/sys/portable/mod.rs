//! The interface of `linux`, with POSIX calls only.
//!
//! A hint that only makes Linux faster does nothing here. Whatever a user can ask for fails with `NEEDS_LINUX`.

pub(crate) mod epoll;
pub(super) mod fd;
pub(super) mod file;
pub(super) mod file_ring;
pub(super) mod process;
pub(super) mod timestamps;
pub mod title;
