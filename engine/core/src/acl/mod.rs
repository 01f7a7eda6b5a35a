//! Access control lists: the ACL command, and how changed users reach their clients. The rules are in `dovetail_acl`.

pub(crate) mod commands;
mod users;

pub(crate) use users::{apply_config, log_denial, note_denial};
