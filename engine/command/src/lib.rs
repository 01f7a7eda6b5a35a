//! The basics of all commands: their declaration, the context of handlers, arguments, errors, and
//! shared code.

#![forbid(unsafe_code)]

pub mod acl;
pub mod batch;
pub mod budget;
pub mod cold;
pub mod collections;
pub mod computation;
pub mod continuation;
pub mod ctx;
pub mod cursor;
pub mod docs;
pub mod elements;
pub mod error;
pub mod expire;
pub mod external;
pub mod key_commands;
pub mod keys;
pub mod memory;
pub mod module;
mod not_yet;
pub mod opaque;
pub mod options;
pub mod paged;
pub mod paged_strings;
pub mod propagation;
pub mod rows;
pub mod sample;
pub mod scan;
mod server;
pub mod sorted_sets;
pub mod spec;
pub mod string_edits;
pub mod table;
pub mod unsynced;
mod waiting;

pub use ctx::{Ctx, Wait};
pub use error::{CmdError, CmdErrorKind, refuse};
pub use module::Module;
pub use not_yet::is_not_yet_here;
pub use options::Options;
pub use propagation::Propagation;
pub use server::{Author, Server};
pub use spec::{Categories, CommandInfo, Flags, Group, KeyFlags, Keys, Spec};
pub use table::{CommandId, CommandTable};
pub use waiting::Waiting;

/// The result of a handler: `Ok` when it has written its reply. Otherwise the error to reply with,
/// or [`CmdError::Waits`] if the request is [`Waiting`].
pub type Outcome = Result<(), CmdError>;
