//! The commands of Redis and Valkey that this server does not have yet.
//!
//! The server accepts these names in ACL rules and in `rename-command`. A test of the command table
//! compares this list with the public list of commands.

const NAMES: &[&str] = &["backup", "sentinel"];

/// Subcommands that this server lacks although it has their command.
const IN_RULES: &[&str] = &["module|load", "module|loadex", "module|unload"];

/// Commands of later versions of Redis and Valkey that are left out on purpose: each would need a new data
/// type or mechanism.
const LEFT_OUT: &[&str] = &[
    "bitconvert",
    "bitrangeintarray",
    "bitroarop",
    "bless",
    "himport",
    "phdel",
    "phget",
    "phgetall",
    "phmget",
    "phmset",
    "phpathcount",
    "phpathdel",
    "phpathexists",
    "phpathscan",
    "phprefixes",
    "phscan",
    "phset",
];

/// Whether `name` in an ACL rule, in lower case, means only commands that this server does not have yet.
pub(crate) fn is_missing_in_rule(name: &[u8]) -> bool {
    is_not_yet_here(name) || IN_RULES.iter().any(|missing| missing.as_bytes() == name)
}

/// Whether Redis or Valkey have a command `name` that this server does not have yet, ignoring case.
#[must_use]
pub fn is_not_yet_here(name: &[u8]) -> bool {
    let mut names = NAMES.iter().chain(LEFT_OUT);
    names.any(|missing| missing.as_bytes().eq_ignore_ascii_case(name))
}
