//! Why an engine cannot be created.

use dovetail_config::UnknownBackend;
use std::fmt;

/// The error of [`Engine::new`](crate::Engine::new). Its text is the line for the server's log.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StartError {
    /// A directive names a backend that the options lack.
    UnknownBackend(UnknownBackend),
    /// A `rename-command` directive is invalid.
    RenameCommand(String),
    /// The rules of a user are invalid, or the ACL file cannot be read.
    Acl(String),
    /// The value types of the modules do not fit together.
    Modules(String),
    /// The directives contradict the persistence backend.
    Persistence(String),
    /// The store for cold values cannot be started.
    ColdStore(String),
}

impl fmt::Display for StartError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UnknownBackend(error) => error.fmt(out),
            Self::RenameCommand(why)
            | Self::Acl(why)
            | Self::Modules(why)
            | Self::Persistence(why) => out.write_str(why),
            Self::ColdStore(why) => write!(out, "Can't start the store for cold values: {why}"),
        }
    }
}

impl std::error::Error for StartError {}
