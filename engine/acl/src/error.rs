//! Why users cannot be loaded. The texts are those of Redis, and never contain a password.

use crate::UserError;
use std::fmt;

/// The last sentence of each error about an ACL file.
const NOTHING_CHANGED: &str =
    "WARNING: ACL errors detected, no change to the previously active ACL rules was performed";

/// Why the users of a configuration or of an ACL file cannot be loaded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AclError {
    /// A `user` line of the configuration is wrong.
    Declaration {
        /// The name of the user.
        name: String,
        /// The wrong rule.
        error: UserError,
    },
    /// The ACL file cannot be read.
    Unreadable {
        /// The value of `aclfile`.
        path: String,
        /// The error text of the system.
        reason: String,
    },
    /// Lines of the ACL file are wrong.
    Lines {
        /// The value of `aclfile`.
        path: String,
        /// The number of each wrong line, from 1, and its fault.
        lines: Vec<(usize, LineError)>,
    },
}

impl fmt::Display for AclError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Declaration { name, error } => {
                write!(out, "Error in user declaration '{name}': {error}")
            }
            Self::Unreadable { path, reason } => {
                write!(out, "Error loading ACLs, opening file '{path}': {reason}")
            }
            Self::Lines { path, lines } => {
                for (number, error) in lines {
                    let separator = if *error == LineError::NoUser { "" } else { ":" };
                    write!(out, "{path}:{number}{separator} {error}. ")?;
                }
                out.write_str(NOTHING_CHANGED)
            }
        }
    }
}

impl std::error::Error for AclError {}

/// Why a line of an ACL file is wrong.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LineError {
    /// It does not begin with `user` and a name.
    NoUser,
    /// It defines a role, which only Valkey has.
    Role,
    /// The user with this name has a wrong rule.
    Rules(String, UserError),
    /// An earlier line has defined the user with this name.
    Duplicate(String),
    /// It is wrong, and has a character that nobody sees. The text names it.
    Invisible(String),
}

impl fmt::Display for LineError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoUser => {
                out.write_str("should start with user keyword followed by the username")
            }
            Self::Role => out.write_str(crate::rules::ROLE),
            Self::Rules(name, error) => write!(out, "user '{name}', {error}"),
            Self::Duplicate(name) => write!(out, "Duplicate user '{name}' found"),
            Self::Invisible(advice) => out.write_str(advice),
        }
    }
}

impl std::error::Error for LineError {}
