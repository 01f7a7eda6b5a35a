//! Access control lists: the ACL command, and how changed users reach their clients. The rules are in `dovetail_acl`.
//!
//! Invariant: every client is subject to the current ACL rules of its user.

pub(crate) mod commands;
mod files;
mod unnamed_keys;
mod users;

pub(crate) use files::{Rewrite, load_users, rewrite_config};
pub(crate) use unnamed_keys::{check_database, check_module_states, check_slot, shows_request};
pub(crate) use users::{apply_config, log_denial, note_denial};
