//! Why an engine cannot be created.

use dovetail_acl::{AclError, PasswordConflict};
use dovetail_command::table::RenameError;
use dovetail_config::{UnknownBackend, Unsupported};
use dovetail_dataset::value::module::ModuleTypesError;
use dovetail_seam::persistence::PersistError;
use std::fmt;
use std::path::PathBuf;

/// The error of [`Engine::new`](crate::Engine::new). Its text is the line for the server's log.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StartError {
    /// A directive names a backend that the options lack.
    UnknownBackend(UnknownBackend),
    /// A directive needs something that the options lack, or contradicts another one.
    Unsupported(Unsupported),
    /// A `rename-command` directive is invalid.
    RenameCommand(RenameError),
    /// A `user` directive is invalid.
    Acl(AclError),
    /// The ACL file cannot be read, or is invalid.
    AclFile(AclError),
    /// `requirepass` and the line of the default user contradict each other.
    Password(PasswordConflict),
    /// The value types of the modules do not fit together.
    Modules(ModuleTypesError),
    /// The directives contradict the persistence backend, or do not say which AOF to load.
    Persistence(String),
    /// Another server uses the AOF in this directory.
    AofInUse(PathBuf),
    /// Another server writes the snapshot at this path.
    SnapshotInUse(PathBuf),
    /// The store for cold values cannot be started.
    ColdStore(String),
}

impl fmt::Display for StartError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UnknownBackend(error) => error.fmt(out),
            Self::Unsupported(error) => error.fmt(out),
            Self::RenameCommand(error) => error.fmt(out),
            Self::Acl(error) => error.fmt(out),
            Self::AclFile(error) => {
                write!(out, "Aborting Redis startup because of ACL errors: {error}")
            }
            Self::Password(conflict) => write!(out, "Can't start: {conflict}"),
            Self::Modules(error) => error.fmt(out),
            Self::Persistence(why) => out.write_str(why),
            Self::AofInUse(folder) => {
                write!(out, "Can't start: {}", PersistError::InUse(folder.clone()))
            }
            Self::SnapshotInUse(path) => {
                write!(
                    out,
                    "Can't start: {}",
                    PersistError::SnapshotInUse(path.clone())
                )
            }
            Self::ColdStore(why) => write!(out, "Can't start the store for cold values: {why}"),
        }
    }
}

impl std::error::Error for StartError {}
